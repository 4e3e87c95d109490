package lab

import "context"

// KerberosRootfs is Rootfs for Debian 13 with the clients of MIT Kerberos, with SSSD, and with few drivers.
func KerberosRootfs(ctx context.Context, dir string, log Logf) (string, error) {
	const packages = "krb5-user,sssd-ldap,sssd-krb5,libnss-sss,libpam-sss,libsasl2-modules-gssapi-mit"
	args := []string{"--include=" + packages, trimModules}
	return Release{Suite: "trixie", Name: "kerberos", Args: args}.Rootfs(ctx, dir, log)
}

//go:build system && long

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// realmSetup makes a realm and a directory with two users. Only a client with a ticket can read the directory.
const realmSetup = `cat >/etc/krb5.conf <<EOF
[libdefaults]
default_realm = CLUSTER.INTERNAL
dns_canonicalize_hostname = false
[domain_realm]
.cluster.internal = CLUSTER.INTERNAL
[realms]
CLUSTER.INTERNAL = {
	kdc = head1.cluster.internal
}
EOF
printf '[logging]\nkdc = STDERR\n' >/etc/krb5kdc/kdc.conf
kdb5_util create -s -P "$(head -c 18 /dev/urandom | base64)"
kadmin.local addprinc -randkey mia
kadmin.local ktadd -k mia.keytab mia
kadmin.local addprinc -randkey ldap/head1.cluster.internal
kadmin.local ktadd -k ldap.keytab ldap/head1.cluster.internal

mkdir directory
cat >slapd.conf <<EOF
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
sasl-host head1.cluster.internal
access to dn.base="" by * read
access to * by users read
database ldif
suffix dc=cluster,dc=internal
directory /root/directory
EOF
user() {
	printf '\ndn: uid=%s,dc=cluster,dc=internal\nobjectClass: account\nobjectClass: posixAccount\n' $1
	printf 'uid: %s\ncn: %s\nuidNumber: %s\ngidNumber: 100\nhomeDirectory: /\nloginShell: /bin/sh\n' $1 $1 $2
}
{
	printf 'dn: dc=cluster,dc=internal\nobjectClass: domain\ndc: cluster\n'
	user mia 2000
	user leo 2001
} | slapadd -f slapd.conf`

// slowSSSD gives SSSD more than its few seconds, which an emulated machine on a busy host exceeds.
const slowSSSD = `install -m 640 /dev/stdin slow.conf <<EOF
[nss]
timeout = 300
[pam]
timeout = 300
[domain/cluster]
timeout = 300
dns_resolver_timeout = 120
ldap_network_timeout = 120
ldap_opt_timeout = 120
ldap_search_timeout = 120
EOF
samara overlay import slow.conf sssd /etc/sssd/conf.d/slow.conf`

// onlyLogins are kernel arguments that leave out slow units which a login does not need.
const onlyLogins = "console=ttyS0 systemd.getty_auto=0 systemd.mask=systemd-udev-trigger.service" +
	" systemd.mask=systemd-binfmt.service systemd.mask=systemd-logind.service systemd.mask=systemd-networkd.service" +
	" systemd.mask=ldconfig.service systemd.mask=systemd-journal-catalog-update.service"

// gssapiLogin logs in by GSSAPI alone, and prints the user's id. It checks the host key that Samara has made.
const gssapiLogin = "ssh -o PreferredAuthentications=gssapi-with-mic -o GSSAPIAuthentication=yes -o BatchMode=yes " +
	"mia@n1.cluster.internal id -u"

// TestUserLogsInWithATicketAcrossReboots runs docs/how-to/identities.md against MIT Kerberos and OpenLDAP. The node's
// key is replaced while it runs, and the node must have the new one after a power cut.
func TestUserLogsInWithATicketAcrossReboots(t *testing.T) {
	t.Parallel()
	const page, image = "how-to/identities.md", "kerberos"
	s := newScene(t, "kerberos", 1)
	s.mustRun(t, "network", "set", "kerberos", "--domain", "cluster.internal")
	s.mustRun(t, "profile", "add", "default")
	h := s.newKDC(t)
	var err error
	if s.sources[image], err = lab.KerberosRootfs(t.Context(), lab.CacheDir(), t.Logf); err != nil {
		t.Fatal(err)
	}
	s.importImage(t, image)
	g := newGuest("n1", 11, lab.NoFirmware, image)
	s.add(t, g, "--kernelargs", onlyLogins)
	s.add(t, newGuest("n2", 12, lab.NoFirmware, image))
	h.follow(t, page+"#Kerberos")
	h.follow(t, page+"#SSSD")
	h.sh(t, slowSSSD)
	h.sh(t, "samara hosts --write")

	// Each credential cache is a session of the user. It keeps the ticket for the node that its first login gets.
	session := func(name string) string { return "export KRB5CCNAME=/root/" + name + ".cache\n" }
	const kinit, refused = "kinit -k -t mia.keytab mia\n", "mia@n1.cluster.internal: Permission denied"
	const principal = "host/n1.cluster.internal@CLUSTER.INTERNAL"
	wantLogin := func(script, keyVersion string) {
		t.Helper()
		got := h.sh(t, script+gssapiLogin+"\nkvno --cached-only "+principal)
		if want := "2000\n" + principal + ": kvno = " + keyVersion; got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
	wantKeys := func(versions ...string) {
		t.Helper()
		const list = "stat -c '%a %U' /etc/krb5.keytab; klist -k | tail -n +4 | sort -u"
		s.wantOutput(t, g, list, "600 root "+strings.Join(versions, " "+principal+" ")+" "+principal)
	}

	s.mustReboot(t, g)
	s.awaitUser(t, g, "leo")
	wantKeys("2")
	h.wantFailure(t, session("none")+gssapiLogin, refused)
	wantLogin(session("old")+kinit, "2")
	log, err := os.ReadFile(filepath.Join(s.dir, "slapd.log"))
	if encrypted := `BIND dn="uid=host/n1\..* mech=GSSAPI .* ssf=256`; !regexp.MustCompile(encrypted).Match(log) {
		t.Errorf("the log of slapd lacks %s (%v)", encrypted, err)
	}
	if out := h.sh(t, "samara node refresh n1"); strings.Contains(out, "repaired") {
		t.Errorf("files of the page have drifted: %s", out)
	}

	const replace = page + "#Replace a node's key"
	h.follow(t, replace)
	wantKeys("2", "3")
	wantLogin(session("old"), "2")
	wantLogin(session("new")+kinit, "3")

	s.mustReboot(t, g)
	s.awaitUser(t, g, "mia")
	wantKeys("2", "3")
	h.wantFailure(t, session("none")+gssapiLogin, refused)
	wantLogin(session("old"), "2")
	wantLogin(session("rebooted")+kinit, "3")

	// After a leak, the page leaves out the command that keeps the old keys.
	_, afterLeak, _ := strings.Cut(strings.TrimSpace(pageScripts(t, replace)[0]), "\n")
	h.sh(t, afterLeak)
	wantKeys("4")
	h.wantFailure(t, session("rebooted")+gssapiLogin, refused)
	wantLogin(session("leaked")+kinit, "4")

	// Without the directory, the node knows only the user whom it has looked up since the reboot.
	h.sh(t, "kill -KILL $(cat /run/slapd.pid)")
	s.wantOutput(t, g, "id -u mia; id -u leo || echo unknown", "2000 unknown")
}

// newKDC starts the KDC and the directory at the controller's address.
func (s *scene) newKDC(t *testing.T) *adminHost {
	t.Helper()
	packages := strings.Fields("krb5-admin-server krb5-kdc krb5-user libsasl2-modules-gssapi-mit openssh-client slapd")
	h := newAdminHost(t, s.controller, packages, "nsenter", "--net=/run/netns/"+s.controller.Host.Name)
	t.Log(h.sh(t, "dpkg-query --show krb5-kdc openssh-client slapd"))
	h.sh(t, "echo "+lab.ControllerAddress.String()+" head1.cluster.internal head1 >>/etc/hosts\n"+realmSetup)
	h.serve(t, "krb5kdc", "krb5kdc -n", "kinit -c MEMORY: -k -t mia.keytab mia")
	h.serve(t, "slapd", "KRB5_KTNAME=/root/ldap.keytab slapd -f slapd.conf -d stats", ": </dev/tcp/127.0.0.1/389")
	return h
}

// awaitUser waits until a node finds a user in the directory.
func (s *scene) awaitUser(t *testing.T, g guest, user string) {
	t.Helper()
	eventually(t, g.Name+" knows "+user, func(ctx context.Context) (bool, string) {
		out, err := s.ssh.Run(ctx, g.ip, "id "+user+" || { tail /var/log/sssd/*.log; exit 1; }")
		return err == nil, out
	})
}

package secretscan

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// files has the content of each file. A symbolic link is "->TARGET", and a hard link "=>TARGET".
type files map[string]string

// Each secret of these tests contains the word hidden.
const key = "-----BEGIN OPENSSH PRIVATE KEY-----\nhidden\n"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (all files) tree(t *testing.T) *rootfs.Tree {
	t.Helper()
	tree := rootfs.NewTree()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		switch text := all[name]; {
		case strings.HasPrefix(text, "->"):
			must(t, tree.Add(name, &rootfs.File{Type: tar.TypeSymlink, Link: text[2:]}))
		case strings.HasPrefix(text, "=>"):
			must(t, tree.AddLink(name, text[2:]))
		default:
			must(t, tree.Add(name, rootfs.FileOf([]byte(text))))
		}
	}
	return tree
}

func (all files) secrets(t *testing.T) []Secret {
	t.Helper()
	found, err := InTree(all.tree(t))
	must(t, err)
	return found
}

func TestSecretsAreFoundAndRemoved(t *testing.T) {
	cases := map[string]files{
		"a link to a key":    {"etc/munge/munge.key": "->/opt/key", "opt/key": "hidden"},
		"a linked directory": {"root": "->var/roothome", "var/roothome/.ssh/id": key},
		"a hard link":        {"etc/munge/munge.key": "hidden", "srv/copy": "=>etc/munge/munge.key"},
		"a key of DKMS":      {"etc/dkms/framework.conf.d/a.conf": `mok_signing_key="/srv/a"`, "srv/a": "hidden"},
	}
	for name, text := range (files{
		"etc/munge/munge.key": "hidden", "etc/slurm/slurm.key": "hidden", "etc/krb5.keytab": "hidden",
		"etc/shadow": "root:$6$salt$hidden:1\n", "etc/shadow-": "mia:!$y$j9T$hidden:1\n",
		"root/.ssh/cluster": key, "home/mia/.ssh/id_rsa": key, "root/.xcat/client-cred.pem": "Certificate:\n" + key,
		"etc/beegfs/connauthfile": "hidden", "var/spool/slurm/ctld/jwt_hs256.key": "hidden",
		"etc/sssd/sssd.conf": " ldap_default_authtok = hidden", "etc/nslcd.conf": "bindpw hidden\n",
		"etc/slurm/slurmdbd.conf": "storagepass=hidden\n", "root/.netrc": "machine a login b password hidden",
		"etc/pki/tls/private/node.key": key, "etc/ssl/private/node.pem": key, "etc/ssh/site_key": key,
		"xcatpost/hostkeys/ssh_host_rsa_key": key, "etc/kubernetes/kubelet.conf": "hidden",
		"etc/systemd/system/k3s-agent.service.env": "K3S_TOKEN='hidden'\n",
		"etc/rancher/rke2/config.yaml":             "token: hidden\n", "var/lib/dkms/mok.key": "hidden",
		"etc/pki/akmods/private/build_1.priv": "hidden", "usr/share/nvidia/nvidia-modsign-key-5A1B.key": "hidden",
		"usr/src/kernels/6.1/certs/signing_key.pem": "hidden", "var/lib/shim-signed/mok/MOK.priv": "hidden",

		"etc/munge/munge.key.bak": "hidden", "etc/munge/munge.key~": "hidden", "etc/krb5.keytab.2026-01-31": "hidden",
		"etc/nslcd.conf.rpmsave": "bindpw hidden\n", "etc/shadow.old.1": "root:$6$salt$hidden:1\n",
		"etc/passwd": "root:$6$s$hidden:0:0::/root:/bin/sh\n", "etc/gshadow": "staff:$6$s$hidden::\n",
		"etc/gshadow-": "staff:$6$s$hidden::\n", "etc/security/opasswd": "mia:1000:2:$6$s$hidden,$6$t$hidden\n",
	}) {
		cases[name] = files{name: text}
	}
	for name, c := range cases {
		tree := c.tree(t)
		if notes, err := Remove(tree, false); err != nil || len(notes) > 0 {
			t.Errorf("%s: got %q, %v without the request to remove secrets", name, notes, err)
		}
		if harms := Harms("os", c.secrets(t), nil); len(harms) != 1 || strings.Contains(harms[0].Text, "hidden") {
			t.Errorf("%s: got %v, want one harm that does not show the secret", name, harms)
		}
		notes, err := Remove(tree, true)
		must(t, err)
		var left bytes.Buffer
		must(t, tree.WriteTar(&left))
		if len(notes) != 1 || strings.Contains(left.String(), "hidden") {
			t.Errorf("%s: the secret is still there, or %q is not one note", name, notes)
		}
	}
}

func TestWhatDistributionsInstallIsNoSecret(t *testing.T) {
	stock := files{
		"etc/shadow":                            "root:!locked::0\nbin:*:1\nsshd:!!:1\nnobody:!*:1\nlive::1\n",
		"etc/ssl/private/ssl-cert-snakeoil.key": key, "etc/pki/tls/private/postfix.key": key,
		"root/.ssh/authorized_keys": "ssh-ed25519 AAAA", "etc/ssh/ssh_host_rsa_key.pub": "ssh-rsa AAAA",
		"etc/ssh/sshd_config": "#HostKey /opt/key\nHostKey /opt/none\n", "opt/key": key,
		"etc/nslcd.conf":               "#bindpw secret\n",
		"etc/sssd/sssd.conf":           "ldap_default_authtok_type = password\nldap_default_authtok =\nid_provider = ldap\n",
		"etc/rancher/k3s/config.yaml":  "token-file: /etc/rancher/token\ntoken: \"\"\n",
		"etc/dkms/framework.conf":      "# mok_signing_key=/opt/key\nmok_signing_key=/run/secrets/key\n",
		"run/secrets/key":              key,
		"etc/pki/akmods/private/empty": "", "etc/munge/munge.key/directory": "a", "root/.bash_history": "->/dev/null",
		"xcatpost/remoteshell": "grep -e '-----BEGIN RSA PRIVATE KEY-----'", "home/loop": "->loop",

		"etc/passwd": "root:x:0:0::/root:/bin/sh\n", "etc/group-": "root:x:0:\n", "etc/gshadow": "root:*::\nadm:!::\n",
		"etc/security/opasswd": "", "etc/slurm/slurmdbd.conf.example": "StoragePass=password\n",
		"etc/slurm/jwt.key.pub": "ssh-rsa AAAA", "etc/munge/munge.key.sha256": "a",
	}
	if found := stock.secrets(t); len(found) > 0 {
		t.Errorf("got secrets in %q", Paths(found))
	}
}

func TestRemovalKeepsTheRestOfAFile(t *testing.T) {
	for name, c := range map[string]struct{ given, want string }{
		"etc/shadow": {
			"root:$6$a$b:19000:0:::\nbin:*:1:\nmia:!$y$c$d:2:\n", "root:*:19000:0:::\nbin:*:1:\nmia:*:2:\n",
		},
		"etc/passwd":         {"root:$6$a$b:0:0::/root:/bin/sh\n", "root:*:0:0::/root:/bin/sh\n"},
		"etc/sssd/sssd.conf": {"[a]\nldap_default_authtok = x\nid_provider = ldap\n", "[a]\nid_provider = ldap\n"},
	} {
		tree := files{name: c.given}.tree(t)
		tree.Lookup(name).Mode = 0o640
		_, err := Remove(tree, true)
		must(t, err)
		if got, err := tree.Read(name, 100); string(got) != c.want || tree.Lookup(name).Mode != 0o640 {
			t.Errorf("%s: got %q, %v; want %q with its mode", name, got, err, c.want)
		}
	}
}

func TestHostKeysAndHistoriesAreLeftOut(t *testing.T) {
	tree := files{
		"etc/ssh/ssh_host_rsa_key": key, "etc/ssh/ssh_host_rsa_key.pub": "ssh-rsa AAAA", "root/.bash_history": "hidden",
		"etc/ssh/sshd_config.d/a.conf": "HostKey /opt/host", "opt/host": key,
		"etc/ssh/ssh_host_ecdsa_key": "->../../opt/ecdsa", "opt/ecdsa": key,
	}.tree(t)
	notes, err := Remove(tree, false)
	must(t, err)
	var left bytes.Buffer
	must(t, tree.WriteTar(&left))
	if len(notes) != 4 || strings.Contains(left.String(), "hidden") {
		t.Errorf("a secret is still there, or %q are not four notes", notes)
	}
	want := []string{"etc/ssh/ssh_host_ecdsa_key.pub", "etc/ssh/ssh_host_rsa_key.pub", "opt/host.pub"}
	if got := slices.Concat(tree.Glob("*/*/*.pub"), tree.Glob("*/*.pub")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q, for which the agent makes keys", got, want)
	}
}

func TestOnlyNewSecretsAreHarms(t *testing.T) {
	const shadow = "root:$6$a$b:1:\n"
	published := files{"etc/munge/munge.key": "one", "etc/shadow": shadow}.secrets(t)
	for name, c := range map[string]struct {
		given files
		harms int
	}{
		"the same key":      {files{"etc/munge/munge.key": "one"}, 0},
		"another key":       {files{"etc/munge/munge.key": "two"}, 1},
		"another file":      {files{"etc/munge/munge.key": "one", "etc/krb5.keytab": "two"}, 1},
		"a system user":     {files{"etc/shadow": shadow + "sshd:!:2:\n", "etc/shadow-": shadow}, 0},
		"a locked password": {files{"etc/shadow": "root:!$6$a$b:1:\n"}, 0},
		"another password":  {files{"etc/shadow": "root:$6$a$c:1:\n"}, 1},
		"a second password": {files{"etc/shadow": shadow + "mia:$6$a$c:1:\n"}, 1},
	} {
		if got := Harms("os", c.given.secrets(t), published); len(got) != c.harms {
			t.Errorf("%s: got %v, want %d harms", name, got, c.harms)
		}
	}
}

func TestAFilesystemIsSearchedLikeATree(t *testing.T) {
	found, err := inFS(fstest.MapFS{
		"root":                 {Mode: fs.ModeSymlink, Data: []byte("var/roothome")},
		"var/roothome/.ssh/id": {Data: []byte(key)},
		"etc/krb5.keytab/a":    {Data: []byte("a")},
		"home/file":            {Data: []byte("a")},
	})
	if got := Paths(found); err != nil || !slices.Equal(got, []string{"/root/.ssh/id"}) {
		t.Errorf("got %q, %v; want /root/.ssh/id", got, err)
	}
}

type unreadable struct{}

func (unreadable) Open(int64) (io.ReadCloser, error) { return nil, fs.ErrPermission }

func TestAFileThatCannotBeReadIsAnError(t *testing.T) {
	tree := files{"etc/shadow": "a"}.tree(t)
	tree.Lookup("etc/shadow").Content = unreadable{}
	if _, err := InTree(tree); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("got %v, want the error of the file", err)
	}
}

package overlaydiff

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// blobs are the contents of files.
type blobs map[fleet.Digest][]byte

func (b blobs) file(path string, mode fleet.Permissions, text string) fleet.OverlayFile {
	f := fleet.OverlayFile{Path: path, Mode: mode, Size: int64(len(text))}
	if text != "" {
		f.Digest = sha256.Sum256([]byte(text))
		b[f.Digest] = []byte(text)
	}
	return f
}

func (b blobs) content(d fleet.Digest) ([]byte, error) {
	if content, ok := b[d]; ok {
		return content, nil
	}
	return nil, errors.New("no such blob")
}

type files = []fleet.OverlayFile

// comparer returns a Comparer of two states in which an overlay has these files.
func (b blobs) comparer(t *testing.T, name string, before, after files) *Comparer {
	t.Helper()
	state := func(all files) fleet.State {
		edit := fleet.Put(fleet.Overlay{Name: name, Files: all})
		edit.Holders = []string{"head"}
		s, err := fleet.Draft([]fleet.Controller{{ID: "head"}}, edit)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	return &Comparer{Before: state(before), After: state(after), Content: b.content}
}

func TestFiles(t *testing.T) {
	b := blobs{}
	const private = "hidden, since not every user of a node may read it"
	one := func(mode fleet.Permissions, text string) files { return files{b.file("/etc/x", mode, text)} }
	shown := func(action, diff string) []FileDifference {
		return []FileDifference{{Path: "/etc/x", Action: action, Diff: diff}}
	}
	omitted := func(action, why string) []FileDifference {
		return []FileDifference{{Path: "/etc/x", Action: action, Omitted: why}}
	}
	const deleted = "--- site/etc/x\n+++ /dev/null\n@@ -1,1 +0,0 @@\n-a\n"
	for name, c := range map[string]struct {
		before, after files
		want          []FileDifference
	}{
		"changed": {one(0, "a\n"), one(0o755, "b\n"),
			shown("set", "--- site/etc/x\n+++ site/etc/x\n@@ -1,1 +1,1 @@\n-a\n+b\n")},
		"added":   {nil, one(0, "a\n"), shown("add", "--- /dev/null\n+++ site/etc/x\n@@ -0,0 +1,1 @@\n+a\n")},
		"deleted": {one(0, "a\n"), nil, shown("delete", deleted)},
		"replaced by a link": {one(0, "a\n"), files{{Path: "/etc/x", Type: fleet.TypeLink, Target: "y"}},
			shown("delete", deleted)},
		"another mode":   {one(0, "a\n"), one(0o600, "a\n"), nil},
		"empty":          {nil, one(0, ""), omitted("add", "it is empty")},
		"private before": {one(0o640, "a\n"), one(0o644, "b\n"), omitted("set", private)},
		"private after":  {one(0o644, "a\n"), one(0o400, "b\n"), omitted("set", private)},
		"in a private directory": {nil,
			append(one(0, "a\n"), fleet.OverlayFile{Path: "/etc", Type: fleet.TypeDirectory, Mode: 0o750}),
			omitted("add", private)},
		"in a home": {nil, files{b.file("/root/x", 0o644, "a\n")},
			[]FileDifference{{Path: "/root/x", Action: "add", Omitted: private}}},
		"a password is removed": {one(0, "password=hunter2\n"), one(0, "b\n"),
			omitted("set", "hidden, since it seems to hold a key, a password or a token")},
		"a missing blob": {files{blobs{}.file("/etc/x", 0, "lost\n")}, one(0, "b\n"),
			omitted("set", "cannot be compared: no such blob")},
		"large": {nil, one(0, strings.Repeat("x", maxFile+1)),
			omitted("add", "too large to compare: 0 bytes before, 1048577 after")},
	} {
		if diff := cmp.Diff(c.want, b.comparer(t, "site", c.before, c.after).Files("site")); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestASitesFileIsComparedWithTheShippedOne(t *testing.T) {
	b := blobs{}
	shipped, err := overlay.ShippedContent(1, "hosts", "/etc/hosts.ww")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/etc/hosts.ww", "/etc/hosts"} {
		own := files{b.file(path, 0, "10.0.0.9 nfs\n"+string(shipped))}
		added, deleted := b.comparer(t, "hosts", nil, own), b.comparer(t, "hosts", own, nil)
		for want, c := range map[string]*Comparer{
			"--- hosts/etc/hosts.ww (comes with Samara)\n+++ hosts" + path + "\n@@ -1,3 +1,4 @@\n+10.0.0.9 nfs\n ": added,
			"--- hosts" + path + "\n+++ hosts/etc/hosts.ww (comes with Samara)\n@@ -1,4 +1,3 @@\n-10.0.0.9 nfs\n ": deleted,
		} {
			if got := c.Files("hosts"); len(got) != 1 || !strings.HasPrefix(got[0].Diff, want) {
				t.Errorf("%s: got %q, want a diff that begins with %q", path, got, want)
			}
		}
	}
}

func TestAFileThatWasMadePrivateLaterIsHidden(t *testing.T) {
	b := blobs{}
	c := b.comparer(t, "site", nil, files{b.file("/x", 0o644, "a\n")})
	c.Present = b.comparer(t, "site", nil, files{b.file("/x", 0o400, "a\n")}).After
	if got := c.Files("site"); len(got) != 1 || got[0].Diff != "" {
		t.Errorf("got %q, want a file without a diff", got)
	}
}

func TestNothingIsReadForAViewer(t *testing.T) {
	b := blobs{}
	c := b.comparer(t, "site", nil, files{b.file("/x", 0, "a\n")})
	c.Viewer, c.Content = true, nil
	if diff := cmp.Diff([]FileDifference{{Path: "/x", Action: "add", Omitted: forViewers}}, c.Files("site")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestALargeImportIsListedButNotShownWhole(t *testing.T) {
	b := blobs{}
	var all files
	for i := range fleet.MaxOverlayFiles {
		all = append(all, b.file(fmt.Sprint("/f", i), 0, strings.Repeat(fmt.Sprintln("line of", i), 100)))
	}
	got, size := b.comparer(t, "site", nil, all).Files("site"), 0
	for _, d := range got {
		size += len(d.Diff)
	}
	if len(got) != len(all) || got[0].Diff == "" || got[len(got)-1].Omitted != overBudget || size > maxOutput+2000 {
		t.Errorf("%d files and %d bytes, from %+v to %+v", len(got), size, got[0], got[len(got)-1])
	}
}

func TestLooksSecret(t *testing.T) {
	for _, text := range []string{
		"-----BEGIN OPENSSH PRIVATE KEY-----\n",
		"-----BEGIN PGP PRIVATE KEY BLOCK-----\n",
		"root:$6$saltsalt$abcdefghijklmnop:19000::::::\n",
		"StoragePass=hunter2\n",
		"ldap_default_authtok = hunter2\n",
		"bindpw hunter2\n",
		"export API_KEY='hunter2'\n",
		`{"client_secret": "hunter2"}`,
		"password: |\n  hunter2\n",
		"token:\n  hunter2\n",
		"//nas/x /x cifs user=a,password=hunter2 0 0\n",
		"machine example.org login a password hunter2\n",
		"agent --join-token hunter2\n",
		"baseurl=https://a:hunter2@example.org/repo\n",
		"curl -H 'Authorization: Bearer abcdefgh1234'\n",
		"PrivateKey = aHVudGVyMg==\n",
		"psk=hunter2\n",
		"rocommunity hunter2\n",
		"credential: hunter2\n",
		"admin grub.pbkdf2.sha512.10000.AB12\n",
		"admin:{SSHA}aHVudGVyMg==\n",
	} {
		if !looksSecret("/etc/x", []byte(text)) {
			t.Errorf("%q is shown", text)
		}
	}
	for _, text := range []string{
		"PasswordAuthentication no\nPermitRootLogin prohibit-password\n",
		"passwd: files sss\ngroup: files\n",
		"password required pam_unix.so\npassword [success=1 default=ignore] pam_sss.so use_authtok\n",
		"root:x:0:0:root:/root:/bin/bash\n",
		`password = {{ Include "/etc/ldap.secret" }}`,
		"# <file system> <dir> <type> <options> <dump> <pass>\n",
		"Please change your password before Friday.\n",
		"-----BEGIN CERTIFICATE-----\n",
		"gpgkey=https://example.org:8443/key\n",
	} {
		if looksSecret("/etc/x", []byte(text)) {
			t.Errorf("%q is hidden", text)
		}
	}
	for name, want := range map[string]bool{
		"/etc/munge/munge.key": true, "/etc/shadow.ww": true, "/etc/krb5.keytab": true, "/etc/ldap.secret": true,
		"/etc/ssh/ssh_host_rsa_key": true, "/etc/passwd": false, "/etc/ssh/ssh_host_rsa_key.pub": false,
	} {
		if got := looksSecret(name, []byte("x\n")); got != want {
			t.Errorf("%s: hidden is %t, want %t", name, got, want)
		}
	}
}

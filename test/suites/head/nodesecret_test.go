//go:build system

package head

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
)

const keytab = "/etc/krb5.keytab"

// directory returns a new directory with files. Each is given as NAME=CONTENT.
func directory(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, f := range files {
		name, content, _ := strings.Cut(f, "=")
		if err := writeSiteFile(dir, txtar.File{Name: name, Data: []byte(content)}); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// wantKeytabs checks the keytabs that nodes get. Each is given as NODE=CONTENT.
func (h *head) wantKeytabs(t *testing.T, all ...string) {
	t.Helper()
	for _, one := range all {
		node, want, _ := strings.Cut(one, "=")
		if got := h.samara(t, "overlay", "render", node, keytab); got != want {
			t.Errorf("%s has the keytab %q, want %q", node, got, want)
		}
	}
}

// lastRevision returns the revision of the last change.
func (h *head) lastRevision(t *testing.T) string {
	t.Helper()
	return regexp.MustCompile(`(?m)^\d+`).FindString(h.samara(t, "history"))
}

func TestEachNodeHasItsOwnSecret(t *testing.T) {
	h := newHead(t)
	h.samara(t, "overlay", "import", h.overlayWith(t, keytab+".ww", `{{ Secret "`+keytab+`" }}`), "kerberos")
	h.samara(t, "node", "add", "n[1-3]", "--ip", "10.77.0.51", "--system-overlays", "kerberos")

	for says, files := range map[string][]string{
		"are both for node n1":                     {"n1.keytab=a", "n1.keytab.bak=a"},
		"is not the file of a node":                {"n1=a", "README=a"},
		"of node n2: it is empty":                  {"n1=a", "n2="},
		"of node n2: a secret has at most 256 KiB": {"n1=a", "n2=" + strings.Repeat("x", 300<<10)},
		"has no files":                             {".hidden=a"},
	} {
		h.refused(t, 2, says, "secret", "set", keytab, directory(t, files...))
	}
	h.refused(t, 1, "nodes n[8-9]: not found, so no secret was stored",
		"secret", "set", keytab, directory(t, "n1=a", "n8=a", "n9=a"))
	h.prints(t, "[]", "secret", "list", "--nodes", "n[1-3]", "-o", "json")

	keytabs := directory(t, "n1.keytab=Zq1first", "n2.example.org.keytab=Zq2second")
	out := h.prints(t, "added secret /etc/krb5.keytab of n[1-2]", "secret", "set", keytab, keytabs)
	third := filepath.Join(directory(t, "third=Zq3third"), "third")
	h.prints(t, "nothing to change", "secret", "set", keytab, keytabs)
	h.refused(t, 2, "it is a secret of each node", "secret", "set", keytab, third)
	h.try(t, out, "samara secret set /etc/krb5.keytab FILE --nodes NODE", "FILE="+third, "NODE=n3")
	h.wantKeytabs(t, "n1=Zq1first", "n2=Zq2second", "n3=Zq3third")

	h.samara(t, "secret", "set", keytab, third, "--nodes", "n1")
	h.prints(t, "set secret /etc/krb5.keytab of n1", "secret", "restore", keytab)
	h.wantKeytabs(t, "n1=Zq1first")
	for _, undo := range []string{"revert", "rollback"} { // both point to secret restore
		last := h.lastRevision(t)
		h.samara(t, "secret", "set", keytab, third, "--nodes", "n2")
		if undo == "revert" {
			last = h.lastRevision(t)
		}
		out := h.prints(t, "previous content", undo, last, "--yes")
		out = strings.ReplaceAll(out, "restore "+keytab, "restore PATH")
		h.try(t, out, "samara secret restore PATH --nodes NODES", "PATH="+keytab, "NODES=n2")
	}
	out = h.prints(t, "content to restore: not found", "secret", "restore", keytab, "--nodes", "n3")
	h.try(t, out, "samara secret list --nodes NODES", "NODES=n3")
	h.prints(t, "deleted previous secret /etc/krb5.keytab of n1", "secret", "forget", keytab, "--nodes", "n1", "--yes")
	h.refused(t, 2, "each node needs its own secret", "secret", "delete", keytab, "--nodes", "n1", "--yes")

	before := h.lastRevision(t)
	out = h.prints(t, "the secrets of node x follow the rename", "node", "rename", "n1", "x")
	h.wantKeytabs(t, "x=Zq1first")
	h.try(t, out, "samara secret set PATH FILE --nodes NODE", "PATH=/etc/other", "FILE="+third, "NODE=x")
	h.prints(t, "the secrets of nodes n2,x are deleted too", "node", "delete", "x,n2", "--yes")
	h.prints(t, "n2 (deleted)", "secret", "list")
	h.prints(t, "also removes secret /etc/krb5.keytab of the deleted nodes n2,x", "secret", "forget", keytab, "--dry-run")
	h.refused(t, 2, "add --erase-data", "secret", "forget", keytab, "--yes")
	h.prints(t, "added secret /etc/krb5.keytab of n[1-2]", "rollback", before, "--yes")
	h.wantKeytabs(t, "n1=Zq1first", "n2=Zq2second")
	h.prints(t, "set secret /etc/other of x", "diff", before)

	h.checksHeldNodes(t)

	viewer := filepath.Join(t.TempDir(), "eva")
	h.samara(t, "user", "add", "eva", "--role", "viewer", "--dir", viewer)
	h.prints(t, "set secret /etc/krb5.keytab of n[1-2]", // a right guess looks like a wrong one
		"secret", "set", keytab, keytabs, "--dry-run", "--server", h.Host.Address.String(), "--identity", viewer)

	for _, args := range [][]string{
		{"export"}, {"history", "-o", "json"}, {"events", "-o", "json"}, {"secret", "list", "--nodes", "n1", "-o", "json"},
		{"secret", "set", keytab, third, "--nodes", "n1", "--dry-run", "-o", "json"}, {"backup", "-"},
	} {
		out := h.samara(t, args...)
		for _, secret := range []string{"Zq1first", "Zq3third"} {
			if strings.Contains(out, secret) || strings.Contains(out, base64.RawStdEncoding.EncodeToString([]byte(secret))) {
				t.Errorf("samara %v shows %s", args, secret)
			}
		}
		if sealed := strings.Contains(out, `"sealed"`); sealed != (args[0] == "backup") {
			t.Errorf("samara %v has sealed contents: %t", args, sealed)
		}
	}
}

// checksHeldNodes changes secrets that only the earlier templates of the held node n3 read.
func (h *head) checksHeldNodes(t *testing.T) {
	t.Helper()
	const held, license = "as held at revision", "/etc/license"
	files := directory(t, "good=good", "old=expired")
	good, old := filepath.Join(files, "good"), filepath.Join(files, "old")
	h.samara(t, "secret", "set", license, old)
	expired := h.lastRevision(t)
	h.samara(t, "secret", "set", license, good)
	template := `{{ if eq (Include "` + license + `") "expired" }}{{ fail "too old" }}{{ end }}`
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/checked.ww", template), "license")
	h.samara(t, "node", "set", "n3", "--system-overlays", "kerberos,license")
	h.samara(t, "node", "hold", "n3")
	h.samara(t, "node", "unset", "n3", "--system-overlays")

	h.refused(t, 2, held, "secret", "delete", keytab, "--nodes", "n3", "--yes")
	h.refused(t, 2, held, "secret", "set", license, old)
	h.refused(t, 2, held, "secret", "restore", license)
	h.refused(t, 2, held, "rollback", expired, "--secrets", "--yes")
	h.prints(t, held, "secret", "delete", license, "--dry-run")
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/copy.ww", `{{ Include "`+license+`" }}`), "copy")
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/dated.ww", `{{ now.UnixNano }}`), "dated")
	h.samara(t, "node", "set", "n[1-2]", "--system-overlays", "kerberos,copy,dated")
	h.samara(t, "node", "hold", "n2")
	h.samara(t, "node", "unset", "n2", "--system-overlays")
	h.refused(t, 2, "is in use: nodes n[1-2] would lose its content in /etc/copy; nothing was changed",
		"secret", "delete", license, "--yes")
	h.samara(t, "secret", "set", "/etc/unused", good)
	h.samara(t, "secret", "delete", "/etc/unused", "--yes")

	// The import stores no shared secret if the cluster would refuse a later one.
	disk := serverWithKeytabs(t, 1, `"/etc/first" }}{{ Include "`+license+`"`, "etc/unused%[1]d")
	for name, content := range map[string]string{"etc/first": "new", license: "expired"} {
		if err := os.WriteFile(filepath.Join(disk, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := h.lastRevision(t)
	h.refused(t, 2, held, "import", "warewulf", "--overwrite", "--dry-run", disk)
	if h.refused(t, 2, held, "import", "warewulf", "--overwrite", "--yes", disk); h.lastRevision(t) != before {
		t.Errorf("the refused import has made a change:\n%s", h.samara(t, "history"))
	}
}

func TestTheImportStoresASharedSecretWhenNothingElseDiffers(t *testing.T) {
	h, disk := newHead(t), serverWithKeytabs(t, 2, `"/etc/shared"`, "etc/unused%[1]d")
	h.samara(t, "import", "warewulf", "--yes", disk)
	for _, c := range []struct{ content, says string }{
		{"first", "added secret /etc/shared"}, {"second", "set secret /etc/shared"}, {"second", "nothing to change"},
	} {
		if err := os.WriteFile(filepath.Join(disk, "etc/shared"), []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		h.prints(t, c.says, "import", "warewulf", "--yes", disk)
		h.wantKeytabs(t, "n2="+c.content)
	}
	h.samara(t, "secret", "set", "/etc/shared", filepath.Join(directory(t, "here=set here"), "here"))
	h.prints(t, "secret /etc/shared has another content in Warewulf", "import", "warewulf", "--yes", disk)
	h.wantKeytabs(t, "n2=set here")
	h.prints(t, "set secret /etc/shared", "import", "warewulf", "--yes", "--overwrite", disk)
	h.wantKeytabs(t, "n2=second")
	viewer := filepath.Join(t.TempDir(), "ci")
	h.samara(t, "user", "add", "ci", "--role", "viewer", "--dir", viewer)
	h.prints(t, "secret /etc/shared: to be stored", "import", "warewulf", "--overwrite", "--dry-run", disk,
		"--server", h.Host.Address.String(), "--identity", viewer)
}

// serverWithKeytabs returns the disk of a Warewulf server whose nodes include a file each. name is its path as a
// template computes it, and file has %[1]d for the node's number.
func serverWithKeytabs(t *testing.T, nodes int, name, file string) string {
	t.Helper()
	conf := "nodeprofiles:\n  default: {system overlay: [kerberos]}\nnodes:\n"
	files := []string{
		"etc/warewulf/warewulf.conf=ipaddr: 10.1.0.9\nnetmask: 255.255.255.0\n", "usr/.keep=",
		"var/lib/warewulf/overlays/kerberos/rootfs/etc/krb5.keytab.ww={{ Include " + name + " }}",
	}
	for i := 1; i <= nodes; i++ {
		conf += fmt.Sprintf("  n%d: {profiles: [default], tags: {serial: s%[1]d}}\n", i)
		files = append(files, fmt.Sprintf(file+"=key of n%[1]d", i))
	}
	return directory(t, append(files, "etc/warewulf/nodes.conf="+conf)...)
}

func TestTheImportStoresASecretForEachNode(t *testing.T) {
	h := newHead(t)
	history := h.samara(t, "history")
	h.refused(t, 1, "more than 1000 shared secrets, so nothing was changed",
		"import", "warewulf", "--yes", serverWithKeytabs(t, 1001, `(print "/etc/keys/" .Tags.serial)`, "etc/keys/s%[1]d"))
	if now := h.samara(t, "history"); now != history {
		t.Errorf("the refused import has changed the history to:\n%s", now)
	}

	disk := serverWithKeytabs(t, 1100, `(print "/srv/" .Id "/host-" .Id ".keytab")`, "srv/n%[1]d/host-n%[1]d.keytab")
	h.prints(t, "added secret /srv/{node}/host-{node}.keytab of n[1-1100]", "import", "warewulf", "--yes", disk)
	h.wantKeytabs(t, "n1=key of n1", "n1100=key of n1100")

	if err := os.WriteFile(filepath.Join(disk, "srv/n7/host-n7.keytab"), []byte("newer"), 0o600); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "secret", "set", "/srv/n9/host-n9.keytab", filepath.Join(disk, "srv/n7/host-n7.keytab"))
	out := h.prints(t, "set secret /srv/{node}/host-{node}.keytab of n7\n", "import", "warewulf", "--yes", disk)
	wantTexts(t, out, "keytab of node n9 has another content in Warewulf")
	h.wantKeytabs(t, "n7=newer", "n9=newer")
	h.prints(t, "set secret /srv/{node}/host-{node}.keytab of n9\n", "import", "warewulf", "--yes", "--overwrite", disk)
	const own = "/srv/n8/host-n8.keytab" // as the template of n8 names it
	h.prints(t, "set secret /srv/{node}/host-{node}.keytab of n8\n",
		"secret", "set", own, filepath.Join(disk, "srv/n7/host-n7.keytab"))
	h.prints(t, "of n8\n", "secret", "restore", own)
	h.wantKeytabs(t, "n8=key of n8")
	h.refused(t, 2, "node n8 would lose its content in "+keytab, "secret", "delete", own, "--yes")
	h.prints(t, "deleted secret /srv/{node}/host-{node}.keytab of n8\n", "secret", "delete", own, "--yes", "--erase-data")
	h.prints(t, "added secret /srv/{node}/host-{node}.keytab of n8\n", "secret", "restore", own, "--nodes", "n8")
	h.prints(t, "set secret /srv/{node}/host-{node}.keytab of n8\n",
		"secret", "set", own, filepath.Join(disk, "srv/n7/host-n7.keytab"), "--nodes", "n8")
	h.samara(t, "node", "add", "new")
	h.prints(t, "added secret /srv/{node}/host-{node}.keytab of new\n",
		"secret", "set", "/srv/new/host-new.keytab", filepath.Join(disk, "srv/n7/host-n7.keytab"))
	h.samara(t, "node", "rename", "n7", "login")
	h.wantKeytabs(t, "login=newer")
}

package rootfs

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func writeFiles(t *testing.T, root string, files ...tarFile) {
	t.Helper()
	for _, f := range files {
		name := filepath.Join(root, f.name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, []byte(f.text), 0o755))
		for ; name != root; name = filepath.Dir(name) {
			must(t, os.Chmod(name, 0o755)) // whatever the umask is
		}
	}
}

func TestFilesThatChangeWhileTheyAreRead(t *testing.T) {
	root := t.TempDir()
	at := func(name string) string { return filepath.Join(root, name) }
	writeFiles(t, root, file("growing", "before"), file("gone", "x"), file("linked", "y"))
	must(t, os.Link(at("linked"), at("other")))
	tree, err := ReadDirectory(t.Context(), root)
	must(t, err)
	must(t, os.WriteFile(at("growing"), []byte("before and after"), 0o755))
	must(t, os.Remove(at("gone")))
	wantTree(t, tree, "file growing before", "file linked y", "link other linked")

	must(t, os.Truncate(at("growing"), 3))
	wantOneLine(t, tree.WriteTar(&bytes.Buffer{}), "/growing became shorter while it was read")
}

func TestAControllersDataIsLeftOut(t *testing.T) {
	root := t.TempDir()
	writeFiles(t, root, file("srv/samara/controller.json", "{}"), file("srv/samara/keys/ca.key", "secret"), file("srv/samara/blobs/0", "0"), file("var/lib/samara/x", "x"), file("srv/x", "x"))
	tree, err := ReadDirectory(t.Context(), root)
	must(t, err)
	wantTree(t, tree, "dir srv", "dir srv/samara", "file srv/x x", "dir var", "dir var/lib", "dir var/lib/samara")
}

func TestWhatIsNoDirectory(t *testing.T) {
	root := t.TempDir()
	writeFiles(t, root, file("file", "x"))
	_, err := ReadDirectory(t.Context(), filepath.Join(root, "file"))
	wantOneLine(t, err, "not a directory")
	_, err = ReadDirectory(t.Context(), filepath.Join(root, "none"))
	wantOneLine(t, err, "no such file")
}

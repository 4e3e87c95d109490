package rootfs

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A tarFile is a file of a test's tar.
type tarFile struct {
	name, link, text string
	flag             byte
	mode             int64
	records          map[string]string
}

func makeTar(t testing.TB, files ...tarFile) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files {
		h := &tar.Header{Name: f.name, Linkname: f.link, Typeflag: f.flag, Mode: f.mode, Size: int64(len(f.text)), ModTime: time.Unix(1e9, 0), PAXRecords: f.records}
		if f.flag == 0 {
			h.Typeflag = tar.TypeReg
		}
		if f.mode == 0 {
			h.Mode = 0o755
		}
		if f.flag == tar.TypeXGlobalHeader {
			h = &tar.Header{Typeflag: f.flag, PAXRecords: f.records} // it may have nothing else
		}
		must(t, w.WriteHeader(h))
		_, err := io.WriteString(w, f.text)
		must(t, err)
	}
	must(t, w.Close())
	return b.Bytes()
}

// merge returns the tree that layers make, each the tar of some files.
func merge(t testing.TB, layers ...[]tarFile) (*Tree, error) {
	t.Helper()
	tree := NewTree()
	t.Cleanup(func() { must(t, tree.Close()) })
	for _, files := range layers {
		l, err := ReadLayer(t.Context(), bytes.NewReader(makeTar(t, files...)), t.TempDir())
		must(t, err)
		if err := tree.Apply(l); err != nil {
			return tree, err
		}
	}
	return tree, nil
}

// describe returns a line for each entry that a tree writes: its type, its name, and what is particular about it.
func describe(t testing.TB, tree *Tree) string {
	t.Helper()
	var b bytes.Buffer
	must(t, tree.WriteTar(&b))
	var lines []string
	must(t, ReadTar(&b, func(e Entry) error {
		if e.File == nil {
			lines = append(lines, "link "+e.Name+" "+e.Target)
			return nil
		}
		line := map[byte]string{tar.TypeReg: "file ", tar.TypeDir: "dir ", tar.TypeSymlink: "symlink "}[e.File.Type] + e.Name
		if e.File.Mode != 0o755 {
			line += fmt.Sprintf(" %o", e.File.Mode)
		}
		text, err := io.ReadAll(e.Body)
		for name, value := range e.File.Xattrs {
			line += fmt.Sprintf(" %s=%q", name, value)
		}
		lines = append(lines, strings.TrimRight(line+" "+e.File.Link+string(text), " "))
		return err
	}))
	return strings.Join(lines[1:], "\n") // the root directory is first
}

func wantTree(t testing.TB, tree *Tree, want ...string) {
	t.Helper()
	if got := describe(t, tree); got != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", got, strings.Join(want, "\n"))
	}
}

func wantOneLine(t testing.TB, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one line with %q", err, part)
	}
}

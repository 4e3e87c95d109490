package oci

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// read returns the tree in a directory, or in a tar as a stream or a file.
func read(t *testing.T, name string, stream bool) *rootfs.Tree {
	t.Helper()
	info, err := os.Stat(name)
	must(t, err)
	if info.IsDir() {
		tree, err := rootfs.ReadDirectory(t.Context(), name)
		must(t, err)
		return tree
	}
	f, err := os.Open(name)
	must(t, err)
	in := io.Reader(f)
	if stream {
		in = struct{ io.Reader }{f}
	}
	l, err := rootfs.ReadLayer(t.Context(), in, t.TempDir())
	must(t, err)
	tree := rootfs.NewTree()
	must(t, tree.Apply(l))
	tree.Own(f)
	return tree
}

// skopeo_system_test.go has the archives that other programs write.
func TestSavedImageIsUnpacked(t *testing.T) {
	ref, err := name.NewTag("a:1")
	must(t, err)
	file := filepath.Join(t.TempDir(), "saved.tar")
	must(t, tarball.WriteToFile(file, ref, linked(t, runtime.GOARCH)))
	for how, stream := range map[string]bool{"as a file": false, "as a stream": true} {
		t.Run(how, func(t *testing.T) {
			tree, err := Unpack(t.Context(), read(t, file, stream), Options{Dir: t.TempDir()})
			must(t, err)
			wantFiles(t, tree, linkedFiles...)
		})
	}
}

func TestOtherTreesAreReturnedAsTheyAre(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "usr/x"), "", 0o600)
	write(t, filepath.Join(dir, "index.json"), "{}", 0o600)
	tree := read(t, dir, false)
	got, err := Unpack(t.Context(), tree, Options{})
	if got != tree || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
}

// FuzzUnpack reads archives that others wrote.
func FuzzUnpack(f *testing.F) {
	var saved bytes.Buffer
	ref, err := name.NewTag("a:1")
	must(f, err)
	must(f, tarball.Write(ref, linked(f, runtime.GOARCH), &saved))
	f.Add(saved.Bytes())
	digest := "sha256:" + strings.Repeat("0", 64)
	for _, index := range []string{`{"manifests": []}`, `{"manifests": [{"digest": "` + digest + `", "size": -1}]}`, `{"layers": [{"digest": "` + digest + `"}]}`, `[]`} {
		f.Add(tarOf(f, tarFile{name: "index.json", text: index}))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := rootfs.ReadLayer(t.Context(), bytes.NewReader(b), t.TempDir())
		if err != nil {
			return
		}
		tree := rootfs.NewTree()
		if err := tree.Apply(l); err != nil {
			must(t, tree.Close())
			return
		}
		if tree, err = Unpack(t.Context(), tree, Options{Dir: t.TempDir()}); err == nil {
			must(t, tree.Close())
		}
	})
}

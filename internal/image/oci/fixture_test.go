package oci

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A tarFile is an entry of a layer: a regular file, or a hard link.
type tarFile struct{ name, text, link string }

// layer returns a compressed layer.
func layer(t testing.TB, files ...tarFile) v1.Layer {
	t.Helper()
	b := tarOf(t, files...)
	l, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b)), nil })
	must(t, err)
	return l
}

func tarOf(t testing.TB, files ...tarFile) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files {
		h := &tar.Header{Name: f.name, Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(f.text)), ModTime: time.Unix(1e9, 0)}
		if f.link != "" {
			h = &tar.Header{Name: f.name, Typeflag: tar.TypeLink, Linkname: f.link}
		}
		must(t, w.WriteHeader(h))
		_, err := io.WriteString(w, f.text)
		must(t, err)
	}
	must(t, w.Close())
	return b.Bytes()
}

// image returns an image for an architecture.
func image(t testing.TB, arch string, layers ...v1.Layer) v1.Image {
	t.Helper()
	i, err := mutate.AppendLayers(empty.Image, layers...)
	must(t, err)
	i, err = mutate.ConfigFile(i, configFor(t, i, arch))
	must(t, err)
	return i
}

func configFor(t testing.TB, i v1.Image, arch string) *v1.ConfigFile {
	t.Helper()
	c, err := i.ConfigFile()
	must(t, err)
	c = c.DeepCopy()
	c.OS, c.Architecture = "linux", arch
	return c
}

// linked is an image in which a file is replaced that has other names.
func linked(t testing.TB, arch string) v1.Image {
	return image(t, arch, layer(t, tarFile{name: "t1", text: "old"}, tarFile{name: "t2", link: "t1"}, tarFile{name: "gone", text: "x"}), layer(t, tarFile{name: "t1", text: "new"}, tarFile{name: ".wh.gone"}))
}

var linkedFiles = []string{"t1 new", "t2 old"}

// A site is a registry with a handler before it.
type site struct {
	host    string
	handler func(next http.Handler) http.Handler // nil to pass requests on

	mu       sync.Mutex
	requests []string // method, path and range
}

func newSite(t testing.TB) *site {
	s := &site{}
	real := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.requests = append(s.requests, strings.TrimSpace(r.Method+" "+r.URL.Path+" "+r.Header.Get("Range")))
		next := http.Handler(real)
		if s.handler != nil {
			next = s.handler(real)
		}
		s.mu.Unlock()
		next.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.host = strings.TrimPrefix(server.URL, "http://")
	return s
}

// set replaces the handler and forgets the requests.
func (s *site) set(handler func(next http.Handler) http.Handler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handler, s.requests = handler, nil
}

// blobs returns the ranges of the requests for blobs since set.
func (s *site) blobs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ranges []string
	for _, r := range s.requests {
		if strings.Contains(r, "/blobs/sha256:") {
			_, after, _ := strings.Cut(r[len("GET "):], " ")
			ranges = append(ranges, after)
		}
	}
	return ranges
}

func (s *site) push(t testing.TB, image string, content remote.Taggable) {
	t.Helper()
	ref, err := name.ParseReference(s.host + "/" + image)
	must(t, err)
	if index, ok := content.(v1.ImageIndex); ok {
		must(t, remote.WriteIndex(ref, index))
	} else {
		must(t, remote.Write(ref, content.(v1.Image)))
	}
}

// pull is Pull with short waits.
func pull(t testing.TB, image string, o Options) (*rootfs.Tree, string, error) {
	t.Helper()
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	p := puller{Options: o, backoff: retry.Backoff{Base: time.Millisecond, Max: time.Millisecond}, attempts: 3, idle: time.Minute}
	return p.pull(t.Context(), image)
}

// wantFiles checks the regular files at the top of a tree, and closes it.
func wantFiles(t testing.TB, tree *rootfs.Tree, want ...string) {
	t.Helper()
	var got []string
	for _, name := range tree.List("") {
		text, err := tree.Read(name, 1<<30)
		must(t, err)
		got = append(got, name+" "+string(text))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %.200q, want %.200q", got, want)
	}
	must(t, tree.Close())
}

func wantOneLine(t testing.TB, err error, parts ...string) {
	t.Helper()
	if err == nil || strings.Contains(err.Error(), "\n") {
		t.Fatalf("got %v, want one line with %q", err, parts)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want %q", err, part)
		}
	}
}

// wantCached checks the total size of the files in the cache.
func wantCached(t testing.TB, dir string, want int64) {
	t.Helper()
	var got int64
	files, err := os.ReadDir(dir)
	must(t, err)
	for _, f := range files {
		info, err := os.Stat(filepath.Join(dir, f.Name()))
		must(t, errors.Join(err))
		got += info.Size()
	}
	if got != want {
		t.Errorf("the cache has %d bytes in %v, want %d", got, files, want)
	}
}

//go:build system

package oci

import (
	"bytes"
	"compress/gzip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// save has skopeo, which has the code of podman save, too, write an image of a registry to a destination such as oci:DIR.
func save(t *testing.T, s *site, image, to string) {
	t.Helper()
	if out, err := exec.Command("skopeo", "--insecure-policy", "copy", "--src-tls-verify=false", "docker://"+s.host+"/"+image, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestSavedImages(t *testing.T) {
	s := newSite(t)
	s.push(t, "a:1", linked(t, runtime.GOARCH))
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	save(t, s, "a:1", "docker-archive:"+at("podman.tar")+":a:1")
	save(t, s, "a:1", "oci-archive:"+at("oci.tar")+":a:1")
	save(t, s, "a:1", "oci:"+at("layout")+":a:1")

	packed, err := os.Create(at("podman.tar.gz"))
	must(t, err)
	z := gzip.NewWriter(packed)
	plain, err := os.ReadFile(at("podman.tar"))
	must(t, err)
	_, err = z.Write(plain)
	must(t, err)
	must(t, z.Close())
	must(t, packed.Close())

	// Docker 25 and later write both descriptions into one archive.
	save(t, s, "a:1", "docker-archive:"+at("docker.tar")+":a:1")
	if out, err := exec.Command("tar", "-C", at("layout"), "-rf", at("docker.tar"), "oci-layout", "index.json", "blobs").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	// This library keeps the layers in its archives compressed.
	ref, err := name.NewTag("a:1")
	must(t, err)
	must(t, tarball.WriteToFile(at("crane.tar"), ref, linked(t, runtime.GOARCH)))

	for _, name := range []string{"podman.tar", "oci.tar", "layout", "podman.tar.gz", "docker.tar", "crane.tar"} {
		for how, stream := range map[string]bool{"": false, " as a stream": true} {
			t.Run(name+how, func(t *testing.T) {
				tree, err := Unpack(t.Context(), read(t, at(name), stream), Options{Dir: t.TempDir()})
				must(t, err)
				wantFiles(t, tree, linkedFiles...)
			})
		}
	}
}

func TestSavedImagesThatCannotBeUsed(t *testing.T) {
	s := newSite(t)
	s.push(t, "a:1", linked(t, runtime.GOARCH))
	s.push(t, "b:1", image(t, runtime.GOARCH, layer(t, tarFile{name: "b"})))
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	save(t, s, "a:1", "oci:"+at("two")+":a:1")
	save(t, s, "b:1", "oci:"+at("two")+":b:1")
	a, err := name.NewTag("a:1")
	must(t, err)
	b, err := name.NewTag("b:1")
	must(t, err)
	must(t, tarball.MultiWriteToFile(at("two.tar"), map[name.Tag]v1.Image{a: linked(t, runtime.GOARCH), b: image(t, runtime.GOARCH, layer(t, tarFile{name: "b"}))}))
	_, err = layout.Write(at("empty"), empty.Index)
	must(t, err)

	save(t, s, "b:1", "oci:"+at("one")+":b:1")
	blobs, err := filepath.Glob(at("one/blobs/sha256/*"))
	must(t, err)
	for _, file := range blobs {
		text, err := os.ReadFile(file)
		must(t, err)
		if bytes.HasPrefix(text, []byte{0x1f, 0x8b}) {
			text[len(text)/2] ^= 1
			must(t, os.WriteFile(file, text, 0o600))
		}
	}
	for what, c := range map[string]struct{ name, platform, want string }{
		"two in a layout":   {"two", "", "it holds several images (a:1, b:1): save only one of them"},
		"two in an archive": {"two.tar", "", "it holds several images ("},
		"an empty layout":   {"empty", "", "its index is empty"},
		"a damaged layer":   {"one", "", "is damaged: save or copy the image again"},
		"another platform":  {"one", "linux/riscv64", "there is no image for linux/riscv64, only for linux/" + runtime.GOARCH},
	} {
		t.Run(what, func(t *testing.T) {
			_, err := Unpack(t.Context(), read(t, at(c.name), false), Options{Dir: t.TempDir(), Platform: c.platform})
			wantOneLine(t, err, c.want)
		})
	}
}

// TestLoginOfSkopeo logs in with the code that podman login has, too.
func TestLoginOfSkopeo(t *testing.T) {
	s := newSite(t)
	s.push(t, "site/compute:9", linked(t, runtime.GOARCH))
	s.set(withLogin(s.host, false))
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_RUNTIME_DIR", home)
	if out, err := exec.Command("skopeo", "login", "--tls-verify=false", "-u", "mia", "-p", "secret", s.host).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	tree, _, err := pull(t, s.host+"/site/compute:9", Options{PlainHTTP: true})
	must(t, err)
	wantFiles(t, tree, linkedFiles...)
}

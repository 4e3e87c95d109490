package oci

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
)

func TestPullMergesLayers(t *testing.T) {
	s := newSite(t)
	i := linked(t, runtime.GOARCH)
	s.push(t, "site/compute:9", i)
	var steps []string
	tree, source, err := pull(t, s.host+"/site/compute:9", Options{PlainHTTP: true, Progress: func(step string, done, total int64) {
		if done > total || total == 0 {
			t.Errorf("%s: %d of %d bytes", step, done, total)
		}
		if done == total {
			steps = append(steps, step)
		}
	}})
	must(t, err)
	wantFiles(t, tree, linkedFiles...)
	digest, err := i.Digest()
	must(t, err)
	if want := s.host + "/site/compute:9@" + digest.String(); source != want {
		t.Errorf("got source %s, want %s", source, want)
	}
	if len(steps) == 0 || steps[len(steps)-1] != "unpack" {
		t.Errorf("completed steps %v, want unpack at the end", steps)
	}
	tree, again, err := pull(t, source, Options{PlainHTTP: true})
	must(t, err)
	wantFiles(t, tree, linkedFiles...)
	if again != source {
		t.Errorf("by digest, the source is %s, want %s", again, source)
	}
}

func TestPlatforms(t *testing.T) {
	other := map[string]string{"amd64": "arm64", "arm64": "amd64"}[runtime.GOARCH]
	here := image(t, runtime.GOARCH, layer(t, tarFile{name: "here"}))
	there := image(t, other, layer(t, tarFile{name: "there"}))
	entry := func(i v1.Image, os, arch string) mutate.IndexAddendum {
		return mutate.IndexAddendum{Add: i, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: os, Architecture: arch}}}
	}
	s := newSite(t)
	s.push(t, "both", mutate.AppendManifests(empty.Index, entry(there, "unknown", "unknown"), entry(there, "linux", other), entry(here, "linux", runtime.GOARCH)))
	s.push(t, "other", mutate.AppendManifests(empty.Index, entry(here, "unknown", "unknown"), entry(there, "linux", other)))
	s.push(t, "single", there)
	for name, c := range map[string]struct{ image, platform, want, err string }{
		"this machine's":            {"both", "", "here ", ""},
		"another":                   {"both", "linux/" + other, "there ", ""},
		"without the system":        {"both", other, "there ", ""},
		"not in the index":          {"both", "linux/riscv64", "", "there is no image for linux/riscv64: choose another platform, such as --platform linux/" + other},
		"only another":              {"other", "", "", "such as --platform linux/" + other + " (there are linux/" + other + ")"},
		"without an index":          {"single", "", "there ", ""},
		"not that without an index": {"single", "linux/riscv64", "", "there is no image for linux/riscv64, only for linux/" + other},
	} {
		t.Run(name, func(t *testing.T) {
			tree, _, err := pull(t, s.host+"/"+c.image, Options{PlainHTTP: true, Platform: c.platform})
			if c.err != "" {
				wantOneLine(t, err, c.err)
				return
			}
			must(t, err)
			wantFiles(t, tree, c.want)
		})
	}
}

func TestWhatARegistryRejects(t *testing.T) {
	s := newSite(t)
	s.push(t, "site/compute:8", linked(t, runtime.GOARCH))
	s.push(t, "site/compute:9", linked(t, runtime.GOARCH))
	for name, c := range map[string]struct {
		image string
		want  string
	}{
		"an unknown tag":   {s.host + "/site/compute:10", "site/compute has no 10; it has 8, 9"},
		"an unknown name":  {s.host + "/site/computer:9", "has no site/computer: check the name"},
		"no name at all":   {"a b", "such as ghcr.io/site/compute:9"},
		"no registry":      {"127.0.0.1:1/site/compute:9", "connection refused"},
		"an unknown host":  {"registry.invalid/site/compute:9", "registry registry.invalid: "},
		"an unknown image": {s.host + "/site/compute@sha256:" + strings.Repeat("0", 64), "has no sha256:000"},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := pull(t, c.image, Options{PlainHTTP: true})
			wantOneLine(t, err, c.want)
		})
	}
}

func TestPlainHTTPOnlyOnRequest(t *testing.T) {
	s := newSite(t)
	s.push(t, "a", linked(t, runtime.GOARCH))
	s.set(nil)
	_, _, err := pull(t, s.host+"/a", Options{}) // the registry client would use HTTP for this address
	wantOneLine(t, err, "does not use TLS: add --plain-http")
	if s.requests != nil {
		t.Errorf("unencrypted requests: %v", s.requests)
	}

	encrypted := httptest.NewUnstartedServer(http.NotFoundHandler())
	encrypted.Config.ErrorLog = log.New(io.Discard, "", 0)
	encrypted.StartTLS()
	defer encrypted.Close()
	_, _, err = pull(t, strings.TrimPrefix(encrypted.URL, "https://")+"/a", Options{})
	wantOneLine(t, err, "certificate signed by unknown authority", "SSL_CERT_FILE")
}

// noise returns n bytes that do not compress.
func noise(n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return string(b)
}

const large = 3 << 20

// cutting returns a handler that ends connections after so many bytes of a blob.
func cutting(after int) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/blobs/") {
				w = &cutWriter{w, after}
			}
			next.ServeHTTP(w, r)
		})
	}
}

type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	if w.left -= n; w.left == 0 && err == nil {
		_ = http.NewResponseController(w.ResponseWriter).Flush()
		panic(http.ErrAbortHandler)
	}
	return n, err
}

func TestDownloadContinues(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	text := noise(large)
	s.push(t, "a", image(t, runtime.GOARCH, layer(t, tarFile{name: "big", text: text})))
	o := Options{PlainHTTP: true, Dir: t.TempDir()}

	t.Run("when connections break", func(t *testing.T) {
		s.set(cutting(1 << 20))
		tree, _, err := pull(t, s.host+"/a", Options{PlainHTTP: true})
		must(t, err)
		wantFiles(t, tree, "big "+text)
		if got := s.blobs(); len(got) != 4 {
			t.Errorf("ranges %q, want four", got)
		}
	})
	t.Run("with the same command", func(t *testing.T) {
		s.set(func(next http.Handler) http.Handler { // one megabyte, and nothing more
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Range") != "" {
					panic(http.ErrAbortHandler)
				}
				cutting(1<<20)(next).ServeHTTP(w, r)
			})
		})
		_, _, err := pull(t, s.host+"/a", o)
		wantOneLine(t, err, "registry "+s.host, "1 of 3 MB are downloaded, and the same command continues there")
		s.set(nil)
		tree, _, err := pull(t, s.host+"/a", o)
		must(t, err)
		wantFiles(t, tree, "big "+text)
		if got := s.blobs(); len(got) != 1 || !strings.HasPrefix(got[0], fmt.Sprintf("bytes=%d-", 1<<20)) {
			t.Errorf("ranges %q, want one from 1 MiB on", got)
		}
	})
	t.Run("from the cache", func(t *testing.T) {
		s.set(nil)
		tree, _, err := pull(t, s.host+"/a", o)
		must(t, err)
		wantFiles(t, tree, "big "+text)
		if got := s.blobs(); len(got) != 0 {
			t.Errorf("downloaded %q again", got)
		}
	})
	t.Run("although the cache is damaged", func(t *testing.T) {
		files, err := filepath.Glob(filepath.Join(o.cache(), "*"))
		must(t, err)
		must(t, os.WriteFile(files[0], bytes.Repeat([]byte("x"), 2<<20), 0o600))
		tree, _, err := pull(t, s.host+"/a", o)
		must(t, err)
		wantFiles(t, tree, "big "+text)
	})
	t.Run("from a registry that sends no ranges", func(t *testing.T) {
		o := Options{PlainHTTP: true, Dir: t.TempDir()}
		s.set(cutting(1 << 20))
		p := puller{Options: o, attempts: 1, idle: time.Minute}
		_, _, err := p.pull(t.Context(), s.host+"/a")
		wantOneLine(t, err, "1 of 3 MB")
		s.set(func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				r.Header.Del("Range")
				next.ServeHTTP(w, r)
			})
		})
		tree, _, err := pull(t, s.host+"/a", o)
		must(t, err)
		wantFiles(t, tree, "big "+text)
	})
}

func TestRegistryThatHangs(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.push(t, "a", image(t, runtime.GOARCH, layer(t, tarFile{name: "big", text: noise(large)})))
	s.set(func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.Contains(r.URL.Path, "/blobs/") {
				next.ServeHTTP(w, r)
				return
			}
			w.WriteHeader(http.StatusOK)
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		})
	})
	p := puller{Options: Options{PlainHTTP: true, Dir: t.TempDir()}, attempts: 1, idle: time.Second}
	_, _, err := p.pull(t.Context(), s.host+"/a")
	wantOneLine(t, err, "no data arrives any more")
}

func TestLayerWithAWrongDigest(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	text := noise(large)
	s.push(t, "a", image(t, runtime.GOARCH, layer(t, tarFile{name: "big", text: text})))
	s.set(func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.Contains(r.URL.Path, "/blobs/") {
				next.ServeHTTP(w, r)
				return
			}
			answer := httptest.NewRecorder()
			next.ServeHTTP(answer, r)
			b := answer.Body.Bytes()
			b[len(b)/2] ^= 1
			_, _ = w.Write(b)
		})
	})
	o := Options{PlainHTTP: true, Dir: t.TempDir()}
	_, _, err := pull(t, s.host+"/a", o)
	wantOneLine(t, err, "layer sha256:", "arrived with other contents: push the image again")
	wantCached(t, o.cache(), 0)
	s.set(nil)
	tree, _, err := pull(t, s.host+"/a", o)
	must(t, err)
	wantFiles(t, tree, "big "+text)
}

func TestOldLayersAreRemoved(t *testing.T) {
	s := newSite(t)
	s.push(t, "a", linked(t, runtime.GOARCH))
	o := Options{PlainHTTP: true, Dir: t.TempDir()}
	for name, age := range map[string]time.Duration{"sha256-old": cacheAge + time.Hour, "sha256-young": cacheAge - time.Hour} {
		file := filepath.Join(o.cache(), name)
		write(t, file, "", 0o600)
		must(t, os.Chtimes(file, time.Time{}, time.Now().Add(-age)))
	}
	tree, _, err := pull(t, s.host+"/a", o)
	must(t, err)
	must(t, tree.Close())
	files, err := os.ReadDir(o.cache())
	must(t, err)
	if len(files) != 3 || !slices.ContainsFunc(files, func(f os.DirEntry) bool { return f.Name() == "sha256-young" }) {
		t.Errorf("the cache has %v, want sha256-young and two layers", files)
	}
}

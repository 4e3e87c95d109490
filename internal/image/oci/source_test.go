package oci

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

func TestLayersAtTheirURLs(t *testing.T) {
	l := layer(t, tarFile{name: "licensed", text: "text"})
	r, err := l.Compressed()
	must(t, err)
	blob, err := io.ReadAll(r)
	must(t, err)
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if login := r.Header.Get("Authorization"); login != "" {
			t.Errorf("%s got the login %q", r.URL, login)
		}
		switch r.URL.Path {
		case "/layer":
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
		case "/encoded":
			w.Header().Set("Content-Encoding", "gzip")
			_, _ = w.Write(blob)
		case "/moved":
			http.Redirect(w, r, "/layer", http.StatusFound)
		case "/other":
			_, _ = w.Write(make([]byte, len(blob)))
		case "/page":
			_, _ = io.WriteString(w, "<html>")
		default:
			http.NotFound(w, r)
		}
	}))
	defer web.Close()
	// withURLs returns the name of an image in a registry with tokens, which answers requests for layers with a status.
	withURLs := func(t *testing.T, code int, urls ...string) string {
		s := newSite(t)
		i, err := mutate.Append(image(t, runtime.GOARCH), mutate.Addendum{Layer: l, URLs: urls})
		must(t, err)
		s.push(t, "a", i)
		s.set(limiting("/blobs", map[bool]int32{false: 1000}[code == http.StatusOK], code, ""))
		return s.host + "/a"
	}
	for name, c := range map[string]struct {
		code int
		urls []string
	}{
		"only there":               {404, []string{web.URL + "/layer"}},
		"refused by the registry":  {403, []string{web.URL + "/moved"}},
		"labelled as compressed":   {404, []string{web.URL + "/encoded"}},
		"after others that failed": {404, []string{"ftp://x", web.URL, web.URL + "/other", web.URL + "/layer"}},
		"after an error page":      {404, []string{web.URL + "/page", web.URL + "/layer"}},
		"mirrored by the registry": {200, []string{web.URL + "/gone"}},
	} {
		t.Run(name, func(t *testing.T) {
			tree, _, err := pull(t, withURLs(t, c.code, c.urls...), Options{PlainHTTP: true})
			must(t, err)
			wantFiles(t, tree, "licensed text")
		})
	}
	t.Run("nowhere", func(t *testing.T) {
		o := Options{PlainHTTP: true, Dir: t.TempDir()}
		_, _, err := pull(t, withURLs(t, 404, web.URL+"/gone?key=secret", "file:///layer", web.URL+"/other"), o)
		wantOneLine(t, err, "is kept outside the registry", "the registry: 404 Not Found", "/gone: 404 Not Found",
			`"file:///layer": not an HTTP address`, "/other: other contents")
		if strings.Contains(err.Error(), "secret") {
			t.Errorf("the error shows a query: %v", err)
		}
		wantCached(t, o.cache(), 0)
	})
	t.Run("of a saved image", func(t *testing.T) {
		i, err := mutate.Append(image(t, runtime.GOARCH), mutate.Addendum{Layer: l, URLs: []string{web.URL + "/layer"}})
		must(t, err)
		saved, err := layout.Write(t.TempDir(), empty.Index)
		must(t, err)
		must(t, saved.AppendImage(i))
		digest, err := l.Digest()
		must(t, err)
		must(t, saved.RemoveBlob(digest))
		tree, err := rootfs.ReadDirectory(t.Context(), string(saved))
		must(t, err)
		_, err = Unpack(t.Context(), tree, Options{Dir: t.TempDir()})
		wantOneLine(t, err, `is not in it, but at "`+web.URL+`/layer"`)
	})
}

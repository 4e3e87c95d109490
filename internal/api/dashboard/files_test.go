package dashboard

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

// get returns the answer of a handler to a request with pairs of a header's name and value.
func get(h http.Handler, path string, headers ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	h.ServeHTTP(w, r)
	return w
}

func gunzip(t *testing.T, r io.Reader) string {
	t.Helper()
	z, err := gzip.NewReader(r)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// release serves a page whose module lib.js has some text. script is the URL by which its index names main.js.
func release(text string) (h http.Handler, script string) {
	p := newPage(fstest.MapFS{
		"page/index.html": {Data: []byte(`<head><script src="main.js"></script></head>`)},
		"page/main.js":    {Data: []byte(`import { a } from "./lib.js";`)},
		"page/lib.js":     {Data: []byte(text)},
	})
	h = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, r.URL.Path[1:]) })
	return h, "/" + regexp.MustCompile(`src="(.*?)"`).FindStringSubmatch(get(h, "/index.html").Body.String())[1]
}

func TestBrowsersNeverKeepOrMixTheFilesOfAnotherRelease(t *testing.T) {
	old, oldScript := release("1")
	twin, _ := release("1")
	upgraded, newScript := release("2")
	tagOf := func(path string, headers ...string) string { return get(old, path, headers...).Header().Get("ETag") }
	gzipTag := tagOf("/lib.js", "Accept-Encoding", "gzip")
	for name, c := range map[string]struct {
		controller http.Handler
		path, tag  string
		status     int
		kept       bool
	}{
		"a file":                          {old, oldScript, "", http.StatusOK, true},
		"a file from the same release":    {twin, oldScript, "", http.StatusOK, true},
		"a file after an upgrade":         {upgraded, oldScript, "", http.StatusNotFound, false},
		"a file of a later release":       {old, newScript, "", http.StatusNotFound, false},
		"the index from the same release": {twin, "/index.html", tagOf("/index.html"), http.StatusNotModified, false},
		"the index after an upgrade":      {upgraded, "/index.html", tagOf("/index.html"), http.StatusOK, false},
		"a file without a version":        {old, "/lib.js", tagOf("/lib.js"), http.StatusNotModified, false},
		"that after an upgrade":           {upgraded, "/lib.js", tagOf("/lib.js"), http.StatusOK, false},
		"the tag of another coding":       {old, "/lib.js", gzipTag, http.StatusOK, false},
	} {
		w := get(c.controller, c.path, "If-None-Match", c.tag)
		if life := w.Header().Get("Cache-Control"); w.Code != c.status || strings.Contains(life, "immutable") != c.kept {
			t.Errorf("%s: got %d with %q, want %d, kept: %t", name, w.Code, life, c.status, c.kept)
		}
	}
}

func TestFilesAreCompressedOnRequest(t *testing.T) {
	h := Handler(http.NotFoundHandler(), func() []string { return nil })
	for _, path := range []string{"/", "/main.js", "/style.css", "/xterm/xterm.mjs"} {
		plain, small := get(h, path, "Accept-Encoding", "gzip;q=0"), get(h, path, "Accept-Encoding", "br, gzip")
		if small.Body.Len() > plain.Body.Len()/2 || gunzip(t, small.Body) != plain.Body.String() {
			t.Errorf("%s is not compressed well, or differs from its %d plain bytes", path, plain.Body.Len())
		}
		again := get(h, path, "Accept-Encoding", "gzip", "If-None-Match", small.Header().Get("ETag"))
		for _, name := range []string{"Vary", "Cache-Control", "Content-Type", "Content-Security-Policy"} {
			if got, want := small.Header().Get(name), plain.Header().Get(name); got != want || want == "" {
				t.Errorf("%s: got %s %q with gzip, and %q without", path, name, got, want)
			}
		}
		for _, name := range []string{"Vary", "Cache-Control", "ETag", "Content-Security-Policy"} {
			if got, want := again.Header().Get(name), small.Header().Get(name); got != want || again.Body.Len() > 0 {
				t.Errorf("%s again: got %d with %s %q, want 304 with %q", path, again.Code, name, got, want)
			}
		}
	}
}

func TestCommentsAreLeftOutAndLinesKept(t *testing.T) {
	h, _ := release("// one\n/**\n * two\n */\n  /** @type {T} */ (a).b = \"https://c\";\n/* three */\n")
	if got, want := get(h, "/lib.js").Body.String(), "\n\n\n\n (a).b = \"https://c\";\n\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A line within a template literal could look like a comment, and would then be left out.
func TestNoTemplateLiteralSpansLines(t *testing.T) {
	for name, f := range newPage(embedded).files {
		for line := range strings.Lines(string(f.plain)) {
			if strings.HasSuffix(name, ".js") && strings.Count(line, "`")%2 != 0 {
				t.Errorf("%s: %s", name, line)
			}
		}
	}
}

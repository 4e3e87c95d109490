package dashboard

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestHandler(t *testing.T) {
	api := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) })
	h := Handler(api, func() []string { return []string{"https://head2:7604", "https://[fd77::3]:7604"} })
	for name, c := range map[string]struct {
		method, path, site string
		status             int
		policy             string
	}{
		"the page":              {"GET", "/", "none", http.StatusOK, "connect-src 'self' https://head2:7604"},
		"an IPv6 address":       {"GET", "/", "none", http.StatusOK, "https://head2:7604 https://*:7604"},
		"a module":              {"GET", "/main.js", "same-origin", http.StatusOK, "default-src 'none'"},
		"types are not served":  {"GET", "/api-types.d.ts", "none", http.StatusNotFound, "default-src 'none'"},
		"a change by the page":  {"POST", "/v1/power", "same-origin", http.StatusAccepted, "frame-ancestors 'none'"},
		"one by another site":   {"POST", "/v1/power", "cross-site", http.StatusForbidden, "default-src 'none'"},
		"one by another port":   {"POST", "/v1/session", "same-site", http.StatusForbidden, "default-src 'none'"},
		"no preflight succeeds": {"OPTIONS", "/", "cross-site", http.StatusMethodNotAllowed, "default-src 'none'"},
	} {
		r, w := httptest.NewRequest(c.method, c.path, nil), httptest.NewRecorder()
		r.Header.Set("Sec-Fetch-Site", c.site)
		h.ServeHTTP(w, r)
		if policy := w.Header().Get("Content-Security-Policy"); w.Code != c.status || !strings.Contains(policy, c.policy) {
			t.Errorf("%s: got %d with the policy %q, want %d with %q", name, w.Code, policy, c.status, c.policy)
		}
	}
}

func TestOtherOriginsAreRefused(t *testing.T) {
	const passed, refused = http.StatusAccepted, http.StatusForbidden
	api := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(passed) })
	h := Handler(api, func() []string { return nil })
	const console = "https://head1:7604/v1/nodes/n1/console?follow=1"
	const tunnel = "https://localhost:8000/v1/nodes/n1/console"
	for name, c := range map[string]struct {
		method, url, site, origin string
		want                      int
	}{
		"the page reads":               {"GET", console, "same-origin", "", passed},
		"the page types":               {"POST", console, "same-origin", "https://head1:7604", passed},
		"a proxy has changed the host": {"POST", console, "same-origin", "https://samara.example.org", passed},
		"a program":                    {"GET", console, "", "", passed},
		"an old browser in a tunnel":   {"POST", tunnel, "", "https://localhost:8000", passed},
		"another site reads":           {"GET", console, "cross-site", "", refused},
		"another site types":           {"POST", console, "cross-site", "https://example.org", refused},
		"another site's preflight":     {"OPTIONS", console, "cross-site", "https://example.org", refused},
		"another port reads":           {"GET", console, "same-site", "https://head1", refused},
		"another site, by HEAD":        {"HEAD", console, "cross-site", "", refused},
		"another port, only by Origin": {"GET", tunnel, "", "https://localhost:8001", refused},
		"a sandboxed frame":            {"GET", console, "", "null", refused},
		"the probe before a failover":  {"GET", "https://head1:7604/icon.svg", "cross-site", "", http.StatusOK},
		"a link to the page":           {"GET", "https://head1:7604/", "cross-site", "", http.StatusOK},
	} {
		r, w := httptest.NewRequest(c.method, c.url, nil), httptest.NewRecorder()
		r.Header.Set("Sec-Fetch-Site", c.site)
		r.Header.Set("Origin", c.origin)
		h.ServeHTTP(w, r)
		if w.Code != c.want || strings.Contains(w.Body.String(), `"code":"forbidden"`) != (c.want == refused) {
			t.Errorf("%s: got %d, %.100q, want %d", name, w.Code, w.Body, c.want)
		}
	}
}

func TestXtermIsServedButNotPreloaded(t *testing.T) {
	h := Handler(http.NotFoundHandler(), func() []string { return nil })
	for path, want := range map[string]string{
		"/":                "text/html",
		"/xterm/xterm.mjs": "text/javascript",
		"/xterm/xterm.css": "text/css",
		"/xterm/LICENSE":   "text/plain",
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if got := w.Header().Get("Content-Type"); w.Code != http.StatusOK || !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %d with %s, want %s", path, w.Code, got, want)
		}
		if path == "/" && strings.Contains(w.Body.String(), "xterm") {
			t.Errorf("the index preloads xterm.js:\n%s", w.Body)
		}
	}
}

func TestPagePreloadsOnlyWhatTheFirstViewsNeed(t *testing.T) {
	w := httptest.NewRecorder()
	Handler(http.NotFoundHandler(), func() []string { return nil }).
		ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	index := w.Body.String()
	for module, want := range map[string]int{"start.js": 1, "dom.js": 1, "paint.js": 1, "csv.js": 1, "editor.js": 0} {
		if got := len(regexp.MustCompile(`"modulepreload" href="\w+/`+module).FindAllString(index, -1)); got != want {
			t.Errorf("%s is preloaded %d times, want %d: %s", module, got, want, index)
		}
	}
}

func TestXtermIsUnchangedAndInTheNotice(t *testing.T) {
	read := func(name string) string {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	var got strings.Builder
	for _, name := range []string{"LICENSE", "xterm.css", "xterm.d.ts", "xterm.mjs"} {
		fmt.Fprintf(&got, "%x  %s\n", sha256.Sum256([]byte(read("page/xterm/"+name))), name)
	}
	version := strings.TrimSpace(read("page/xterm/VERSION"))
	if want := read("page/xterm/SHA256SUMS"); got.String() != want {
		t.Errorf("got the checksums\n%swant\n%srestore the files with test/update-xterm %s", &got, want, version)
	}
	if !regexp.MustCompile(`@xterm/xterm +` + regexp.QuoteMeta(version) + ` +MIT`).MatchString(read("../../../NOTICE")) {
		t.Errorf("NOTICE lacks xterm.js %s; run test/notice > NOTICE", version)
	}
}

func TestParseURL(t *testing.T) {
	for text, want := range map[string]string{
		"localhost:7604":             "https://localhost:7604",
		"https://head1.example.org/": "https://head1.example.org",
		"[::1]:8443":                 "https://[::1]:8443",
		"fd77::1":                    "https://[fd77::1]",
		"http://head1":               "",
		"https://head1/samara":       "",
		"mia@head1":                  "",
		"head1;script-src":           "",
		":7604":                      "",
	} {
		if got, err := ParseURL(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestCertificateIsRenewedWithoutARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, keyFile := filepath.Join(t.TempDir(), "crt"), filepath.Join(t.TempDir(), "key")
		write := func(name string, to ...string) {
			certificate, key, err := identity.NewAuthority(name, time.Now())
			for i, content := range [][]byte{certificate, key}[:len(to)] {
				if err != nil || os.WriteFile(to[i], content, 0o600) != nil {
					t.Fatal("cannot write a certificate", err)
				}
			}
		}
		var log bytes.Buffer
		write("first", file, keyFile)
		c, err := LoadCertificate(file, keyFile, "https://head1", slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		serves := func(want string) {
			t.Helper()
			time.Sleep(reloadAfter)
			if got, _ := c.Current(); !strings.HasSuffix(got.Leaf.Subject.CommonName, want) {
				t.Errorf("got the certificate of %s, want %s", got.Leaf.Subject, want)
			}
		}
		write("one without its key", file)
		serves("first")
		write("second", file, keyFile)
		serves("second")
		for _, want := range []string{"set --dashboard-url", "keeping the dashboard's previous certificate"} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("the log lacks %q:\n%s", want, &log)
			}
		}
	})
}

func TestModulesHaveNoImportCycle(t *testing.T) {
	imports := regexp.MustCompile(`(?m)^(?:import|(?:import|export|\})[^"\n]* from) "\./([\w-]+\.js)"`)
	checked := map[string]bool{}
	var visit func(module string, importers []string)
	visit = func(module string, importers []string) {
		if slices.Contains(importers, module) {
			t.Fatalf("import cycle: %s -> %s", strings.Join(importers, " -> "), module)
		}
		if checked[module] {
			return
		}
		checked[module] = true
		source, err := os.ReadFile(filepath.Join("page", module))
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range imports.FindAllSubmatch(source, -1) {
			visit(string(match[1]), append(importers, module))
		}
	}
	modules, err := filepath.Glob("page/*.js")
	if len(modules) == 0 {
		t.Fatalf("found no modules: %v", err)
	}
	for _, module := range modules {
		visit(filepath.Base(module), nil)
	}
}

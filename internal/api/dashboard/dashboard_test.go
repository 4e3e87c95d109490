package dashboard

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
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

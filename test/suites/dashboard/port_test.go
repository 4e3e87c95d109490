//go:build system

package dashboard_test

import (
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api/dashboard"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestSiteChoosesPortAndCertificate(t *testing.T) {
	s := newScene(t, 1)
	c := s.Controllers[0]
	if blocks, err := c.RunPage("how-to/dashboard.md", t.Logf); err != nil || blocks != 3 {
		t.Fatalf("docs/how-to/dashboard.md has %d blocks of commands, want 3: %v", blocks, err)
	}

	certificate, key := filepath.Join(s.dir, "dashboard.crt"), filepath.Join(s.dir, "dashboard.key")
	_, err := c.Host.Output(t.Context(), "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/O=site",
		"-addext", "subjectAltName=DNS:head1.example.org", "-out", certificate, "-keyout", key)
	check(t, err)
	c.Flags = strings.Fields(strings.ReplaceAll(example(t, "--dashboard "), "/etc/samara", s.dir))
	check(t, c.Restart(t.Context()))
	curl := func(args ...string) string {
		t.Helper()
		out, err := s.network.Output(t.Context(), "curl", append(args, "--silent", "--show-error", "--noproxy", "*",
			"--cacert", certificate, "--resolve", "head1.example.org:443:"+c.Host.Address.String())...)
		check(t, err)
		return out
	}
	command, err := suggested.Command(curl("https://head1.example.org/v1/status"), "samara dashboard")
	check(t, err)
	base, ticket, _ := strings.Cut(strings.TrimSpace(s.samara(t, command...)), "/#/login/")
	got := curl(base+"/v1/session", "--data", `{"ticket":"`+ticket+`"}`, "--write-out", "HTTP/%{http_version}")
	if !strings.HasPrefix(got, `{"token":`) || !strings.HasSuffix(got, "HTTP/2") {
		t.Errorf("login at %s: got %q, want a token over HTTP/2", base, got)
	}
	_, unused, _ := strings.Cut(strings.TrimSpace(s.samara(t, "dashboard")), "/#/login/")
	check(t, c.Restart(t.Context()))
	for ticket, want := range map[string]string{ticket: "used already", unused: `{"token":`} {
		if got := curl(base+"/v1/session", "--data", `{"ticket":"`+ticket+`"}`); !strings.Contains(got, want) {
			t.Errorf("login after a restart: got %q, want %q", got, want)
		}
	}

	// An upgrade must not stop a controller on whose machine another program has the port.
	other, err := c.Host.Listen(netip.AddrPortFrom(c.Host.Address, dashboard.DefaultPort))
	check(t, err)
	defer other.Close()
	for _, c.Flags = range [][]string{nil, {"--dashboard", "off"}} {
		check(t, c.Restart(t.Context()))
		if _, err := c.Run(t.Context(), "dashboard"); err == nil || !strings.Contains(err.Error(), "its log says why") {
			t.Errorf("samara dashboard after serve %v: got %v, want that there is none", c.Flags, err)
		}
	}
	if says, err := c.LogSays("serving no dashboard", "address already in use"); !says {
		t.Errorf("%s does not say that the port is in use: %v", c.Log, err)
	}
}

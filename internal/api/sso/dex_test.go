//go:build system && long

package sso

// These tests log in at Dex, which test/tools/dex pins.

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/test/fakes/oidc"
)

const dashboard = "https://head1/"

// dexConfig takes an address, the redirect URI and a secret. The connector logs the same person in without a question.
const dexConfig = `
issuer: https://%[1]s
storage: {type: memory}
web: {https: "%[1]s", tlsCert: dex.crt, tlsKey: dex.key}
oauth2: {skipApprovalScreen: true}
connectors:
- {type: mockCallback, id: people, name: People}
staticClients:
- {id: samara, name: Samara, secret: %[3]q, redirectURIs: [%[2]q, /device/callback]}
- {id: public, name: Public, public: true, redirectURIs: [%[2]q, /device/callback]}
- {id: tv, name: TV, secret: its own, redirectURIs: [/device/callback]}
`

// A dex is a running Dex, and the browser of a person.
type dex struct {
	issuer, ca string
	browser    *http.Client
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startDex builds Dex, which takes minutes at the first time, and runs it until the test ends.
func startDex(t *testing.T) dex {
	build := exec.Command("go", "-C", "../../../test/tools/dex", "tool", "-n", "dex")
	build.Stderr = t.Output()
	program, err := build.Output()
	must(t, err)

	server := httptest.NewTLSServer(nil) // Dex takes over its port and its certificate
	server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	must(t, err)
	ca, dir := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), t.TempDir()
	for name, content := range map[string][]byte{
		"dex.crt":  ca,
		"dex.key":  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		"dex.yaml": fmt.Appendf(nil, dexConfig, server.Listener.Addr(), dashboard, oidc.ClientSecret),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	cmd := exec.CommandContext(t.Context(), strings.TrimSpace(string(program)), "serve", "dex.yaml")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	must(t, cmd.Start())
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the end of the test kills it
		close(ended)
	}()
	t.Cleanup(func() { <-ended })

	d := dex{issuer: server.URL, ca: string(ca), browser: server.Client()}
	d.browser.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		if r.URL.Host != server.Listener.Addr().String() {
			return http.ErrUseLastResponse
		}
		return nil
	}
	for {
		if answer, err := d.browser.Get(d.issuer); err == nil {
			must(t, answer.Body.Close())
			return d
		}
		select {
		case <-ended:
			t.Fatal("Dex has ended before it answered")
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// logInBrowser follows Dex's pages until they lead back to the dashboard.
func (d dex) logInBrowser(t *testing.T, c *Client, s fleet.SSO) (Person, error) {
	challenge, err := c.BeginBrowser(t.Context(), s, dashboard, false)
	must(t, err)
	page, err := d.browser.Get(challenge.URL)
	must(t, err)
	must(t, page.Body.Close())
	back, err := page.Location()
	must(t, err)
	return c.FinishBrowser(t.Context(), s, challenge.Pending, back.Query().Get("state"), back.Query().Get("code"))
}

// logInDevice confirms the code of a device, as the form on Dex's page does.
func (d dex) logInDevice(t *testing.T, c *Client, s fleet.SSO) (Person, error) {
	challenge, err := c.BeginDevice(t.Context(), s, nil)
	must(t, err)
	if _, _, err := c.FinishDevice(t.Context(), s, challenge.Pending); !errors.Is(err, ErrWaiting) {
		t.Errorf("before the person has logged in: got %v, want %v", err, ErrWaiting)
	}
	page, err := d.browser.PostForm(d.issuer+"/device/auth/verify_code", url.Values{"user_code": {challenge.Code}})
	must(t, err)
	text, err := io.ReadAll(page.Body)
	must(t, errors.Join(err, page.Body.Close()))
	if page.StatusCode != http.StatusOK {
		t.Errorf("the person's browser gets %s: %.200s", page.Status, text)
	}
	person, _, err := c.FinishDevice(t.Context(), s, challenge.Pending)
	return person, err
}

func TestPeopleLogInAtDex(t *testing.T) {
	d, key := startDex(t), sealing.NewSealKey()
	for name, settings := range map[string]Settings{
		"a client with a secret": {ClientID: "samara", ClientSecret: oidc.ClientSecret},
		"a public client":        {ClientID: "public"},
		"a public device client": {ClientID: "samara", ClientSecret: oidc.ClientSecret, DeviceClientID: "public"},
		"a device client with a secret": {
			ClientID: "samara", ClientSecret: oidc.ClientSecret, DeviceClientID: "tv", DeviceClientSecret: "its own",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := NewClient(func() ([]byte, error) { return key, nil }, time.Now)
			settings.Issuer, settings.CA = d.issuer, d.ca
			provider, err := c.Configure(fleet.SSOProvider{}, settings)
			must(t, err)
			if warnings, err := c.Check(t.Context(), provider); err != nil || len(warnings) > 0 {
				t.Errorf("the check: got %q, %v, want no warning", warnings, err)
			}
			s := fleet.SSO{Provider: provider, Groups: []fleet.SSOGroup{{Group: "authors"}}}
			for flow, logIn := range map[string]func(*testing.T, *Client, fleet.SSO) (Person, error){
				"browser": d.logInBrowser,
				"device":  d.logInDevice,
			} {
				got, err := logIn(t, c, s)
				if err != nil || got.Name != "kilgore@kilgore.trout" || !slices.Equal(got.Groups, []string{"authors"}) {
					t.Errorf("%s: got %+v, %v, want the person of Dex's connector, with their group", flow, got, err)
				}
			}
		})
	}
}

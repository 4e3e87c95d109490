package kubernetes

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
)

func TestManifestGivesTheRightToApproveOnlyWithCertificatesAndForOneSigner(t *testing.T) {
	for part, want := range map[string][2]int{ // how often, without certificates and with them
		"resources: [pods/eviction]":                           {1, 1},
		"verbs: [approve]\n  resourceNames: [" + kubeletSigner: {0, 1},
		"verbs: [get]\n  resourceNames: [" + kubeletConfig:     {0, 1},
		"resourceNames":       {0, 2},
		"\nkind: RoleBinding": {0, 1},
	} {
		if got := [2]int{strings.Count(Manifest(false), part), strings.Count(Manifest(true), part)}; got != want {
			t.Errorf("%q: got %v, want %v", part, got, want)
		}
	}
}

func TestWrongSettingsAreRefused(t *testing.T) {
	c := clusterOf(t, http.NotFound)
	k, _ := c.state().Kubernetes()
	for s, want := range map[Settings]string{
		{k.Server, k.CA, "!token~"}:   "<nil>",
		{"api:6443", k.CA, "token"}:   "invalid server",
		{k.Server, "text", "token"}:   "invalid CA",
		{k.Server, k.CA, "\n"}:        "invalid token",
		{k.Server, k.CA, "two words"}: "invalid token",
		{k.Server, k.CA, "token\x7f"}: "invalid token",
	} {
		_, err := c.Configure(s)
		checkOutcome(t, err, want)
	}
}

func TestCheckWarnsOfRightsThatAreMissingOrTooMany(t *testing.T) {
	jwt := func(claims string) string { return "a." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".b" }
	for name, c := range map[string]struct {
		denied []string
		token  string
		want   string
	}{
		"the right account": {[]string{"secrets"}, jwt("{}"), "[]"},
		"no evictions":      {[]string{"secrets", "eviction"}, "t", "drained, since the account may not create pods"},
		"no approvals":      {[]string{"secrets", "signers"}, "t", "join, since the account may not approve signers"},
		"an administrator":  {nil, "t", "the account may read all Secrets"},
		"a short token": {
			[]string{"secrets"}, jwt(`{"exp": 1000000000}`), "the token expires at 2001-09-09T01:46:40Z",
		},
	} {
		cluster := clusterOf(t, func(w http.ResponseWriter, r *http.Request) {
			review, _ := io.ReadAll(r.Body) // a part of it is denied nothing
			denied := slices.ContainsFunc(c.denied,
				func(word string) bool { return bytes.Contains(review, []byte(word)) })
			_, _ = fmt.Fprintf(w, `{"status": {"allowed": %t}}`, !denied)
		})
		k, _ := cluster.state().Kubernetes()
		k, _ = cluster.Configure(Settings{k.Server, k.CA, c.token}) // Check fails if this has
		if got, err := cluster.Check(t.Context(), k); err != nil || len(got) > 1 ||
			!strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: got %q, %v, want %s", name, got, err, c.want)
		}
	}
	c := clusterOf(t, http.NotFound)
	k, _ := c.state().Kubernetes()
	_, err := c.Check(t.Context(), k)
	checkOutcome(t, err, "invalid settings")
}

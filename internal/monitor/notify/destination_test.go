package notify

import (
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// The signature is that of: printf 'msg_1.1700000000.{}' | openssl dgst -sha256 -hmac "$key" -binary | base64
func TestSignatureIsThatOfOpenSSL(t *testing.T) {
	const key, want = "a throw-away key of the tests", "v1,/DbtAQucRcZmbTFlFES8+HpF/oMhu5ifF+hsWNwqxKQ="
	to := Destination{SigningKey: "whsec_" + base64.StdEncoding.EncodeToString([]byte(key))}
	if got := sign(to.key(), "msg_1", "1700000000", []byte("{}")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func serveTLS(t *testing.T, h http.HandlerFunc) Destination {
	server := httptest.NewUnstartedServer(h)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return Destination{URL: server.URL + "/secret", CA: string(ca)}
}

func TestARequestHasItsCredentials(t *testing.T) {
	key := make([]byte, 32)
	to := serveTLS(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		signature := sign(key, "msg_1", r.Header.Get("webhook-timestamp"), body)
		if r.Header.Get("webhook-id") != "msg_1" || r.Header.Get("webhook-signature") != signature ||
			r.Header.Get("Authorization") != "Bearer token" || r.Header.Get("Content-Type") != "application/json" {
			t.Errorf("got the headers %v", r.Header)
		}
		w.WriteHeader(http.StatusNoContent)
	})
	to.Token, to.SigningKey = "token", base64.StdEncoding.EncodeToString(key)
	must(t, to.Check())
	must(t, to.post(t.Context(), Message{ID: "msg_1"}, nil))
}

func TestFailuresHaveAReasonAndNoSecret(t *testing.T) {
	answers := func(code int, header, value string) Destination {
		return serveTLS(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(header, value)
			http.Error(w, r.URL.Path, code)
		})
	}
	elsewhere := serveTLS(t, func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") })
	echo := serveTLS(t, func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		_, _ = fmt.Fprintf(conn, "POST %s\r\n\r\n", r.URL.Path)
		_ = conn.Close()
	})
	misnamed := Destination{URL: strings.Replace(echo.URL, "127.0.0.1", "localhost", 1), CA: echo.CA}
	unencrypted := httptest.NewServer(nil)
	defer unencrypted.Close()
	inADay := time.Now().Add(24 * time.Hour).UTC().Format(http.TimeFormat)
	for want, to := range map[string]Destination{
		"404 Not Found; refused true, wait 0s":                answers(404, "Server", "secret"),
		"429 Too Many Requests; refused false, wait 7s":       answers(429, "Retry-After", "7"),
		"503 Service Unavailable; refused false, wait 1h0m0s": answers(503, "Retry-After", inADay),
		"500 Internal Server Error; refused false, wait 0s":   answers(500, "Retry-After", "-1"),
		"redirects are not followed; refused true":            answers(307, "Location", elsewhere.URL),
		"does not answer in HTTP; refused false":              echo,
		"does not use TLS":                                    {URL: "https://" + unencrypted.Listener.Addr().String()},
		"unknown CA":                                          {URL: elsewhere.URL},
		"another host name":                                   misnamed,
	} {
		got := "no failure"
		if f, ok := errors.AsType[*failure](to.post(t.Context(), Message{}, nil)); ok {
			got = fmt.Sprintf("%s; refused %v, wait %s", f.reason, f.refused, f.retryAfter)
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") || strings.Contains(got, "local") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestInvalidDestinationsAreNotQuoted(t *testing.T) {
	for _, to := range []Destination{
		{URL: "secret"}, {URL: "ftp://secret"}, {URL: "https:///secret"}, {URL: "https://a:secret/"},
		{URL: "https://a/secret\nhttps://b/"}, {URL: "https://a/secret b"},
		{URL: "https://a", Token: "Bearer secret"}, {URL: "https://u:secret@a", Token: "secret"},
		{URL: "https://a", SigningKey: "whsec_secretAA"}, {URL: "https://a", CA: "secret"}, {URL: "http://a", CA: "secret"},
	} {
		if err := to.Check(); !errors.Is(err, fleet.ErrInvalid) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v", to, err)
		}
	}
}

func TestTextOfNodesStaysText(t *testing.T) {
	m := Message{Cluster: "hall", Problems: []Notice{
		{Status: Began, Code: "node-failing", Severity: "warning", Nodes: "n[1-2]", Fix: "ssh root@n1",
			Reason: "<!channel> & @here\n[log in](https://example.org)"},
		{Status: Ended, Code: "controller-down", Severity: "warning", Subject: "head2"},
	}}
	const want = "[hall] WARNING: node-failing began on n[1-2]\n" +
		"> &lt;!channel&gt; &amp; @\u200bhere [log in] (https://example.org)\n> fix: ssh root@n1\n\n" +
		"[hall] OK: controller-down of head2 ended\nhttps://head1/"
	if got := m.withText("https://head1/"); got.Text != want || got.Dashboard != "https://head1/" {
		t.Errorf("got %q, want %q", got.Text, want)
	}
}

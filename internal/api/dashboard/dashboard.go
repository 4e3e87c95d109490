// Package dashboard serves the web page of a controller. The page is the ES modules in the directory page, without a
// build step. It shows what the API computes: see docs/internals.md.
package dashboard

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// DefaultPort is the dashboard's TCP port, unless a site chooses another.
const DefaultPort = 7604

// policy lets the page load only its own files, and makes the browser refuse every assignment of HTML (Trusted Types).
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; " +
	"form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// ipv6Host matches an IPv6 address in a URL. A policy cannot name one (host-part in Content Security Policy Level 3,
// section 2.3.1), so it allows that port of any host.
var ipv6Host = regexp.MustCompile(`\[.*\]`)

// Handler serves the page, and passes requests below /v1 to api unless another origin has sent them. others returns
// the URLs of the other controllers' dashboards, which the page may probe when this one is gone.
func Handler(api http.Handler, others func() []string) http.Handler {
	load := sync.OnceValue(func() *page { return newPage(embedded) })
	mux := http.NewServeMux()
	mux.Handle("/v1/", sameOrigin(api))
	for _, route := range compressedRoutes() {
		mux.Handle(route, sameOrigin(compressed(api)))
	}
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		connect := "; connect-src 'self'"
		for _, other := range others() {
			connect += " " + ipv6Host.ReplaceAllLiteralString(other, "*")
		}
		w.Header().Set("Content-Security-Policy", policy+connect)
		load().serve(w, r, "index.html")
	})
	files := http.NewServeMux() // a pattern for all paths of one method would conflict with that of the API
	files.HandleFunc("GET /{path...}", func(w http.ResponseWriter, r *http.Request) {
		load().serve(w, r, r.PathValue("path"))
	})
	mux.Handle("/", files)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("Cache-Control", "no-cache")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		mux.ServeHTTP(w, r)
	})
}

// sameOrigin refuses the requests that a browser sends for a page of another origin. This is the second barrier: a
// session is a bearer token, which no other page can make a browser send.
func sameOrigin(api http.Handler) http.Handler {
	protection := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The protection lets every GET pass, but a GET opens a console. So all requests are checked like a POST.
		asPost := *r
		asPost.Method = http.MethodPost
		if protection.Check(&asPost) == nil {
			api.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		refusal := fleet.Error{
			Code: "forbidden",
			Text: "this request comes from a page of another origin; open the dashboard of this controller itself",
		}
		_ = json.NewEncoder(w).Encode(refusal) // fails only if the client has gone
	})
}

// ParseURL returns the address of a dashboard as https://HOST[:PORT]. The scheme may be left out.
func ParseURL(text string) (string, error) {
	host := strings.TrimSuffix(strings.TrimPrefix(text, "https://"), "/")
	if a, err := netip.ParseAddr(host); err == nil && a.Is6() {
		host = "[" + host + "]"
	}
	u, err := url.Parse("https://" + host)
	if err != nil || u.Host != host || u.Hostname() == "" || strings.ContainsAny(host, ";,'*") {
		return "", fmt.Errorf("%q: want https://HOST or https://HOST:PORT, without a path", text)
	}
	return "https://" + host, nil
}

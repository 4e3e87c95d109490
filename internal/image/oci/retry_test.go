package oci

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A busyServer answers with a status and a Retry-After header, until it has done so a number of times.
type busyServer struct {
	status, times int
	header        http.Header
	bodies        []string // of the requests
}

func (s *busyServer) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	s.bodies = append(s.bodies, string(body))
	if len(s.bodies) > s.times {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
	}
	return &http.Response{StatusCode: s.status, Header: s.header, Body: http.NoBody}, err
}

func TestDelaysAreFollowed(t *testing.T) {
	after := func(value string) http.Header { return http.Header{"Retry-After": {value}} }
	const forever = 1000
	for name, c := range map[string]struct {
		server             busyServer
		waited             time.Duration
		requests, warnings int
		want               string
	}{
		"seconds": {busyServer{status: 429, times: 1, header: after("20")}, 20 * time.Second, 2, 1, "200 OK"},
		"several": {busyServer{status: 503, times: 6, header: after("60")}, 6 * time.Minute, 7, 6, "200 OK"},
		"a date": { // the clock of a bubble begins with the year 2000
			busyServer{status: 503, times: 1, header: after("Sat, 01 Jan 2000 00:01:30 GMT")}, 90 * time.Second, 2, 1, "200 OK",
		},
		"a date by another clock": {
			busyServer{status: 429, times: 1, header: http.Header{
				"Retry-After": {"Mon, 03 Jan 2000 10:00:05 GMT"}, "Date": {"Mon, 03 Jan 2000 10:00:00 GMT"},
			}}, 5 * time.Second, 2, 1, "200 OK",
		},
		"a date in the past": {
			busyServer{status: 429, times: 1, header: after("Fri, 31 Dec 1999 00:00:00 GMT")}, 0, 2, 0, "200 OK",
		},
		"hours": {
			busyServer{status: 429, times: 1, header: after("21600")}, 0, 1, 0,
			"registry.example answers 429 Too Many Requests and asks to wait 6h0m0s",
		},
		"more than a number holds": {
			busyServer{status: 429, times: 1, header: after(strings.Repeat("9", 30))}, 0, 1, 0, "asks to wait",
		},
		"minutes without an end": {
			busyServer{status: 503, times: forever, header: after("240")}, 8 * time.Minute, 3, 2,
			"still answers 503 Service Unavailable after 8m0s",
		},
		"no time, without an end": {busyServer{status: 429, times: forever, header: after("0")}, 0, 11, 0, "still answers"},
		"no delay":                {busyServer{status: 502, times: 2}, 0, 3, 0, "200 OK"},
		"nonsense":                {busyServer{status: 429, times: forever, header: after("-1")}, 0, 3, 0, "429 Too Many"},
		"a refusal":               {busyServer{status: 403, times: 1, header: after("20")}, 0, 1, 0, "403 Forbidden"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				warnings, start := 0, time.Now()
				client := http.Client{Transport: &retryTransport{
					RoundTripper: &c.server, backoff: retry.Backoff{Base: time.Millisecond, Max: time.Millisecond},
					attempts: 3, idle: time.Minute, warn: func(string) { warnings++ },
				}}
				resp, err := client.Post("https://registry.example/token", "text/plain", strings.NewReader("form"))
				if err == nil {
					err = errors.Join(errors.New(status(resp.StatusCode)), resp.Body.Close())
				}
				wantOneLine(t, err, c.want)
				if waited := time.Since(start).Truncate(time.Second); waited != c.waited || warnings != c.warnings {
					t.Errorf("waited %s with %d warnings, want %s with %d", waited, warnings, c.waited, c.warnings)
				}
				if !slices.Equal(c.server.bodies, slices.Repeat([]string{"form"}, c.requests)) {
					t.Errorf("got requests %q, want %d whole ones", c.server.bodies, c.requests)
				}
			})
		})
	}
}

// limiting returns the handler of a registry with tokens. It refuses the first requests for paths that end with a
// suffix, or that are in a directory of that name.
func limiting(part string, times int32, code int, delay string) func(http.Handler) http.Handler {
	var refused atomic.Int32
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			matches := strings.HasSuffix(r.URL.Path, part) || strings.Contains(r.URL.Path, part+"/")
			switch {
			case matches && refused.Add(1) <= times:
				w.Header().Set("Retry-After", delay)
				w.WriteHeader(code)
			case r.URL.Path == "/token":
				_, _ = io.WriteString(w, `{"token": "made-up"}`)
			case r.Header.Get("Authorization") != "Bearer made-up":
				w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
				w.WriteHeader(http.StatusUnauthorized)
			default:
				next.ServeHTTP(w, r)
			}
		})
	}
}

func TestEveryRequestOfAPullWaits(t *testing.T) {
	for _, part := range []string{"/v2/", "/token", "/manifests", "/blobs"} {
		t.Run(strings.Trim(part, "/"), func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.push(t, "a", linked(t, runtime.GOARCH))
			var warnings []string
			o := Options{PlainHTTP: true, Warn: func(text string) { warnings = append(warnings, text) }}

			s.set(limiting(part, 1, http.StatusTooManyRequests, "1"))
			tree, _, err := pull(t, s.host+"/a", o)
			must(t, err)
			wantFiles(t, tree, linkedFiles...)
			want := []string{s.host + " answers 429 Too Many Requests: waiting 1s, as it asks"}
			if !slices.Equal(warnings, want) {
				t.Errorf("got warnings %q, want %q", warnings, want)
			}

			s.set(limiting(part, 2, http.StatusBadGateway, ""))
			tree, _, err = pull(t, s.host+"/a", o)
			must(t, err)
			wantFiles(t, tree, linkedFiles...)

			s.set(limiting(part, 1000, http.StatusServiceUnavailable, ""))
			_, _, err = pull(t, s.host+"/a", o)
			wantOneLine(t, err, "answers 503 Service Unavailable: try again later")

			s.set(limiting(part, 1000, http.StatusTooManyRequests, "7200"))
			_, _, err = pull(t, s.host+"/a", o)
			wantOneLine(t, err, "asks to wait 2h0m0s")

			s.set(limiting(part, 1000, http.StatusTooManyRequests, "500"))
			interrupt := errors.New("interrupted")
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			_, _, err = Pull(ctx, s.host+"/a", Options{PlainHTTP: true, Dir: t.TempDir(), Warn: func(string) {
				cancel(interrupt)
			}})
			if !errors.Is(err, interrupt) {
				t.Errorf("got %v, want %v", err, interrupt)
			}
		})
	}
}

func TestServerThatIsNoRegistry(t *testing.T) {
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	_, _, err := pull(t, strings.TrimPrefix(web.URL, "http://")+"/a", Options{PlainHTTP: true})
	wantOneLine(t, err, "is no registry: /v2/ answers 404 Not Found")
}

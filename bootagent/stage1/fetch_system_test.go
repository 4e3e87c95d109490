//go:build system

package stage1

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder"
)

func TestTheAgentComesFromTheFirstNodeThatSendsItIntact(t *testing.T) {
	off, paused := startNode(t, "127.0.0.71", testAgent, seeder.Config{}), startNode(t, "127.0.0.72", testAgent, seeder.Config{})
	off.Close()
	paused.SetPaused(true)
	stranger := startNode(t, "127.0.0.73", testAgent, seeder.Config{Allow: func(netip.Addr) bool { return false }})
	var bad []netip.AddrPort
	for want, node := range map[string]*seeder.Client{
		"connection refused": off,
		"503":                paused,
		"node 127.0.0.73":    stranger,
		"404":                startNode(t, "127.0.0.74", nil, seeder.Config{}),
		"discarded":          startNode(t, "127.0.0.75", append([]byte("T"), testAgent[1:]...), seeder.Config{}),
	} {
		bad = append(bad, node.Addr())
		if err := fetch(t, &child{args: cmdline.Args{Peers: []netip.AddrPort{node.Addr()}}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	controller := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(testAgent) }))
	defer controller.Close()
	for want, peers := range map[string][]netip.AddrPort{
		"node 127.0.0.76":      append(bad, startNode(t, "127.0.0.76", testAgent, seeder.Config{}).Addr()),
		"controller 127.0.0.1": bad,
	} {
		c := &child{args: cmdline.Args{Peers: peers, Fallback: []netip.AddrPort{netip.MustParseAddrPort(controller.Listener.Addr().String())}}}
		if err := fetch(t, c); err != nil || c.Source != want {
			t.Errorf("got it from %q, %v; want %s", c.Source, err, want)
		}
	}
}

// startServer returns the address of a server that sends each of the responses once, and then the last one.
func startServer(t *testing.T, responses ...string) []netip.AddrPort {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil || r.Header.Get("Accept-Encoding") != "gzip" {
			t.Errorf("got a request with %v, %v; want one that accepts gzip", r.Header, err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, responses[min(int(requests.Add(1)), len(responses))-1])
	}))
	t.Cleanup(server.Close)
	return []netip.AddrPort{netip.MustParseAddrPort(server.Listener.Addr().String())}
}

func TestAQueuedMachineTakesTheAgentFromWhoeverHasItFirst(t *testing.T) {
	queued, missing, agent := queuedHeader+"\r\n", "HTTP/1.0 404 Not Found\r\n\r\n", gzipHeader+gzipped(testAgent)
	for name, c := range map[string]struct {
		node, controller []string
		want             string
	}{
		"its turn comes":      {[]string{missing}, []string{queued, agent}, "controller 127.0.0.1"},
		"a node comes up":     {[]string{missing, agent}, []string{queued}, "node 127.0.0.1"},
		"a node has no queue": {[]string{queued}, []string{agent}, "controller 127.0.0.1"},
	} {
		stage := &child{args: cmdline.Args{Peers: startServer(t, c.node...), Fallback: startServer(t, c.controller...)}}
		if err := fetch(t, stage); err != nil || stage.Source != c.want {
			t.Errorf("%s: got it from %q, %v; want %s", name, stage.Source, err, c.want)
		}
	}
}

func TestANodeKeepsItsUploadLimitAndIsGivenUpIfSlow(t *testing.T) {
	slow := startNode(t, "127.0.0.77", testAgent, seeder.Config{UploadLimit: 10_000})
	get := "GET " + fleet.AgentProgramPath + testBlob.Digest.String()
	err := request(t.Context(), netip.Addr{}, slow.Addr(), time.Second, get, "", func(body io.Reader) error {
		return writeVerified(t.TempDir()+"/agent", body, testBlob)
	})
	if err == nil || err.Error() != "timeout after 1s" {
		t.Errorf("got %v, want a timeout", err)
	}
}

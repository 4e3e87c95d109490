//go:build system

package stage1

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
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

func TestANodeKeepsItsUploadLimitAndIsGivenUpIfSlow(t *testing.T) {
	slow := startNode(t, "127.0.0.77", testAgent, seeder.Config{UploadLimit: 10_000})
	err := request(t.Context(), slow.Addr(), time.Second, "GET "+fleet.AgentProgramPath+testBlob.Digest.String(), "", func(body io.Reader) error {
		return writeVerified(t.TempDir()+"/agent", body, testBlob)
	})
	if err == nil || err.Error() != "timeout after 1s" {
		t.Errorf("got %v, want a timeout", err)
	}
}

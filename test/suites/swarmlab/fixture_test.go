//go:build system

package swarmlab

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// testTools returns the tools of a test; SAMARA_BINARY names another samara than bin/samara.
func testTools(t *testing.T, prefix string) Tools {
	t.Helper()
	if err := lab.Need(); err != nil {
		t.Fatalf("%v (test/prepare test does it)", err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return Tools{Samara: lab.Binary(t), Peer: self, Prefix: prefix}
}

// A fixture is a site of a test, on which things happen that no plan foresees.
type fixture struct {
	*Site
	t     *testing.T
	ctx   context.Context
	tools Tools
	group *PeerGroup
}

// newFixture makes a site that goes with the test.
func newFixture(t *testing.T, prefix string, l Layout) *fixture {
	t.Helper()
	h := &fixture{t: t, tools: testTools(t, prefix)}
	site, err := OpenSite(prefix, l)
	if err != nil {
		t.Fatal(err)
	}
	h.Site, h.group = site, NewPeerGroup(site, h.tools.Peer)
	t.Cleanup(func() {
		h.group.Close()
		if err := site.Close(); err != nil {
			t.Error(err)
		}
	})
	h.ctx = t.Context()
	return h
}

// form starts a cluster on heads, with the image and with nodes.
func (h *fixture) form(name string, heads []*lab.Host, nodes ...int) *Samara {
	h.t.Helper()
	m, err := FormSamara(h.ctx, h.Site, h.tools.Samara, name, heads...)
	h.must(err)
	h.must(m.Import(h.ctx, testImage, seed))
	h.must(m.AddNodes(h.ctx, nodes...))
	return m
}

// start has nodes stand ready.
func (h *fixture) start(m *Samara, nodes ...int) []*Peer {
	h.t.Helper()
	var list []*Peer
	for _, n := range nodes {
		c, err := m.Config(h.ctx, n)
		h.must(err)
		p, err := h.group.Start(h.Nodes[n], c)
		h.must(err)
		list = append(list, p)
	}
	h.must(h.group.WaitReady(h.ctx))
	return list
}

// begin lets nodes begin.
func (h *fixture) begin(peers ...*Peer) {
	h.t.Helper()
	for _, p := range peers {
		h.must(p.Begin())
	}
}

// proved waits until nodes have the image.
func (h *fixture) proved(peers ...*Peer) {
	h.t.Helper()
	h.must(h.group.WaitProved(h.ctx, peers))
}

func (h *fixture) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// share writes bytes as a part of the image.
func share(bytes int64) string { return fmt.Sprintf("%.2f images", float64(bytes)/testImage) }

//go:build system && long

package swarmlab

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// honest is how many nodes are in each swarm with rogues.
const honest = 8

// hostileLink passes the image in 16 seconds, so that every honest node meets the rogues.
const hostileLink = testImage / 16

// TestRoguesDoNoHarm has rogues, each of them a node that the controllers know, among honest nodes. All honest nodes get the
// image, and every controller reports the rogue that sent corrupt data as banned, and nobody else. A server of files would send
// 8 images.
func TestRoguesDoNoHarm(t *testing.T) {
	for name, tc := range map[string]struct {
		prefix string
		heads  int
		rogues []peer.Play
		most   float64 // images that the honest nodes may have from controllers
	}{
		"corrupt data": {"swl-bytes", 3, []peer.Play{peer.FlipBits, peer.WrongLength, peer.NameStrangers}, 3},
		"no data":      {"swl-nothing", 1, []peer.Play{peer.Withhold, peer.Trickle, peer.FalseHaves}, 3},
		"too much":     {"swl-much", 1, []peer.Play{peer.Flood, peer.Oversize}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newFixture(t, tc.prefix, Layout{Heads: tc.heads, Nodes: honest + len(tc.rogues) + 1, Racks: 2, Link: hostileLink})
			s := h.startMaliciousPeers(tc.rogues)
			h.begin(s.honest...)
			h.begin(s.stranger)
			h.proved(s.honest...)
			s.checkBans()
			s.checkStranger()
			var received, asked int64
			for _, p := range s.honest {
				e := p.Latest()
				received, asked = received+e.FromOrigin+e.FromControl, asked+e.FromControl
			}
			t.Logf("the honest nodes had %s from controllers, %s of that by request", share(received), share(asked))
			if float64(received) > tc.most*float64(s.Image.Root.Size) {
				t.Errorf("the honest nodes had %s from controllers, want at most %.1f", share(received), tc.most)
			}
		})
	}
}

// A swarmOfAll has honest nodes, rogues that have begun, and a machine that no controller knows, the last of the site.
type swarmOfAll struct {
	*fixture
	*Samara
	honest   []*Peer
	rogues   map[string]peer.Play // by node
	stranger *Peer
}

// startMaliciousPeers forms a cluster of everybody but the stranger, and returns once the controllers take the rogues for peers.
func (h *fixture) startMaliciousPeers(plays []peer.Play) *swarmOfAll {
	h.t.Helper()
	last := len(h.Nodes) - 1
	all := h.every()[:last]
	s := &swarmOfAll{fixture: h, Samara: h.form("c", h.Heads, all...), rogues: map[string]peer.Play{}}
	strange := netip.AddrPortFrom(h.Nodes[last].Address, fleet.DefaultPorts.Swarm)
	var rogues []*Peer
	for i, play := range plays { // far from each other
		n := all[(2*i+1)*len(all)/(2*len(plays))]
		c, err := s.Config(h.ctx, n)
		h.must(err)
		c.Role, c.Play, c.Blob, c.Others = peer.Rogue, play, s.Controllers[0].BlobPath(s.Image.Root), []netip.AddrPort{strange}
		p, err := h.group.Start(h.Nodes[n], c)
		h.must(err)
		rogues = append(rogues, p)
		s.rogues[p.Host.ID] = play
	}
	for _, n := range all {
		if _, is := s.rogues[h.Nodes[n].ID]; !is {
			s.honest = append(s.honest, h.start(s.Samara, n)...)
		}
	}
	s.stranger = s.startStranger(last)
	h.must(h.group.WaitReady(h.ctx))
	h.must(h.Limit())
	h.begin(rogues...)
	h.must(h.group.Wait(h.ctx, "controllers to know the rogues", func() bool {
		return !slices.ContainsFunc(rogues, func(p *Peer) bool { return p.latest.Have == 0 })
	}))
	return s
}

// checkBans waits until every controller reports the rogues that sent corrupt data as banned, and finds that it reports
// nobody else.
func (s *swarmOfAll) checkBans() {
	s.t.Helper()
	for _, c := range s.Controllers {
		client := c.Client()
		defer client.Close()
		s.must(lab.Poll(s.ctx, func(ctx context.Context) (bool, string) {
			v, err := api.GetSwarm.Get(ctx, client, ImageName)
			if err != nil {
				return false, err.Error()
			}
			banned := map[string]bool{}
			for _, p := range v.BannedPeers {
				if banned[p.Node] = true; s.rogues[p.Node] != peer.FlipBits {
					s.t.Errorf("%s reports %+v, which sent no corrupt data", c.Host.ID, p)
				}
			}
			for node, play := range s.rogues {
				if play == peer.FlipBits && !banned[node] {
					return false, fmt.Sprintf("%s reports %+v and not %s", c.Host.ID, v.BannedPeers, node)
				}
			}
			return true, ""
		}))
	}
}

// startStranger has a host stand ready that is no node, and that knows the torrent and where the honest are.
func (s *swarmOfAll) startStranger(at int) *Peer {
	s.t.Helper()
	c := peer.Config{Role: peer.Stranger, Image: s.Image.Root, Torrent: s.Controllers[0].BlobPath(s.Image.Torrent)}
	for _, p := range s.honest {
		c.Others = append(c.Others, netip.AddrPortFrom(p.Host.Address, fleet.DefaultPorts.Swarm))
	}
	for _, head := range s.Heads {
		c.Others = append(c.Others, netip.AddrPortFrom(head.Address, fleet.DefaultPorts.Swarm))
	}
	p, err := s.group.Start(s.Nodes[at], c)
	s.must(err)
	return p
}

// checkStranger finds that the stranger called, was told nothing, and was called by nobody. One rogue names it to its
// peers.
func (s *swarmOfAll) checkStranger() {
	s.t.Helper()
	e := s.stranger.Latest()
	if targets := int64(len(s.honest) + len(s.Controllers)); e.Calls < targets {
		s.t.Errorf("the stranger's calls were put through %d times, want at least %d", e.Calls, targets)
	}
	if e.Heard != 0 || e.Callers != 0 {
		s.t.Errorf("the stranger heard %d bytes and was called %d times, want neither", e.Heard, e.Callers)
	}
	passed, err := s.stranger.Host.Link.Traffic()
	s.must(err)
	s.t.Logf("the stranger called %d times, heard %d bytes, and received %d on the wire", e.Calls, e.Heard, passed.In)
	if bound := s.Image.Root.Size / 16; passed.In > bound {
		s.t.Errorf("%d bytes went to the stranger, want at most %d", passed.In, bound)
	}
}

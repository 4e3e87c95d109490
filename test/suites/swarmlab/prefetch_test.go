//go:build system

package swarmlab

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// Running nodes share one copy of the next image, and seed it to a node that boots it.
func TestPrefetch(t *testing.T) {
	t.Parallel()
	h := newFixture(t, "swl-next", Layout{Heads: 1, Nodes: 6, Racks: 1, Link: testLink})
	m := h.form("c", h.Heads, h.every()...)
	at := m.Controllers[0]
	peers := h.start(m, h.every()...)
	h.begin(peers...)
	h.proved(peers...)
	for _, n := range h.Nodes {
		_, err := at.WaitBoot(h.ctx, n.ID, func(b fleet.Boot) bool { return b.Prefetch.Store != "" })
		h.must(err)
	}
	h.must(m.Import(h.ctx, testImage, seed+1))
	h.must(h.Limit())
	imageIsPrefetched(h, m)

	before := m.SentBy(h.ctx, at)
	h.must(peers[5].Hurt(Kill))
	late := h.start(m, 5)
	h.begin(late...)
	h.proved(late...)
	if sent := m.SentBy(h.ctx, at) - before; sent > 0 {
		t.Errorf("the origin sent %s to a node that boots what others have prefetched, want none", share(sent))
	}

	_, err := at.Run(h.ctx, "image", "prefetch", ImageName, "--cancel")
	h.must(err)
	_, err = at.WaitBoot(h.ctx, h.Nodes[0].ID, func(b fleet.Boot) bool { return b.Prefetch.Image.IsZero() })
	h.must(err)

	tar := filepath.Join(t.TempDir(), "debian.tar")
	h.must(WriteRootfs(tar, 1<<20, seed))
	for range 2 { // the page prefetches debian:2
		_, err = at.Run(h.ctx, "image", "import", tar, "debian")
		h.must(err)
	}
	_, err = at.RunPage("how-to/disks.md#Bring the next image before the reboot", t.Logf)
	h.must(err)
}

// imageIsPrefetched lets five of six running nodes hold the current version in RAM, and requires that these get it.
func imageIsPrefetched(h *fixture, m *Samara) {
	t, at := h.t, m.Controllers[0]
	_, err := at.Run(h.ctx, "node", "set", "n[001-005]", "--prefetch-ram")
	h.must(err)
	var groups []rollout.PrefetchGroup
	h.must(at.Ask(h.ctx, &groups, "image", "prefetch", ImageName, "--wait"))
	size := m.Image.Root.Size
	if len(groups) != 2 || groups[0].Have != 5*size || !strings.Contains(groups[1].Reason, "prefetch_ram") {
		t.Fatalf("got %+v, want five nodes with the image, and one that may not hold it", groups)
	}
	var node fleet.Node
	h.must(at.Ask(h.ctx, &node, "node", "show", h.Nodes[0].ID))
	settings.Observe(t, node, "prefetch_ram", fmt.Sprint(slices.Contains(groups[0].Nodes, node.Name)))
	b, err := at.WaitBoot(h.ctx, node.Name, func(b fleet.Boot) bool { return b.Prefetch.Swarm.Complete })
	h.must(err)
	if b.Image.Version != 1 || !b.Swarm.Complete {
		t.Errorf("%s runs %s with %+v, want it to go on seeding version 1", node.Name, b.Image, b.Swarm)
	}
	sent := m.SentBy(h.ctx, at)
	t.Logf("the origin sent %s to 5 nodes", share(sent))
	if sent > size*3/2 {
		t.Errorf("the origin sent %s, want at most 1.5", share(sent))
	}
}

//go:build system && long

package upgrade

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// buildPeer builds the first release's swarm benchmark, which runs its bootagent.RunPeer when it is started as a peer.
const buildPeer = "go build -trimpath -tags=hashicorpmetrics,noboltdb,nosqlite -o bin/samara ./test/swarmlab/bench"

// Parts of the detail of the phase "verified".
const (
	byWholeHash = "SHA-256 "
	oldRelease  = "no piece sums: the controllers run a release without them"
	byPieceSums = "each piece by its "
)

const swarmImageSize = 32 << 20

// TestMain runs a peer with the agent of this version, if the program is started as one.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || os.Args[1] != peer.Word {
		os.Exit(m.Run())
	}
	if err := peer.Main(context.Background(), os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// TestOldAndNewAgentsShareOneSwarm downloads an image that the first release has imported, before and after an
// upgrade.
func TestOldAndNewAgentsShareOneSwarm(t *testing.T) {
	current, ctx := lab.Binary(t), t.Context()
	s := newSwarm(t, 10)
	size := s.cluster.Image.Root.Size

	t.Log("a new agent downloads from a controller of the release")
	first := s.start(t, s.newAgents)
	s.download(t, first)
	s.wantVerified(t, oldRelease, first)
	kill(t, first)

	t.Log("the upgraded controller builds the piece sums by itself")
	s.controller.Binary = current
	must(t, s.controller.Restart(ctx))
	s.waitForSums(t)

	t.Log("old and new agents download at once")
	var olds, news []agent
	for range 3 {
		olds, news = append(olds, s.start(t, s.oldAgents)), append(news, s.start(t, s.newAgents))
	}
	all := slices.Concat(olds, news)
	s.download(t, all...)
	s.wantVerified(t, byWholeHash, olds...)
	s.wantVerified(t, byPieceSums, news...)
	sent, err := s.controller.OriginBytes(ctx)
	must(t, err)
	for _, a := range all {
		sent += a.Latest().FromControl
	}
	t.Logf("the controller sent %.2f images", float64(sent)/float64(size))
	if most := size * 3 / 2; sent < size || sent > most { // a swarm for each version would need two images
		t.Errorf("the controller sent %d bytes to %d nodes, want %d to %d", sent, len(all), size, most)
	}

	t.Log("an old agent downloads from a new one alone")
	must(t, s.controller.Host.Cut(fleet.DefaultPorts.Swarm))
	kill(t, slices.Concat(olds, news[1:])...)
	lateOld := s.start(t, s.oldAgents)
	s.downloadFrom(t, news[0], lateOld)
	s.wantVerified(t, byWholeHash, lateOld)

	t.Log("a new agent downloads from an old one alone")
	kill(t, news[0])
	lateNew := s.start(t, s.newAgents)
	s.downloadFrom(t, lateOld, lateNew)
	s.wantVerified(t, byPieceSums, lateNew)
}

// A swarm is a site with one controller, and with agents of the release and of this version.
type swarm struct {
	site                 *swarmlab.Site
	cluster              *swarmlab.Samara
	controller           *lab.Controller
	oldAgents, newAgents *swarmlab.PeerGroup
	used                 int // nodes of the site; each is used once
}

// An agent is a peer and the group that has started it.
type agent struct {
	*swarmlab.Peer
	group *swarmlab.PeerGroup
}

// newSwarm starts a controller of the release, which imports the image and adds the nodes.
func newSwarm(t *testing.T, nodes int) *swarm {
	t.Helper()
	must(t, lab.Need())
	released := releases[0].binary(t)
	oldPeer := buildAs(t, "peer", releases[0].commit, buildPeer)
	newPeer, err := os.Executable()
	must(t, err)
	// The links are limited so that the downloads overlap.
	site, err := swarmlab.OpenSite("mixed", swarmlab.Layout{Heads: 1, Nodes: nodes, Racks: 1, Link: swarmImageSize / 6})
	must(t, err)
	t.Cleanup(func() { must(t, site.Close()) })
	must(t, site.Limit())
	s := &swarm{
		site:      site,
		oldAgents: swarmlab.NewPeerGroup(site, oldPeer),
		newAgents: swarmlab.NewPeerGroup(site, newPeer),
	}
	t.Cleanup(s.oldAgents.Close)
	t.Cleanup(s.newAgents.Close)
	s.cluster, err = swarmlab.FormSamara(t.Context(), site, released, "mixed", site.Heads...)
	must(t, err)
	s.controller = s.cluster.Controllers[0]
	must(t, s.cluster.Import(t.Context(), swarmImageSize, 1))
	every := make([]int, nodes)
	for i := range every {
		every[i] = i
	}
	must(t, s.cluster.AddNodes(t.Context(), every...))
	return s
}

// nextNode returns the index of a node that has not enrolled yet.
func (s *swarm) nextNode() int {
	s.used++
	return s.used - 1
}

// waitForSums waits until the controller serves the piece sums of the image to a node.
func (s *swarm) waitForSums(t *testing.T) {
	t.Helper()
	enrollment, err := s.cluster.Enroll(t.Context(), s.nextNode())
	must(t, err)
	node := client.New(enrollment.Config)
	defer node.Close()
	eventually(t, func(ctx context.Context) error {
		_, err := node.PieceSums(ctx, s.cluster.Image.Root.Digest, piecesum.Fastest())
		return err
	})
}

// start starts an agent on the next node. It enrolls only when download is called.
func (s *swarm) start(t *testing.T, group *swarmlab.PeerGroup) agent {
	t.Helper()
	node := s.nextNode()
	config, err := s.cluster.Config(t.Context(), node)
	must(t, err)
	p, err := group.Start(s.site.Nodes[node], config)
	must(t, err)
	must(t, group.WaitReady(t.Context()))
	return agent{p, group}
}

// download starts the downloads at once, and waits until each file has the SHA-256 that the release has imported.
func (s *swarm) download(t *testing.T, agents ...agent) {
	t.Helper()
	for _, a := range agents {
		must(t, a.Begin())
	}
	for _, a := range agents {
		must(t, a.group.WaitProved(t.Context(), []*swarmlab.Peer{a.Peer}))
	}
}

// downloadFrom requires that an agent gets the whole image from source, which is the only other one that runs.
func (s *swarm) downloadFrom(t *testing.T, source, a agent) {
	t.Helper()
	_, err := s.controller.WaitBoot(t.Context(), source.Host.ID, func(b fleet.Boot) bool { return b.Swarm.Complete })
	must(t, err)
	s.download(t, a)
	got, size := a.Latest(), s.cluster.Image.Root.Size
	if got.FromPeers < size || got.FromOrigin > 0 || got.FromControl > 0 {
		t.Errorf("%s got %d bytes from %s, %d from the origin and %d over HTTPS, want all %d from the node",
			a.Name, got.FromPeers, source.Name, got.FromOrigin, got.FromControl, size)
	}
}

// wantVerified checks in the timelines of the agents how they have verified the image.
func (s *swarm) wantVerified(t *testing.T, want string, agents ...agent) {
	t.Helper()
	verified := func(e fleet.PhaseEvent) bool { return e.Phase == fleet.PhaseVerified }
	for _, a := range agents {
		boot, err := s.controller.WaitBoot(t.Context(), a.Host.ID, func(b fleet.Boot) bool {
			return slices.ContainsFunc(b.Phases, verified)
		})
		must(t, err)
		got, bytes := boot.Phases[slices.IndexFunc(boot.Phases, verified)].Detail, a.Latest()
		t.Logf("%s: %d bytes from the origin, %d from nodes; verified: %s",
			a.Name, bytes.FromOrigin, bytes.FromPeers, got)
		if !strings.Contains(got, want) {
			t.Errorf("%s has verified the image with the detail %q, want %q in it", a.Name, got, want)
		}
		if banned := boot.Swarm.BannedPeers; len(banned) > 0 {
			t.Errorf("%s has banned %v, want no bans", a.Name, banned)
		}
	}
}

func kill(t *testing.T, agents ...agent) {
	t.Helper()
	for _, a := range agents {
		must(t, a.Hurt(swarmlab.Kill))
	}
}

package agents

import (
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// A Swarm has the handlers of reports that say from whom a node fetches images.
type Swarm struct {
	Blobs     *blob.Store
	Tracker   *tracker.Tracker
	Allowlist *tracker.Allowlist
	Reach     *netboot.AddressTable
	Origins   func(root fleet.Digest) []fleet.Controller // returns the live controllers that seed it
	Now       func() time.Time
}

// LimitBans shortens the list of banned peers in a report.
func LimitBans(x *agentreport.Exchange) {
	banned := x.Report.Swarm.BannedPeers
	x.Report.Swarm.BannedPeers = banned[:min(len(banned), fleet.MaxBannedPeers)]
}

// AnswerPeers passes a report to the tracker, and answers with peers, the time of the next report and how to seed.
func (s *Swarm) AnswerPeers(x *agentreport.Exchange) {
	cluster, _ := x.State.Cluster()
	at := netip.AddrPortFrom(x.Interface.IP, cluster.SwarmPort())
	s.Tracker.Report(x.Node.Name, x.State.RackOf(x.Node), at, x.Report, x.Now)
	choice, interval := s.Tracker.Respond(x.Node.Name, x.Report, x.Now)
	x.Answer.Peers, x.Answer.Interval, x.NeedsOrigin = choice.Peers, interval, choice.Origin
	x.Answer.Seeding, x.Answer.SeedAfterBoot = x.State.SeedingOf(x.Node), x.State.SeedAfterBootOf(x.Node)
}

// AnswerOrigin adds controllers to peers that do not suffice. It runs after AnswerPeers.
func (s *Swarm) AnswerOrigin(x *agentreport.Exchange) {
	if x.NeedsOrigin {
		x.Answer.Origin = s.originsFor(x.State, x.Interface, x.Report.Swarm.Blob)
	}
}

// AnswerPrefetch answers with the image that a node is to prefetch. It runs after AnswerPeers, whose interval it may
// shorten.
func (s *Swarm) AnswerPrefetch(x *agentreport.Exchange) {
	image := x.State.PrefetchOf(x.Node, x.Boot)
	if image.IsZero() {
		return
	}
	_, v, err := x.State.ImageVersion(image)
	if err != nil { // it was deleted by force during a rollout
		return
	}
	order := &fleet.PrefetchOrder{Image: image, Root: v.Root}
	if x.Boot.Prefetch.WantTorrent {
		order.Torrent, _ = s.Blobs.ReadSmall(v.Torrent) // status reports a missing blob, and the node asks again
	}
	choice, interval := s.Tracker.RespondToPrefetch(x.Node.Name, s.Now())
	order.Peers = choice.Peers
	if choice.Origin {
		order.Origin = s.originsFor(x.State, x.Interface, v.Root.Digest)
	}
	x.Answer.Prefetch, x.Answer.Interval = order, min(x.Answer.Interval, interval)
}

// AnswerAllowlist answers with the allowlist, unless the node has the current one.
func (s *Swarm) AnswerAllowlist(x *agentreport.Exchange) {
	if list := s.Allowlist.List(s.Reach.Every()); list.ID != x.Report.Swarm.Allowlist {
		x.Answer.Allowlist = &list
	}
}

// originsFor returns the controllers that seed a root to an interface. Each node has its own constant order, which
// spreads the load.
func (s *Swarm) originsFor(state fleet.State, iface fleet.Interface, root fleet.Digest) (origins []netip.AddrPort) {
	network, _ := state.NetworkOf(iface.IP)
	for _, c := range fleet.RendezvousOrder(iface.MAC, s.Reach.Reachable(s.Origins(root), network)) {
		origins = append(origins, netip.AddrPortFrom(c.Address, c.Ports.Swarm))
	}
	return origins
}

package agents

import (
	"net/netip"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
)

// LimitBans shortens the list of banned peers in a report.
func LimitBans(x *agentreport.Exchange) {
	banned := x.Report.Swarm.BannedPeers
	x.Report.Swarm.BannedPeers = banned[:min(len(banned), fleet.MaxBannedPeers)]
}

// AnswerPeers passes a report to the tracker, and answers with peers, the time of the next report and how to seed.
func (a *Service) AnswerPeers(x *agentreport.Exchange) {
	cluster, _ := x.State.Cluster()
	at := netip.AddrPortFrom(x.Address, cluster.SwarmPort())
	a.Tracker.Report(x.Node.Name, x.State.RackOf(x.Node), at, x.Report, x.Now)
	choice, interval := a.Tracker.Respond(x.Node.Name, x.Report, x.Now)
	x.Answer.Peers, x.Answer.Interval = choice.Peers, interval
	// An upload limit protects the jobs of seeds, and must not hold up a boot. A prefetch has time.
	seeds := a.Tracker.SeedsAmong(choice, x.Report.Swarm.Blob, x.Address, x.Now)
	x.NeedsOrigin = choice.Origin || a.Allowlist.AreThrottled(seeds...)
	x.Answer.Seeding, x.Answer.SeedAfterBoot = x.State.SeedingOf(x.Node), x.State.SeedAfterBootOf(x.Node)
}

// AnswerOrigin adds controllers to peers that do not suffice. It runs after AnswerPeers.
func (a *Service) AnswerOrigin(x *agentreport.Exchange) {
	if x.NeedsOrigin {
		x.Answer.Origin = a.originsFor(x, x.Report.Swarm.Blob)
	}
}

// AnswerPrefetch answers with the image that a node is to prefetch. It runs after AnswerPeers, whose interval it may
// shorten.
func (a *Service) AnswerPrefetch(x *agentreport.Exchange) {
	image := x.State.PrefetchOf(x.Node, x.Boot)
	if image.IsZero() {
		return
	}
	_, v, err := x.State.ImageVersion(image)
	if err != nil { // it was deleted by force during a rollout
		return
	}
	order := &fleet.PrefetchOrder{Image: image, Root: v.Root, MaxRequest: a.MaxRequest()}
	if x.Boot.Prefetch.WantTorrent {
		order.Torrent, _ = a.Blobs.ReadSmall(v.Torrent) // status reports a missing blob, and the node asks again
	}
	choice, interval := a.Tracker.RespondToPrefetch(x.Node.Name, a.Now())
	order.Peers = choice.Peers
	if choice.Origin {
		order.Origin = a.originsFor(x, v.Root.Digest)
	}
	x.Answer.Prefetch, x.Answer.Interval = order, min(x.Answer.Interval, interval)
}

// AnswerAllowlist answers with the allowlist, unless the node has the current one.
func (a *Service) AnswerAllowlist(x *agentreport.Exchange) {
	if list := a.Allowlist.List(x.Address, a.Reach.Every()); list.ID != x.Report.Swarm.Allowlist {
		x.Answer.Allowlist = &list
	}
}

// originsFor returns the controllers that seed a root to the sender of a report. Each node has its own constant order,
// which spreads the load.
func (a *Service) originsFor(x *agentreport.Exchange, root fleet.Digest) (origins []netip.AddrPort) {
	network, _ := x.State.NetworkOf(x.Address)
	for _, c := range fleet.RendezvousOrder(x.Interface.MAC, a.Reach.Reachable(a.Origins(root), network)) {
		origins = append(origins, netip.AddrPortFrom(c.Address, c.Ports.Swarm))
	}
	return origins
}

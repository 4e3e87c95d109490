package virtualswarm

import (
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/controller/agents"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/seeder"
)

// noticeAfter is how long controllers need to notice that another one is dead, and to divide its pieces.
const noticeAfter = 3 * time.Second

// A controller is the part of samara serve that takes part in a swarm.
type controller struct {
	fleet.Controller
	machine *Machine
	cluster *cluster
	server  *seeder.Server
	agents  *agents.Service
	dead    atomic.Bool // as far as the others know
}

// open seeds the image, and prepares the answers to reports.
func (c *controller) open(s Seeder) (err error) {
	state := func() fleet.State { return c.cluster.state }
	allowlist := tracker.NewAllowlist(state, time.Now)
	c.agents = &agents.Service{
		Journal: observe.New(func(mac fleet.MAC) (string, bool) {
			n, ok := state().NodeByMAC(mac)
			return n.Name, ok
		}, time.Now),
		Tracker:   tracker.New(allowlist.DomainOf, allowlist.Controllers),
		Allowlist: allowlist,
		Reach:     netboot.NewAddressTable(c.Controller, state, func(string) fleet.Addresses { return nil }, nil, nil, nil),
		Origins:   func(fleet.Digest) []fleet.Controller { return c.cluster.liveControllers() },
	}
	c.agents.Reports = agentreport.Pipeline{
		Journal: c.agents.Journal,
		After:   []agentreport.Handler{c.agents.AnswerPeers, c.agents.AnswerOrigin},
	}
	c.server, err = s.OpenServer(seeder.ServerConfig{
		Listen: netip.AddrPortFrom(c.Address, c.Ports.Swarm),
		Allow:  allowlist.Allows,
		Rack:   allowlist.RackOf,
		Domain: allowlist.DomainOf,
	}, c.machine)
	if err != nil {
		return err
	}
	if err := c.server.Seed(c.cluster.torrent, &file{}); err != nil {
		return err
	}
	c.share()
	return c.server.SetSums(seeder.InfoHash(c.cluster.torrent), c.cluster.sums)
}

// share gives a live controller its share of the pieces.
func (c *controller) share() {
	live := c.cluster.liveControllers()
	if index := slices.Index(live, c.Controller); index >= 0 {
		c.server.Share(seeder.InfoHash(c.cluster.torrent), index, len(live))
	}
}

// answer records the report of a node, and returns the answer.
func (c *controller) answer(n fleet.Node, r fleet.Report) fleet.ReportResponse {
	return c.agents.Reports.Answer(&agentreport.Exchange{
		State:     c.cluster.state,
		Now:       time.Now(),
		Node:      n,
		Interface: n.Interfaces[0],
		Address:   n.Interfaces[0].IP,
		Report:    r,
	})
}

// fetchObservations copies what another controller observes, until this one stops.
func (c *controller) fetchObservations(from *controller) {
	ctx := c.machine.running
	var hears []string
	for _, other := range c.cluster.controllers {
		hears = append(hears, other.ID)
	}
	for cursor := uint64(0); ctx.Err() == nil; {
		var news observe.Updates
		err := c.machine.Request(ctx, from.machine.Host, func() int {
			news = from.agents.Journal.Since(ctx, cursor, hears)
			return 0
		})
		pause := tracker.MaxExchangePause
		if err == nil {
			cursor, news.From = news.Next, from.ID
			c.agents.Journal.Merge(news)
			var boots []fleet.Boot
			for _, run := range news.Facts.Runs {
				boots = append(boots, run.Boot)
			}
			pause = c.agents.Tracker.MergeBoots(c.cluster.state, boots, time.Now())
		}
		_ = retry.Sleep(ctx, pause)
	}
}

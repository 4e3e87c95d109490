package overlays

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/overlay/driftpoll"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
)

const (
	wakeInterval   = 3 * time.Second  // between datagrams to a node that has not reported
	refreshTimeout = 45 * time.Second // without progress; agents report every 30 s even if no datagram reaches them
	pollTimeout    = 5 * time.Second  // for another controller to send the results of an inspection
)

// An inspector has running nodes compare and refresh their files, whichever controllers they report to.
type inspector struct {
	Config
	latest func() map[string]fleet.Boot
	wanted func(node string, image fleet.ImageRef) nodefiles.Wanted // see nodefiles.Cache.Wanted
	broker driftpoll.Broker
}

// Routes implements api.Handler.
func (i *inspector) Routes() []api.Route {
	return []api.Route{
		api.RefreshNodes.Bind(i.recordRefresh),
		api.DiffNodes.Bind(i.diff),
		api.PeerInspect.Bind(func(
			_ context.Context, _ *api.Request, p driftpoll.Poll,
		) (map[string]drift.Result, error) {
			return i.broker.Poll(p), nil
		}),
		api.AgentInspection.Bind(func(_ context.Context, from *api.Request, r drift.Result) (api.None, error) {
			return api.None{}, i.broker.Deliver(from.Name, r)
		}),
	}
}

// An inspectedNode is a node that an inspection waits for.
type inspectedNode struct {
	name   string
	boot   fleet.Boot    // as it was last reported
	result *drift.Result // without its differences; nil until it arrives
	clean  bool          // the result has no drift
	seen   time.Time     // the last report before the inspection
	woken  time.Time
}

// answered reports whether the node has reported since it did what it could.
func (n *inspectedNode) answered() bool {
	if !n.boot.Files.Compared {
		return !n.boot.LastSeen.Equal(n.seen)
	}
	return n.result != nil && n.boot.Files.Inspections >= n.result.Serial
}

// An inspection is one request for many nodes.
type inspection struct {
	fleet.Inspection
	step    string // for progress
	off     string // the reason for a node that does not run
	timeout string // the reason for one that does not answer

	// judge reports whether the wait for a node is over, and why it has failed.
	judge func(*inspectedNode) (over bool, failure string)

	found    driftpoll.Fold
	failures []api.RefreshFailure
}

// recordRefresh is refresh, with a record of it in the event log.
func (i *inspector) recordRefresh(
	ctx context.Context, r api.RefreshRequest, progress func(api.Progress),
) (done api.Refreshed, err error) {
	e := api.EventOf(ctx, events.KindRefresh)
	e.Text, e.Nodes = "refresh", events.ExistingNodes(i.State(), r.Nodes)
	i.Events.Act(ctx, e, func() (map[string]string, error) {
		done, err = i.refresh(ctx, r, progress)
		failures := map[string]string{}
		for _, f := range done.Failures {
			failures[f.Node] = f.Reason
		}
		return failures, err
	})
	return done, err
}

// refresh has running nodes fetch new files of runtime overlays and repair their files, and waits until they have.
func (i *inspector) refresh(
	ctx context.Context, r api.RefreshRequest, progress func(api.Progress),
) (api.Refreshed, error) {
	var done api.Refreshed
	state, began := i.State(), time.Now()
	job := &inspection{
		Inspection: fleet.Inspection{Repair: true},
		step:       "refresh",
		off:        "it does not run, and gets the files when it boots",
		timeout:    "it has not reported the new files",
	}
	job.judge = func(n *inspectedNode) (bool, string) {
		wanted, has := i.wanted(n.name, n.boot.Image), n.boot.Files
		// Files that were rendered after the request are new enough, however many writes follow.
		known := !wanted.AsOf.Before(began)
		newest := wanted.Runtime != "" && wanted.Runtime == has.Runtime.ID ||
			wanted.Held == 0 && has.Runtime.Revision > state.LastChange()
		switch {
		case !known || !n.answered():
			return false, ""
		case wanted.Failure != "" || has.Failure != "":
			return true, cmp.Or(wanted.Failure, has.Failure)
		case !newest:
			return false, ""
		case n.result != nil && n.result.Failure != "":
			return true, n.result.Failure
		case n.result == nil:
			done.Unchecked = append(done.Unchecked, n.name)
		}
		if wanted.System != has.System.ID {
			done.Reboot = append(done.Reboot, n.name)
		}
		return true, ""
	}
	err := i.run(ctx, job, r.Nodes, progress)
	done.Failures, done.Repaired = job.failures, job.found.All()
	return done, err
}

// diff has running nodes compare their disks with their overlays.
func (i *inspector) diff(ctx context.Context, r api.DiffRequest, progress func(api.Progress)) (api.NodeDiffs, error) {
	var done api.NodeDiffs
	job := &inspection{
		Inspection: fleet.Inspection{All: r.All},
		step:       "compare",
		off:        "it does not run",
		timeout:    "it has not answered",
	}
	job.judge = func(n *inspectedNode) (bool, string) {
		switch {
		case !n.answered():
			return false, ""
		case n.result == nil:
			return true, "its agent, or the controller that it reports to, is too old to compare files; " +
				"a node gets the new agent when it boots"
		case n.clean && n.result.Failure == "":
			done.Clean = append(done.Clean, n.name)
		}
		if n.result.Incomplete {
			done.Incomplete = append(done.Incomplete, n.name)
		}
		return true, n.result.Failure
	}
	err := i.run(ctx, job, r.Nodes, progress)
	done.Unchecked, done.Differences = job.failures, job.found.All()
	return done, err
}

// run carries out an inspection. It makes nodes report at once, and the response to their report asks for it.
func (i *inspector) run(ctx context.Context, job *inspection, nodes []string, progress func(api.Progress)) error {
	conn, err := agentreport.OpenSocket(i.Source)
	if err != nil {
		return fmt.Errorf("wake up nodes: %w", err)
	}
	defer conn.Close()
	job.ID = rand.Text()
	waiting := map[string]*inspectedNode{}
	before, resolve := i.latest(), i.State().Resolver()
	for _, node := range nodes {
		n, _ := resolve(node)
		switch boot := before[node]; {
		case boot.Reached(fleet.PhaseSwitched) && !boot.IsSilent(time.Now()) && !boot.Local:
			waiting[node] = &inspectedNode{name: node, seen: boot.LastSeen}
		case n.BootsLocally():
			job.failures = append(job.failures, api.RefreshFailure{Node: node, Reason: "it " + fleet.ErrLocalBoot.Error()})
		default:
			job.failures = append(job.failures, api.RefreshFailure{Node: node, Reason: job.off})
		}
	}
	total := len(waiting)
	tick := time.NewTicker(time.Second / 4)
	defer tick.Stop()
	for moved := time.Now(); len(waiting) > 0; {
		if i.collect(ctx, job, waiting) {
			moved = time.Now()
		}
		left, latest := len(waiting), i.latest()
		for _, node := range slices.Sorted(maps.Keys(waiting)) {
			n := waiting[node]
			n.boot = latest[node]
			over, failure := job.judge(n)
			if !over && time.Since(moved) > refreshTimeout {
				over, failure = true, fmt.Sprintf("%s within %s", job.timeout, refreshTimeout)
			}
			if failure != "" {
				job.failures = append(job.failures, api.RefreshFailure{Node: node, Reason: failure})
			}
			if over {
				delete(waiting, node)
			} else if time.Since(n.woken) >= wakeInterval {
				n.woken = time.Now()
				agentreport.Wake(conn, i.State(), n.boot, fleet.WakeUpReport)
			}
		}
		if len(waiting) < left {
			moved = time.Now()
		}
		progress(api.Progress{Step: job.step, Note: fmt.Sprintf("%d of %d nodes", total-len(waiting), total)})
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// collect polls all controllers for the results that are missing, and reports whether any has arrived.
func (i *inspector) collect(ctx context.Context, job *inspection, waiting map[string]*inspectedNode) (arrived bool) {
	poll := driftpoll.Poll{Inspection: job.Inspection}
	for _, n := range waiting {
		if n.result == nil {
			poll.Nodes = append(poll.Nodes, n.name)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	others := i.Live()[1:]
	answers := make([]map[string]drift.Result, len(others))
	var polls sync.WaitGroup
	for k, p := range others {
		address := netip.AddrPortFrom(p.Address, p.Ports.Control).String()
		// The next round asks again. The nodes of a controller that never answers time out.
		polls.Go(func() { answers[k], _ = i.Client.Inspect(ctx, address, poll) })
	}
	polls.Wait()
	for _, results := range append(answers, i.broker.Poll(poll)) {
		for node, r := range results {
			n := waiting[node]
			if n == nil || n.result != nil {
				continue
			}
			n.clean = !slices.ContainsFunc(r.Differences, func(d drift.Difference) bool { return d.Kind == drift.Drifted })
			r.Incomplete = !job.found.Add(node, r.Differences) || r.Incomplete
			r.Differences = nil
			n.result, arrived = &r, true
		}
	}
	return arrived
}

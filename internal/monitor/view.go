package monitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/repair"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/node/quarantine"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// A Journal has what controllers observed of machines that boot. Its methods are called from any goroutine; what they return is
// the caller's.
type Journal interface {
	// UnknownMachines returns the machines that asked to boot and that are no node, newest first.
	UnknownMachines() []fleet.UnknownMachine
	// Boots returns the boots of a node that are remembered, newest first.
	Boots(node string) []fleet.Boot
	// Latest returns the present boot of every node that was seen, by the node's name.
	Latest() map[string]fleet.Boot
	// Present and WarningsOf return what Latest and Warnings have of one node.
	Present(node string) fleet.Boot
	WarningsOf(node string) []fleet.Warning
	// Broken returns the boots of the nodes that have a fault that breaks jobs.
	Broken() map[string]fleet.Boot
	// Runs reports whether the machine of a node may be running or booting.
	Runs(node string) bool
	// PrecedenceOf tells whether a user has switched a node off since the start of an operation.
	PrecedenceOf(node string, started time.Time) observe.Precedence
	// Crashes returns when nodes have lately booted after a crash.
	Crashes() map[string]time.Time
	// LastImage returns the image version that a node has last reported, also in an earlier boot.
	LastImage(node string) fleet.ImageRef
	// Warnings returns what is wrong with nodes' boots, by the node's name.
	Warnings() map[string][]fleet.Warning
	// Inventory returns the last known disks of a node, and when it last found them so.
	Inventory(node string) (found fleet.DiskInventory, seen time.Time, ok bool)
}

// Sources are what a View reads. All but the first three may be nil, and then know nothing.
type Sources struct {
	State   func() fleet.State
	Now     func() time.Time
	Journal Journal

	Inventory *inventory.Store
	Files     precheck.FileChecker
	Chains    *secureboot.Cache
	Secrets   *secretscan.Cache
	Notifier  *notify.Notifier

	// ImageContents returns the programs and modules of an image version.
	ImageContents func(context.Context, fleet.ImageVersion) (diskcheck.Contents, error)
	// Controllers returns what the checks of problems need to know about this controller, and about all of them.
	Controllers func() (problem.Self, []problem.Controller)
	// Addresses returns where nodes reach each controller, by its id.
	Addresses func() map[string]fleet.Addresses
	// BannedPeers returns the peers that nodes banned, of all images, by node and address.
	BannedPeers func() []problem.BannedPeer
	// SchedulerWaits returns scheduler.View.Waits of the leader.
	SchedulerWaits func() []scheduler.Wait
	// Jobs returns scheduler.View.Report of the leader.
	Jobs func() scheduler.JobReport
	// Schedulers returns scheduler.View.Statuses of the leader.
	Schedulers func() scheduler.Statuses
	// Epoch returns the present epoch of the controllers: see fleet.Rollout.
	Epoch func() string
}

// A View joins a state with all that this controller has observed. The API, the metrics, the notifier and the leader
// read the same View, so they agree on how a node is. Its methods are safe for concurrent use, except for Run and Step.
//
// It caches by revision, so its methods take only states that the replica has had. AsBooted is the exception.
type View struct {
	Journal
	Quarantines quarantine.Chooser // Step keeps it up to date

	from Sources

	roster   memo.Last[fleet.Revision, nodestate.Roster]
	jobs     memo.Last[int64, scheduler.NodeJobs] // by JobReport.Round
	pending  pending.Cache
	stored   memo.Last[fleet.Revision, problem.Stored] // by State.LastChange
	problems problem.Monitor

	lastChange fleet.Revision // the State.LastChange that Step saw last
	changedAt  time.Time      // when Step first saw it
}

// NewView returns the View of some sources.
func NewView(from Sources) *View {
	return &View{Journal: from.Journal, from: from, changedAt: from.Now()}
}

// read returns the value of a source, or the zero value if the source is nil.
func read[T any](source func() T) (value T) {
	if source != nil {
		value = source()
	}
	return value
}

// Nodes returns how all nodes of a state are now.
func (v *View) Nodes(state fleet.State) nodestate.Observations {
	roster := v.roster.Get(state.Revision(), func() nodestate.Roster {
		return nodestate.NewRoster(state, state.ResolveAll())
	})
	return v.observe(state, roster)
}

// Node is like Nodes for one resolved node. It looks at other nodes only if an unknown machine may be this one.
func (v *View) Node(state fleet.State, n fleet.Node) nodestate.Observations {
	one, latest := nodestate.NewRoster(state, slices.Values([]fleet.Node{n})), v.LatestOf(n.Name)
	if latest[n.Name].Node == "" && len(v.UnknownMachines()) > 0 {
		return v.observe(state, one)
	}
	from := v.source(latest, map[string][]fleet.Warning{n.Name: v.WarningsOf(n.Name)})
	if n.SwitchPort != "" {
		from.Unknown = slices.DeleteFunc(v.describeUnknown(state), func(m fleet.UnknownMachine) bool {
			return m.Node != n.Name
		})
	}
	return nodestate.New(one, from)
}

// observe joins some nodes with what was observed of all machines.
func (v *View) observe(state fleet.State, nodes nodestate.Roster) nodestate.Observations {
	from := v.source(v.Latest(), v.Warnings())
	from.Unknown = v.describeUnknown(state)
	return nodestate.New(nodes, from)
}

func (v *View) source(latest map[string]fleet.Boot, warnings map[string][]fleet.Warning) nodestate.Source {
	return nodestate.Source{
		Now:       v.from.Now(),
		Latest:    latest,
		Warnings:  warnings,
		Ran:       v.LastImage,
		Addresses: read(v.from.Addresses),
		Pending:   &v.pending,
		Inventory: v.from.Inventory,
		Jobs:      v.nodeJobs(),
	}
}

// nodeJobs returns the jobs of the nodes that operations are draining.
func (v *View) nodeJobs() scheduler.NodeJobs {
	report := read(v.from.Jobs)
	return v.jobs.Get(report.Round, func() scheduler.NodeJobs { return scheduler.ByNode(report.Groups) })
}

// LatestOf is like Latest, but looks only at some nodes.
func (v *View) LatestOf(nodes ...string) map[string]fleet.Boot {
	latest := make(map[string]fleet.Boot, len(nodes))
	for _, node := range nodes {
		latest[node] = v.Present(node)
	}
	return latest
}

// Running returns what each node runs now.
func (v *View) Running() func(node string) fleet.ImageRef {
	latest, now := v.Latest(), v.from.Now()
	return func(node string) fleet.ImageRef { return nodestate.Running(latest[node], now) }
}

// Observer returns what selections ask about the nodes of a state. It looks at observations once it is called.
func (v *View) Observer(state fleet.State) selection.Observer {
	now := sync.OnceValue(func() nodestate.Observations { return v.Nodes(state) })
	return func(field, value string) (func(string) bool, error) { return now().Observed(field, value) }
}

// AsBooted returns those of some nodes whose pending reboot a change ends.
func (v *View) AsBooted(before, after fleet.State, names []string) (ended []string) {
	for _, name := range names {
		b := v.Present(name)
		if !nodestate.Running(b, v.from.Now()).IsZero() && v.pending.Restores(before, after, name, b) {
			ended = append(ended, name)
		}
	}
	return ended
}

// Operations returns the cluster by which operations are planned, carried out and shown.
func (v *View) Operations(state fleet.State) rollout.Cluster {
	c := v.OperationsWith(state, v.Latest())
	if rollout.NeedsAssessment(state) {
		c.Assessment = v.Assess(state)
	}
	return c
}

// OperationsWith is like Operations, but does no work for all nodes. The cluster has only the given boots, and no
// Assessment.
func (v *View) OperationsWith(state fleet.State, latest map[string]fleet.Boot) rollout.Cluster {
	return rollout.Cluster{
		State:          state,
		Latest:         latest,
		Ran:            v.LastImage,
		Now:            v.from.Now(),
		Machines:       v.from.Inventory.Machine,
		BMCFault:       v.from.Inventory.BMCFault,
		MayRun:         v.mayRun,
		Precedence:     v.PrecedenceOf,
		Epoch:          v.Epoch(),
		SchedulerWaits: read(v.from.SchedulerWaits),
		Jobs:           v.nodeJobs(),
		Schedulers:     read(v.from.Schedulers),
	}
}

// Epoch returns the present epoch of the controllers: see fleet.Rollout.
func (v *View) Epoch() string { return read(v.from.Epoch) }

// mayRun implements rollout.Cluster.MayRun. Only refused reports give a warning about the phase of the power. The
// events cover the time until the first of those.
func (v *View) mayRun(node string) bool {
	return v.problems.RanLast(node) || slices.ContainsFunc(v.from.Journal.WarningsOf(node), func(w fleet.Warning) bool {
		return w.Phase == fleet.PhasePower
	})
}

// Assess returns which nodes are broken, and whether repairs must stop.
func (v *View) Assess(state fleet.State) rollout.Assessment {
	return repair.Assess(state, v.Nodes(state).Sum(state.Nodes()))
}

// Maintenances returns the nodes in maintenance. A drained node that has work again is shown as draining.
func (v *View) Maintenances(state fleet.State) []fleet.Maintenance {
	all := slices.AppendSeq([]fleet.Maintenance{}, state.Maintenances())
	jobs, now := v.nodeJobs(), v.from.Now()
	for i, m := range all {
		if nodestate.MaintenanceService(m, v.Present(m.Node), jobs[m.Node], now) == nodestate.ServiceDraining {
			all[i].Stage = fleet.StageDrain
		}
	}
	return all
}

// Disks returns what is known of the disks of nodes.
func (v *View) Disks() diskcheck.Source {
	return diskcheck.Source{Inventory: v.Inventory, Ran: v.LastImage, Boots: v.Boots, Contents: v.from.ImageContents}
}

// Checker returns the checks of a change with the facts that they need. The caller adds who makes the change, and how.
func (v *View) Checker() precheck.Checker {
	return precheck.Checker{
		Disks:     v.Disks(),
		Files:     v.from.Files,
		Chains:    v.from.Chains,
		Present:   v.Present,
		Boots:     v.Boots,
		Running:   v.Running,
		RanLast:   v.problems.RanLast,
		Addresses: func() map[string]fleet.Addresses { return read(v.from.Addresses) },

		Unreachable: v.unreachableControllers,
	}
}

func (v *View) unreachableControllers() (ids []string) {
	if v.from.Controllers == nil {
		return nil
	}
	_, all := v.from.Controllers()
	for _, c := range all {
		if !c.Alive {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

package api

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

const (
	snapshotInterval = time.Second
	phasesInterval   = 5 * time.Second       // their percentiles move slowly
	snapshotWait     = 50 * time.Millisecond // for a survey; a later snapshot has its result

	maxProblemNodes = 8    // that an OverviewProblem names
	maxSelect       = 4000 // bytes of its selection, which must fit into a URL
	maxDownloads    = 4
)

// A snapshot is the cluster at one time. Nothing in it is modified once it is made.
type snapshot struct {
	picture // for viewers, without a selection

	secretProblems       []OverviewProblem // for operators
	cluster              selection.Cluster
	limited              bool // cluster has only the nodes of a limit
	state                fleet.State
	found                problem.Result
	rollouts, operations []RolloutView // the unfinished ones
	staleAt              time.Time     // by the real clock, as phasesAt
	phasesAt             time.Time
}

// snapshot returns the latest snapshot, and makes a new one if that is stale.
func (h *OverviewHandler) snapshot(ctx context.Context) snapshot {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !time.Now().Before(h.latest.staleAt) {
		h.latest = h.nextSnapshot(ctx, h.latest)
	}
	return h.latest
}

// nextSnapshot returns the successor of a snapshot, with whose parts it saves work.
func (h *OverviewHandler) nextSnapshot(ctx context.Context, next snapshot) snapshot {
	state := h.Store.State()
	if next.Summary == nil || next.Summary.Revision != state.Revision() {
		next.cluster.Nodes = slices.AppendSeq(make([]fleet.Node, 0, state.CountNodes()), state.ResolveAll())
		next.cluster.Profiles, next.Racks = slices.Collect(state.Profiles()), nodestate.Racks(next.cluster.Nodes)
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotWait)
	defer cancel()
	found := h.View.Problems(ctx, state)
	reported := found.Operations
	next.Time, next.cluster.Observed = found.Facts.Now.UTC(), found.Nodes.Observed
	next.grid = nodestate.NewGrid(state, next.cluster.Nodes, found.Nodes, reported.Latest)
	next.state, next.found = state, found.Result
	next.Problems = briefProblems(found.Problems(problem.Query{}))
	next.secretProblems = briefProblems(found.Problems(problem.Query{Secrets: true}))

	next.Controllers = h.Controllers()
	cluster, _ := state.Cluster()
	_, ha := availability(next.Controllers)
	next.Summary = &OverviewSummary{
		Cluster:  cluster.Name,
		ID:       found.Facts.Self.ID,
		Leader:   found.Facts.Self.Leader,
		HA:       ha,
		Revision: state.Revision(),
		Silenced: len(found.Problems(problem.Query{Silenced: true})),
	}
	next.rollouts, next.operations = reported.UnfinishedViews(), reported.OtherViews()
	next.Rollouts, next.Operations = descriptions(next.rollouts), descriptions(next.operations)
	next.Downloads = h.downloads(reported)
	if time.Since(next.phasesAt) >= phasesInterval {
		next.Phases, next.phasesAt = phaseTimes(state, reported.Latest), time.Now()
	}
	next.staleAt = time.Now().Add(snapshotInterval)
	return next
}

// phaseTimes returns how long the latest boots took. It leaves out deleted nodes, which the journal may still have.
func phaseTimes(state fleet.State, latest map[string]fleet.Boot) []nodestate.PhaseTime {
	return nodestate.PhaseTimes(func(yield func(fleet.Boot) bool) {
		for name, b := range latest {
			if _, exists := state.Node(name); exists && !b.Local && !yield(b) {
				return
			}
		}
	})
}

func briefProblems(all []Problem) []OverviewProblem {
	brief := make([]OverviewProblem, len(all))
	for i, p := range all {
		brief[i] = OverviewProblem{Problem: p, NodeCount: len(p.Nodes)}
		brief[i].Nodes = p.Nodes[:min(len(p.Nodes), maxProblemNodes)]
		if folded := hostlist.Fold(p.Nodes); len(folded) <= maxSelect {
			brief[i].Select = folded
		}
		if len(p.Nodes) > maxProblemNodes {
			for at := range p.Remedies {
				p.Remedies[at].Command, p.Remedies[at].Body = "", nil
			}
		}
	}
	return brief
}

func descriptions(views []RolloutView) []rollout.Description {
	all := []rollout.Description{}
	for _, v := range views {
		all = append(all, rollout.Describe(v))
	}
	return all
}

// activeSwarms returns the swarms of the image versions that most nodes download, for their boots or in advance.
func activeSwarms(swarms Swarms, cluster rollout.Cluster) (all []tracker.SwarmView) {
	fetching := map[fleet.ImageRef]int{}
	for _, b := range cluster.Latest {
		switch {
		case b.IsSilent(cluster.Now):
		case !b.Swarm.Blob.IsZero() && !b.Swarm.Complete:
			fetching[b.Image]++
		case !b.Prefetch.Swarm.Blob.IsZero() && !b.Prefetch.Swarm.Complete:
			fetching[b.Prefetch.Image]++
		}
	}
	refs := slices.SortedFunc(maps.Keys(fetching), func(a, b fleet.ImageRef) int {
		return cmp.Or(fetching[b]-fetching[a], cmp.Compare(a.String(), b.String()))
	})
	for _, ref := range refs[:min(len(refs), maxDownloads)] {
		if v, err := swarms.Swarm(ref); err == nil { // otherwise it was deleted meanwhile
			all = append(all, v)
		}
	}
	return all
}

// downloads returns the active swarms in brief.
func (h *OverviewHandler) downloads(cluster rollout.Cluster) []Download {
	all := []Download{}
	for _, v := range activeSwarms(h.Swarms, cluster) {
		d := Download{Image: v.Image, Nodes: v.Nodes, Rate: v.Rate, ETA: v.ETA}
		for _, c := range v.Controllers {
			d.ControllerRate += c.Rate
		}
		all = append(all, d)
	}
	return all
}

// limitedTo returns the part of s that concerns the nodes of a limit. Only operators get secrets, and they have none.
func (s snapshot) limitedTo(limit access.Limit) snapshot {
	if limit.IsAll() {
		return s
	}
	var nodes []fleet.Node
	own, grid := map[string]bool{}, nodestate.Grid{}
	for _, n := range s.cluster.Nodes {
		if limit.Covers(s.state, n) {
			nodes, own[n.Name], grid[n.Name] = append(nodes, n), true, s.grid[n.Name]
		}
	}
	s.cluster.Nodes, s.Racks, s.grid, s.limited = nodes, nodestate.Racks(nodes), grid, true
	s.Problems = briefProblems(s.found.Problems(problem.Query{Among: own}))
	s.Rollouts, s.Operations = descriptions(viewsAmong(s.rollouts, own)), descriptions(viewsAmong(s.operations, own))
	summary := *s.Summary
	summary.Silenced = len(s.found.Problems(problem.Query{Among: own, Silenced: true}))
	s.Summary = &summary
	return s
}

// pictureFor returns what one client gets to see. An empty text selects all nodes.
func (s snapshot) pictureFor(c caller, text string) picture {
	p := s.picture
	if c.may(operators) {
		p.Problems = s.secretProblems
	}
	p.Problems = slices.Clone(p.Problems)
	for i, one := range p.Problems {
		p.Problems[i].Remedies = c.markAllowed(s.state, one.Remedies)
	}
	if text == "" {
		return p
	}
	names, warnings, err := s.match(text)
	if err != nil {
		p.Selection = &OverviewSelection{Error: err.Error()}
		return p
	}
	p.Selection, p.grid = &OverviewSelection{Nodes: len(names), Warnings: warnings}, p.grid.Only(names)
	return p
}

// match returns the nodes of a selection. A list of names may be that of an old event, and have some that are gone.
func (s snapshot) match(text string) (names, warnings []string, err error) {
	chosen, err := selection.Parse(text)
	if err != nil {
		return nil, nil, err
	}
	listed, _, _ := chosen.Names()
	if len(listed) == 0 && s.limited {
		names, err = chosen.Among(s.cluster)
		return names, chosen.Warnings(s.cluster), err
	}
	if len(listed) == 0 {
		names, err = chosen.Matches(s.cluster)
		return names, chosen.Warnings(s.cluster), err
	}
	var gone []string
	for _, name := range listed {
		if _, exists := s.grid[name]; exists {
			names = append(names, name)
		} else {
			gone = append(gone, name)
		}
	}
	if len(gone) > 0 {
		warnings = []string{fleet.NodeRange(gone) + ": not found; deleted, renamed or mistyped"}
	}
	return names, warnings, nil
}

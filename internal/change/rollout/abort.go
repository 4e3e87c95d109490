package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

const (
	returnPrefix = "return-" // of the name of a rollout that only moves holds back
	nodesPerEdit = 2000      // so that an edit fits a log entry
)

// An Abort is what becomes of the nodes of an aborted rollout.
type Abort struct {
	Target   fleet.Target `json:"target,omitzero"`    // of the rollout, or of the one that it rolls back
	Returned []Return     `json:"returned,omitempty"` // nodes that never ran the target, and have again what they had
	Kept     []string     `json:"kept,omitempty"`     // nodes that have run the target, and keep it
	Untried  []string     `json:"untried,omitempty"`  // nodes that never ran it, and have nothing else to return to

	// Undrained are the nodes of an aborted maintenance that may still have jobs, and are in no maintenance any more.
	Undrained []string `json:"undrained,omitempty"`
}

// A Return is nodes that went back to the same image version or revision.
type Return struct {
	Nodes []string     `json:"nodes"`
	To    fleet.Target `json:"to,omitzero"` // none: they had no image
}

// Abort returns the commands that follow the abort of a rollout, and their result. Nodes that got its target with
// their wave and never ran it return to what they had. The commands never raise the cluster's format.
// Once they are applied, Abort returns no more of them.
func (c Cluster) Abort(r fleet.Rollout) (Abort, []fleet.Command) {
	if _, neverBegan := c.State.Outage(r.Name); r.Purpose == fleet.PurposeMaintenanceStart && !neverBegan {
		return Abort{Undrained: filter(slices.Concat(r.Waves...), func(node string) bool {
			return !r.Progress[node].Stage.Ended() && !c.State.InMaintenance(node)
		})}, nil
	}
	return c.takeBack(r, func(string) bool { return true })
}

// takeBack is Abort for some of the nodes of a rollout.
func (c Cluster) takeBack(r fleet.Rollout, among func(node string) bool) (Abort, []fleet.Command) {
	aborted := r.Name
	if len(r.Undoes) > 0 { // the nodes of a rollback must not return to what it takes from them
		undone, _ := c.State.Rollout(strings.TrimSuffix(r.Name, "-rollback"))
		if !undone.Ended.Equal(r.Started) {
			return Abort{}, nil
		}
		r = undone
	}
	if r.Target == (fleet.Target{}) {
		return Abort{}, nil
	}
	kept, given, waiting := c.byProgress(r, aborted, among)
	done := Abort{Target: r.Target, Kept: kept}
	var commands []fleet.Command
	var next map[string]fleet.Target
	if r.Config != 0 {
		next, commands = c.returnHolds(r, given)
	} else {
		next, commands = c.returnImages(r, given)
	}
	for _, node := range slices.Concat(given, waiting) {
		to, returned := next[node]
		if !returned {
			to = c.next(node, r.Target)
		}
		switch i := slices.IndexFunc(done.Returned, func(other Return) bool { return other.To == to }); {
		case to == r.Target:
			done.Untried = append(done.Untried, node)
		case returned && i < 0:
			done.Returned = append(done.Returned, Return{Nodes: []string{node}, To: to})
		case returned:
			done.Returned[i].Nodes = append(done.Returned[i].Nodes, node)
		}
	}
	return done, commands
}

// byProgress sorts some nodes of a rollout into those that have run its target and still get it, those that got it with
// their wave and never ran it, and those whose wave has not begun. It leaves out the nodes that a later rollout has
// taken, other than the aborted one.
func (c Cluster) byProgress(
	r fleet.Rollout, aborted string, among func(node string) bool,
) (kept, given, waiting []string) {
	taken := c.takenLater(r, aborted)
	r.State = fleet.RolloutRunning // Updated is exact only then
	for i, wave := range r.Waves {
		for _, node := range wave {
			b := c.Latest[node]
			switch ran := c.State.Updated(r, i, b) && b.Reached(fleet.PhaseBooted); {
			case !among(node) || taken[node] || c.next(node, r.Target) != r.Target:
			case ran:
				kept = append(kept, node)
			case i < r.Wave():
				given = append(given, node)
			default:
				waiting = append(waiting, node)
			}
		}
	}
	return kept, given, waiting
}

// takenLater returns the nodes of the rollouts that have changed after r did, but for one of them.
func (c Cluster) takenLater(r fleet.Rollout, but string) map[string]bool {
	taken := map[string]bool{}
	for other := range c.State.Rollouts() {
		if other.Name != but && other.Revision > r.Revision {
			for _, node := range slices.Concat(other.Waves...) {
				taken[node] = true
			}
		}
	}
	return taken
}

// next returns what a node gets in place of a target: the image version that it boots next, or its revision.
func (c Cluster) next(node string, like fleet.Target) fleet.Target {
	n, err := c.State.Resolve(node)
	switch {
	case err != nil:
		return fleet.Target{}
	case like.Config != 0:
		return fleet.Target{Config: cmp.Or(c.State.HeldAt(node), c.State.LastEdit())}
	}
	next, _ := nodestate.NextImages(c.State, slices.Values([]fleet.Node{n}), c.Ran)
	return fleet.Target{Image: next[node]}
}

// returnImages returns the edits that give nodes the setting image that they had before their wave, and what each
// boots then.
func (c Cluster) returnImages(r fleet.Rollout, given []string) (map[string]fleet.Target, []fleet.Command) {
	before, complete := imagesBefore(c.State, r)
	var nodes []fleet.Node
	for _, name := range given {
		image, known := before[name]
		if !known && !complete {
			image = c.Ran.Of(name)
			known = !image.IsZero()
		}
		_, _, err := c.State.ImageVersion(image) // it may be deleted meanwhile
		if n, _ := c.State.Node(name); known && image != n.Image && (image.IsZero() || err == nil) {
			nodes = append(nodes, withEarlierImage(c.State, n, image))
		}
	}
	var edits []fleet.Command
	next := map[string]fleet.Target{}
	for some := range slices.Chunk(nodes, nodesPerEdit) {
		edit := fleet.Put(some...)
		// If the edit is refused, it is refused again when it is proposed.
		c.State, _ = c.State.Apply(fleet.Entry{Command: edit, At: c.Now}, c.State.Revision()+1)
		edits = append(edits, edit)
		for _, n := range some {
			next[n.Name] = c.next(n.Name, r.Target)
		}
	}
	return next, edits
}

// imagesBefore returns the setting image that each node had before a rollout changed it. A node whose image somebody
// else has set since has its present one. complete is whether the history goes back to the start of the rollout.
func imagesBefore(state fleet.State, r fleet.Rollout) (before map[string]fleet.ImageRef, complete bool) {
	before = map[string]fleet.ImageRef{}
	for record := range state.History() {
		if isOperation(record, r, "start") {
			return before, true
		}
		wave := record.Kind == fleet.StepRollout{}.Kind() && slices.ContainsFunc(r.WavesBegun, record.At.Equal)
		for _, change := range record.Changed {
			was, is := change.Before.Node, change.After.Node
			if _, later := before[change.Name]; later || is == nil || was != nil && was.Image == is.Image {
				continue
			}
			if before[change.Name] = is.Image; wave && was != nil {
				before[change.Name] = was.Image
			}
		}
	}
	return before, false
}

// isOperation reports whether a record is of an action on r, and not on an earlier rollout of the same name.
func isOperation(record fleet.Record, r fleet.Rollout, action string) bool {
	o := record.Operation
	return o != nil && o.Kind == r.Noun() && o.Name == r.Name && o.Action == action &&
		!record.At.Before(r.Started)
}

// returnHolds returns the commands that hold nodes where they were before their wave, and that revision for each. Only
// a wave moves a hold to an earlier revision, so the commands start and finish a rollout for each revision.
func (c Cluster) returnHolds(r fleet.Rollout, given []string) (map[string]fleet.Target, []fleet.Command) {
	before := holdsBefore(c.State, r)
	nodes := map[fleet.Revision][]string{}
	for _, node := range given {
		if rev := cmp.Or(before[node], r.Rollback.Config); rev != 0 && rev != r.Config && c.State.HeldAt(node) != 0 {
			nodes[rev] = append(nodes[rev], node)
		}
	}
	var commands []fleet.Command
	next := map[string]fleet.Target{}
	for i, rev := range slices.Sorted(maps.Keys(nodes)) {
		back := fleet.Rollout{
			Name:    fmt.Sprint(returnPrefix, c.State.Revision()+fleet.Revision(i)),
			Target:  fleet.Target{Config: rev},
			Method:  fleet.MethodRefresh, // so that the leader reboots no node in between
			Waves:   [][]string{nodes[rev]},
			Undoes:  []time.Time{c.Now.UTC()},
			Timeout: r.Timeout,
		}
		start := fleet.StartRollout{Rollout: back}
		if _, err := c.State.Apply(fleet.Entry{Command: start, At: c.Now}, c.State.Revision()+1); err != nil {
			continue // the history no longer has the revision: the nodes are listed as untried
		}
		commands = append(commands, start, fleet.StepRollout{Name: back.Name, Begin: 1},
			fleet.StepRollout{Name: back.Name, State: fleet.RolloutDone})
		for _, node := range nodes[rev] {
			next[node] = back.Target
		}
	}
	return next, commands
}

// OnlyReturns reports whether an abort made the rollout, to move holds back.
func (v RolloutView) OnlyReturns() bool {
	return len(v.Undoes) > 0 && v.Method == fleet.MethodRefresh && strings.HasPrefix(v.Name, returnPrefix)
}

// holdsBefore returns the revision at which each node was held when a rollout had started. The state keeps only the
// present holds, so it replays the history. It returns nil if that does not go back to the start.
func holdsBefore(state fleet.State, r fleet.Rollout) map[string]fleet.Revision {
	held := map[string]fleet.Revision{}
	var edit fleet.Revision // the last one so far
	hold := func(nodes []string) {
		for _, node := range nodes {
			held[node] = cmp.Or(held[node], edit)
		}
	}
	unhold := func(nodes []string) {
		for _, node := range nodes {
			delete(held, node)
		}
	}
	for _, record := range slices.Backward(slices.Collect(state.History())) {
		if len(record.Changed) > 0 || edit == 0 {
			edit = record.Revision
		}
		o := cmp.Or(record.Operation, &fleet.Operation{})
		other, exists := state.Rollout(o.Name)
		switch known := exists && isOperation(record, other, o.Action); {
		case o.Action == "hold":
			hold(nodesOf(o, r))
		case o.Action == "unhold":
			unhold(nodesOf(o, r))
		case o.Action == "finish" && !known:
			clear(held) // a rollout that is forgotten may have ended any hold
		case !known || other.Config == 0:
		case o.Action == "start":
			if hold(slices.Concat(other.Waves...)); other.Name == r.Name {
				return held
			}
		case o.Action == "finish" && other.Config >= edit:
			unhold(slices.Concat(other.Waves...))
		case o.Action == "finish" || o.Action == "abort":
			for _, node := range other.Reached() {
				held[node] = other.Config
			}
		}
	}
	return nil
}

// nodesOf returns the nodes of an operation. If its name is shortened, they are taken to be those of r.
func nodesOf(o *fleet.Operation, r fleet.Rollout) []string {
	if nodes, err := hostlist.Expand(o.Name); err == nil && !strings.HasSuffix(o.Name, " more") {
		return nodes
	}
	return slices.Concat(r.Waves...)
}

package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// This file has the outages, which are maintenances and stops of the cluster that begin at a set time.
// fleet/schedule.go stores them, and deadline.go limits how long they wait for jobs.

const (
	// MaxLateness is how long after its time an outage may still begin by itself.
	MaxLateness = 15 * time.Minute

	// reservedFor is how long a reservation lasts after the deadline, unless the maintenance has an end. By then the
	// nodes are drained, which keeps jobs away for any time.
	reservedFor = 24 * time.Hour
)

// Clocks has the time that each voter has last reported by its own clock. It is zero for one that does not answer.
type Clocks []time.Time

// count returns how many of the clocks have reached a time.
func (c Clocks) count(t time.Time) (n int) {
	for _, clock := range c {
		if !clock.Before(t) {
			n++
		}
	}
	return n
}

func (c Clocks) majority() int { return len(c)/2 + 1 }

// HaveReached reports whether a majority of the clocks has reached a time.
func (c Clocks) HaveReached(t time.Time) bool { return c.count(t) >= c.majority() }

// Find returns the operation with a name, which may be an outage that has not begun.
func Find(state fleet.State, name string) (fleet.Rollout, bool) {
	if one, ok := state.Outage(name); ok {
		return one, true
	}
	return state.Rollout(name)
}

// NextOfOutage returns what is due for a scheduled outage, or nil. It begins while a majority of the clocks is in the
// time for that, and pauses once no majority can be. So a wrong clock of a minority has no effect.
func (c Cluster) NextOfOutage(one fleet.Rollout, clocks Clocks) *fleet.BeginOutage {
	last := slices.MaxFunc([]time.Time{one.At, one.Begun}, time.Time.Compare).Add(MaxLateness) // Begun is of a resume
	due, late := clocks.count(one.At), clocks.count(last)
	isMissed := len(clocks)-late < clocks.majority()
	if due-late < clocks.majority() && !isMissed {
		return nil
	}
	begin, err := c.planBegin(one)
	switch {
	case isMissed:
		reason := fmt.Sprintf("it was to begin at %s, and is more than %.0f minutes late", minute(one.At),
			MaxLateness.Minutes())
		if err != nil {
			reason += ": " + err.Error()
		}
		return &fleet.BeginOutage{Name: one.Name, After: one.Revision, Reason: phrase.Cut(reason, fleet.MaxReportText)}
	case err != nil:
		return nil // the obstacle may pass, and its view shows it
	}
	return &begin
}

// planBegin plans an outage for the nodes that there are now. The error is why it cannot begin.
func (c Cluster) planBegin(one fleet.Rollout) (fleet.BeginOutage, error) {
	q, plan := OperationRequest{Purpose: one.Purpose}, one
	nodes, _, err := c.nodesOf(q, func(string) ([]string, error) { return c.outageNodes(one), nil })
	nodes = slices.DeleteFunc(nodes, func(node string) bool { return one.LeftOut[node].Keeps })
	if err == nil {
		err = KindOf(one).plan(c, q, &plan, nodes)
	}
	begin := fleet.BeginOutage{Name: one.Name, After: one.Revision, Waves: [][]string{c.byUrgency(nodes)}, Ran: plan.Ran}
	if KindOf(one).IsClusterWide {
		begin.Epoch = c.Epoch
	}
	if err == nil {
		_, err = c.State.Apply(fleet.Entry{Command: begin, At: c.Now}, c.State.Revision()+1)
	}
	return begin, err
}

// outageNodes returns the nodes of an outage that still exist, and that nobody has skipped. A stop that has not begun
// also has those that were added since its plan.
func (c Cluster) outageNodes(one fleet.Rollout) []string {
	nodes := slices.Concat(one.Waves...)
	if kind := KindOf(one); kind.IsClusterWide && one.Wave() == 0 {
		nodes, _ = kind.nodes(c, OperationRequest{})
	}
	return filter(nodes, func(node string) bool {
		_, exists := c.State.Node(node)
		return exists && !one.LeftOut[node].Keeps
	})
}

// whyNotBegun returns why a scheduled outage cannot begin although it is due, or "".
func (c Cluster) whyNotBegun(one fleet.Rollout) string {
	if one.State != fleet.RolloutScheduled || c.Now.Before(one.At) {
		return ""
	}
	if _, err := c.planBegin(one); err != nil {
		return "it cannot begin: " + err.Error()
	}
	return ""
}

// reservations returns those of the outages that are ahead, and of the maintenances and the stop that they have become.
func (c Cluster) reservations() (all []scheduler.Reservation) {
	stop, _ := c.State.Stopped()
	for _, one := range outage.WithOperations(c.State) {
		if one.At.IsZero() || one.State == fleet.RolloutAborted {
			continue
		}
		_, isAhead := c.State.Outage(one.Name)
		nodes := filter(c.outageNodes(one), func(node string) bool {
			m, _ := c.State.Maintenance(node)
			return isAhead || m.Operation == one.Name || stop.Name == one.Name
		})
		name := scheduler.ReservationName(c.State, one.Name)
		all = append(all, scheduler.Reservation{Name: name, Nodes: nodes, Start: one.At, End: reservedUntil(one)})
	}
	return all
}

func reservedUntil(one fleet.Rollout) time.Time {
	if one.Until.IsZero() {
		return one.At.Add(one.Deadline + reservedFor)
	}
	return one.Until
}

// warnOfOutage returns what becomes of the jobs on the nodes of a plan until its time.
func (c Cluster) warnOfOutage(plan fleet.Rollout, nodes []string) []string {
	inSlurm := func(node string) bool { return c.State.SchedulerOfName(node) == fleet.SchedulerSlurm }
	return slices.Concat(
		warnOf(nodes, inSlurm, fmt.Sprintf("reserved in Slurm from %s to %s; from now on, jobs without a time limit "+
			"will not start there, and neither will those that would run into that time",
			minute(plan.At), minute(reservedUntil(plan)))),
		warnOf(nodes, func(node string) bool { return !inSlurm(node) },
			"without the setting scheduler=slurm, jobs of any length can start there until that time"))
}

// warnOfOtherMaintenances returns a warning for each start of a maintenance that is not done with some of the nodes.
func (c Cluster) warnOfOtherMaintenances(nodes []string) (warnings []string) {
	for _, one := range outage.WithOperations(c.State) {
		if one.State.Ended() || one.Purpose != fleet.PurposeMaintenanceStart {
			continue
		}
		own := setOf(c.outageNodes(one))
		warnings = append(warnings, warnOf(nodes, func(node string) bool { return own[node] && one.Concerns(node) },
			"also in operation "+one.Name+"; a node has one maintenance, and the operation that begins last takes it over")...)
	}
	return warnings
}

// onlyDrainsAtItsTime reports whether an operation is an outage that has no deadline and switches nothing off.
func onlyDrainsAtItsTime(state fleet.State, name string) bool {
	one, _ := state.Rollout(name)
	return !one.At.IsZero() && one.Deadline == 0 && !stops(one)
}

// outageOf returns the name of an outage that is still to start the maintenance of a node, or "".
func outageOf(state fleet.State, node string) string {
	for one := range state.Outages() {
		if !one.State.Ended() && KindOf(one).ownsMaintenance && !one.LeftOut[node].Keeps &&
			slices.Contains(one.Waves[0], node) {
			return one.Name
		}
	}
	return ""
}

// checkOutageNames refuses to rename a node that an outage knows by its name.
func checkOutageNames(state fleet.State, renamed func() map[string]bool) error {
	for one := range state.Outages() {
		for _, node := range one.Waves[0] {
			// A stop needs only the names of the nodes that it is to leave out, and a maintenance those of the others.
			if !one.State.Ended() && KindOf(one).IsClusterWide == one.LeftOut[node].Keeps && renamed()[node] {
				return fmt.Errorf("node %s: %w by operation %s, which is to begin at %s; rename it after that, "+
					"or after samara operation abort %[3]s", node, fleet.ErrInUse, one.Name, minute(one.At))
			}
		}
	}
	return nil
}

// scheduleFacts returns the facts about the time and the deadline of an operation.
func (v RolloutView) scheduleFacts() (facts []RolloutFact) {
	if !v.At.IsZero() {
		facts = append(facts, RolloutFact{"at", v.At.UTC().Format(time.DateTime) + " UTC"})
	}
	then := "pause if jobs still run"
	if v.EndJobs {
		then = "end the jobs that still run"
	}
	if endsJobsAtOnce(v.Rollout) {
		facts = append(facts, RolloutFact{"jobs", "end them at once"})
	} else if v.Deadline > 0 {
		facts = append(facts, RolloutFact{"jobs", fmt.Sprintf("wait for %s, then %s", v.Deadline, then)})
	}
	return facts
}

func minute(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

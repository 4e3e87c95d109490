package simulation

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/change/rollout"
	workload "github.com/samara-hpc/samara/internal/node/scheduler"
)

// This file has the outages at a set time, their deadlines, and their reservations in Slurm.

// someSchedule often returns none. mayEnd is whether the operation can end the jobs of any node.
func (w *world) someSchedule(mayEnd bool) (s fleet.Schedule) {
	if w.chance(0.3) {
		s.At = w.trueTime().Add(w.between(5*time.Second, 3*time.Minute))
	}
	if w.chance(0.3) {
		s.Deadline, s.EndJobs = w.between(10*time.Second, 2*time.Minute), w.chance(0.5) && (mayEnd || w.chance(0.5))
	}
	return s
}

func (w *world) trueTime() time.Time { return epoch().Add(w.now) }

// planOutage plans a maintenance, and may think better of it.
func (w *world) planOutage(some []*machine) {
	q := rollout.OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "new cables"}
	q.Schedule = w.someSchedule(false)
	q.At = w.trueTime().Add(w.between(5*time.Second, 2*time.Minute))
	if name := w.startOperation(q, some); w.chance(0.2) {
		w.change(func(p *process) (fleet.Command, error) {
			return p.cluster().PlanSkip(namesOf(some[:1]), name, operatorName)
		})
	} else {
		w.interfere(name)
	}
}

// clocks implements machines.Rollouts.Clocks.
func (p *process) clocks() rollout.Clocks {
	clocks := make(rollout.Clocks, len(p.world.controllers))
	for i, c := range p.world.controllers {
		if c == p.controller || p.sees(c) && c.up {
			clocks[i] = c.clock.now().Round(0)
		}
	}
	return clocks
}

// checkOutages is called for each entry that is committed.
func (w *world) checkOutages(p proposal, before, after fleet.State) {
	for r := range after.Outages() {
		if was, _ := before.Outage(r.Name); was.State != r.State {
			w.note(r, "outage "+string(r.State))
		}
	}
	switch c := p.Command.(type) {
	case fleet.BeginOutage:
		was, _ := before.Outage(c.Name)
		if is, stays := after.Outage(c.Name); was.Name != "" && (!stays || is.State != was.State) {
			w.checkTimeOf(was, p, !stays)
		}
	case fleet.StepRollout:
		was, _ := before.Rollout(c.Name)
		is, _ := after.Rollout(c.Name)
		isOverdue := is.EndingJobs && !was.EndingJobs || is.Reason != was.Reason && strings.Contains(is.Reason, "deadline")
		if waited := p.decided - w.started[c.Name]; isOverdue && waited < is.Deadline-time.Second {
			w.fail(outageMistimed, "%s has its deadline of %s after %s", c.Name, is.Deadline, waited)
		}
		if isOverdue {
			w.note(is, "deadline")
		}
	}
}

// checkTimeOf is called when the leader has begun an outage, or else has paused it.
func (w *world) checkTimeOf(r fleet.Rollout, p proposal, begins bool) {
	if w.clockSet > p.decided-time.Second {
		return // the clocks of that moment are not known
	}
	last := slices.MaxFunc([]time.Time{r.At, r.Begun}, time.Time.Compare).Add(rollout.MaxLateness)
	var timely, late int
	for _, c := range w.controllers {
		if then := epoch().Add(p.decided + c.clock.offset); then.After(last) {
			late++
		} else if !then.Before(r.At) {
			timely++
		}
	}
	majority := len(w.controllers)/2 + 1
	if begins && timely < majority || !begins && len(w.controllers)-late >= majority {
		w.fail(outageMistimed, "%s begins: %t, with %d clocks in time and %d late", r.Name, begins, timely, late)
	}
}

// awaitsOutage reports whether an outage is still to begin or to pause, unless too many clocks are wrong.
func (w *world) awaitsOutage() bool {
	right := 0
	for _, c := range w.controllers {
		if c.clock.offset == 0 {
			right++
		}
	}
	for r := range w.log.committed.State().Outages() {
		if r.State == fleet.RolloutScheduled && right > len(w.controllers)/2 && r.Begun.Before(w.trueTime()) {
			return true
		}
	}
	return false
}

// isReserved reports whether a reservation keeps a job that would end at a time from a machine.
func (s *slurm) isReserved(m *machine, ends time.Duration) bool {
	for _, r := range s.reservations {
		if epoch().Add(ends).After(r.Start) && slices.Contains(r.Nodes, m.seat.node) {
			return m.seat.scheduler == fleet.SchedulerSlurm
		}
	}
	return false
}

// compareReservations checks that Slurm has a reservation for each outage that is ahead, and none that is over.
func (w *world) compareReservations(found *violations) {
	state, left := w.log.committed.State(), maps.Clone(w.slurm.reservations)
	stop, _ := state.Stopped()
	for _, r := range outage.WithOperations(state) {
		name := workload.ReservationName(state, r.Name)
		_, isAhead := state.Outage(r.Name)
		needs := func(node string) bool {
			m, _ := state.Maintenance(node)
			return !r.At.IsZero() && r.State != fleet.RolloutAborted && !r.LeftOut[node].Keeps &&
				state.SchedulerOfName(node) == fleet.SchedulerSlurm && (isAhead || m.Operation == r.Name || stop.Name == r.Name)
		}
		for _, node := range slices.Concat(r.Waves...) {
			if needs(node) != slices.Contains(left[name].Nodes, node) && !w.datesDiffered {
				found.add(reservationWrong, "%s is %s, and its reservation has %s", r.Name, r.State, left[name].Nodes)
			}
		}
		if slices.ContainsFunc(slices.Concat(r.Waves...), needs) {
			delete(left, name)
		}
	}
	if len(left) > 0 && workload.IsUsed(state, fleet.SchedulerSlurm) {
		found.add(reservationWrong, "Slurm still has %s", slices.Sorted(maps.Keys(left)))
	}
}

// A reserver is the client of the one scheduler that has reservations.
type reserver struct{ slurmClient }

func (c reserver) Reservations(ctx context.Context, _ string) (map[string][]string, error) {
	all := map[string][]string{}
	return all, c.do(ctx, func() {
		for name, r := range c.world.slurm.reservations {
			all[name] = r.Nodes
		}
	})
}

func (c reserver) Reserve(ctx context.Context, r workload.Reservation, _ bool) error {
	return c.do(ctx, func() {
		c.world.logf("%s reserves %s as %s", c.name, r.Nodes, r.Name)
		if c.world.slurm.reservations == nil {
			c.world.slurm.reservations = map[string]workload.Reservation{}
		}
		c.world.slurm.reservations[r.Name] = r
	})
}

func (c reserver) Unreserve(ctx context.Context, name string) error {
	return c.do(ctx, func() { delete(c.world.slurm.reservations, name) })
}

func (c reserver) Cancel(ctx context.Context, nodes []string) error {
	w := c.world
	return c.do(ctx, func() {
		w.logf("%s cancels the jobs of %s", c.name, nodes)
		for _, name := range nodes {
			m := w.machine(name)
			r, _ := w.log.committed.State().Rollout(holderOf(w.log.committed.State(), m))
			if !r.EndingJobs && w.now-w.lastStep > knownWithin {
				w.fail(jobEnded, "%s cancels the job of %s, which no operation was told to end", c.name, name)
			}
			if n := m.in(seat{c.kind, name}); n.job != nil {
				n.job.ends = min(n.job.ends, w.now)
			}
		}
	})
}

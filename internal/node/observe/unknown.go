package observe

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A machine is the record of one that no node claims.
type machine struct {
	fleet.UnknownMachine
	change uint64 // as a warning's
}

// RecordUnknown records a request of a machine that no node claims. Of m, the times and the count are ignored.
func (j *Journal) RecordUnknown(m fleet.UnknownMachine) {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	old, seen := j.unknown[m.MAC]
	if !seen && len(j.unknown) >= maxUnknown {
		j.forgetOldestUnknown()
	}
	m.First, m.Last, m.Requests = now, now, old.Requests+1
	if seen {
		m.First = old.First
	}
	j.unknown[m.MAC] = machine{withPortOf(old.UnknownMachine, m), j.nextChange()}
	j.unsaved.unknown, j.unsaved.news = true, j.unsaved.news || !seen
}

// samePlace is the longest pause after which a machine is still taken to be at the same switch port.
const samePlace = time.Minute

// withPortOf returns the record of a request with the switch port of the one before, if it has none. Requests for a
// boot script or to port 4011 never have one, nor has the copy of a request that came past the relay agent.
func withPortOf(before, m fleet.UnknownMachine) fleet.UnknownMachine {
	if m.SwitchPort != "" || before.SwitchPort == "" || m.Last.Sub(before.Last) > samePlace {
		return m
	}
	m.SwitchPort, m.HostName = before.SwitchPort, cmp.Or(m.HostName, before.HostName)
	if len(m.Networks) == 0 {
		m.Networks = before.Networks
	}
	return m
}

func (j *Journal) forgetOldestUnknown() {
	var oldest fleet.UnknownMachine
	for _, m := range j.unknown {
		if oldest.Last.IsZero() || m.Last.Before(oldest.Last) {
			oldest = m.UnknownMachine
		}
	}
	delete(j.unknown, oldest.MAC)
}

// UnknownMachines returns the machines that no node claims now, the one heard of last first.
func (j *Journal) UnknownMachines() []fleet.UnknownMachine {
	j.mu.Lock()
	defer j.mu.Unlock()
	machines := make([]fleet.UnknownMachine, 0, len(j.unknown))
	for mac, m := range j.unknown {
		if _, claimed := j.nodeOf(mac); !claimed {
			machines = append(machines, m.UnknownMachine)
		}
	}
	slices.SortFunc(machines, func(a, b fleet.UnknownMachine) int {
		return cmp.Or(b.Last.Compare(a.Last), slices.Compare(a.MAC[:], b.MAC[:]))
	})
	return machines
}

// UnknownMachine returns the record of one machine, or the zero value.
func (j *Journal) UnknownMachine(mac fleet.MAC) fleet.UnknownMachine {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.unknown[mac].UnknownMachine
}

// MachinesAt returns the unknown machines at a switch port, in no order. Those that have just become a node are among
// them.
func (j *Journal) MachinesAt(port string) (all []fleet.UnknownMachine) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, m := range j.unknown {
		if m.SwitchPort == port {
			all = append(all, m.UnknownMachine)
		}
	}
	return all
}

// Runs reports whether the machine of a node has sent anything within fleet.SilentAfter, and was not switched off
// since. To switch a machine on is no sign of it: its BMC may be that of a new board.
func (j *Journal) Runs(node string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	r := j.recordOf(node)
	off := r.newest(kindOff)
	lately := func(at time.Time) bool { return now.Sub(at) <= fleet.SilentAfter }
	for _, b := range r.boots(node) {
		j.grace.apply(&b.Boot, now)
		if b.Reached(fleet.PhaseDHCP) && lately(b.LastSeen) && (off.Kind == "" || b.last > off.Stamp) {
			return true
		}
	}
	return slices.ContainsFunc(j.warnings[node], func(w warning) bool { return lately(w.At) && !off.At.After(w.At) })
}

// mergeUnknown merges an unknown machine that another controller observed. The caller holds j.mu.
func (j *Journal) mergeUnknown(remote fleet.UnknownMachine) {
	have, seen := j.unknown[remote.MAC]
	j.unsaved.unknown, j.unsaved.news = true, j.unsaved.news || !seen
	if !seen {
		if len(j.unknown) >= maxUnknown {
			j.forgetOldestUnknown()
		}
		j.unknown[remote.MAC] = machine{UnknownMachine: remote}
		return
	}
	if remote.First.Before(have.First) {
		have.First = remote.First
	}
	if remote.Last.After(have.Last) {
		change, first, requests := have.change, have.First, max(have.Requests, remote.Requests)
		have = machine{withPortOf(have.UnknownMachine, remote), change}
		have.First, have.Requests = first, requests
	}
	j.unknown[remote.MAC] = have
}

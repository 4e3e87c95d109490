package observe

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A machine is the record of one that no node claims.
type machine struct {
	fleet.UnknownMachine
	change uint64 // as a boot's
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
	j.unknown[m.MAC] = machine{m, j.nextChange()}
	j.unsaved.unknown, j.unsaved.news = true, j.unsaved.news || !seen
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
		if c := b.Last.Compare(a.Last); c != 0 {
			return c
		}
		return slices.Compare(a.MAC[:], b.MAC[:])
	})
	return machines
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
		have = machine{remote, change}
		have.First, have.Requests = first, requests
	}
	j.unknown[remote.MAC] = have
}

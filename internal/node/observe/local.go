package observe

import (
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file gives a boot to the machines that boot their own disks. They have no agent, so that boot follows from the
// facts about their power, and from whether their ports answer this controller. Each controller asks the ports itself.

// A localMachine is what this controller has found at the ready port of such a machine.
type localMachine struct {
	port    netip.AddrPort // not valid if it has none
	answers bool           // the last try has connected

	since, last time.Time // of the first and the last answer in the latest row of answers
	stamp       Stamp     // of the last answer
}

// SetLocal tells the journal which nodes boot their own disks, and their ready ports.
func (j *Journal) SetLocal(ports map[string]netip.AddrPort) {
	j.mu.Lock()
	defer j.mu.Unlock()
	local := make(map[string]*localMachine, len(ports))
	for node, port := range ports {
		local[node] = &localMachine{port: port}
		if known := j.local[node]; known != nil && known.port == port {
			local[node] = known
		}
	}
	j.local = local
}

// RecordPort records whether the ready port of a node has accepted a connection.
func (j *Journal) RecordPort(node string, port netip.AddrPort, answers bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	m := j.local[node]
	if m == nil || m.port != port {
		return
	}
	if answers {
		m.last = j.now()
		m.stamp = j.clock.next(m.last)
		if !m.answers {
			m.since = m.last
		}
	}
	m.answers = answers
}

// presentOf is present for any node. The agent of an earlier boot counts for as long as it runs. The caller holds j.mu.
func (j *Journal) presentOf(node string, now time.Time) fleet.Boot {
	r := j.recordOf(node)
	b := j.present(r, now)
	if m := j.local[node]; m != nil && (!b.Reached(fleet.PhaseAgent) || b.IsSilent(now) || b.Rebooting) {
		return m.boot(r, now)
	}
	return b
}

// boot returns a boot that is ready, starting, shutting down or off. It is zero if nothing shows what the machine does:
// a port that does not answer is no evidence that the machine is off.
func (m *localMachine) boot(r *record, now time.Time) fleet.Boot {
	var order, started Sighting // the last ones
	for i := range r.sightings {
		s := r.sightings[i].Sighting
		if s.Kind == kindPower || s.Kind == Kind(fleet.PhaseDHCP) {
			order, started = s, s
		} else if s.isOrder() {
			order = s
		}
	}
	b := fleet.Boot{Node: r.node, Local: true, LastSeen: order.At}
	if started.Kind != "" {
		b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhasePower, At: started.At}}
	}
	b.ShuttingDown = order.Kind == kindShutdown && now.Sub(order.At) < orderWindow
	switch {
	case m.answers && (order.Stamp < m.stamp || order.Kind == kindShutdown):
		b.ID, b.LastSeen = subjectOf(m.since), m.last
		b.Phases = append(b.Phases, fleet.PhaseEvent{Phase: fleet.PhaseReady, At: m.since})
	case order.Kind == "" || order.Stamp < m.stamp.Add(-orderWindow): // it has run since that order
		return fleet.Boot{}
	case b.ShuttingDown:
	case order.Kind == kindShutdown || order.Kind == kindOff:
		b.PoweredOff, b.PoweredOffBy = order.At, order.Detail
	case !m.port.IsValid() || order.Stamp < m.stamp: // nothing will show the end of its start, or that is over
		return fleet.Boot{}
	}
	return b
}

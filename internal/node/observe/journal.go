// Package observe records what controllers see of boots and of unknown machines. This is soft state: it is bounded and
// not in the replicated log. Controllers exchange it, and each saves its own copy.
//
// Facts are merged, and conclusions are computed. The facts of a node are its agent's latest report about each boot
// (Run), and what controllers saw of its machine or did to it (Sighting). Pure functions group them into boots
// (boots.go), and find whether the node lives (present.go). Facts are ordered by the node's own uptime and by a logical
// clock (Stamp), so that no wall clock can change a conclusion.
package observe

import (
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// Bounds of a Journal's memory.
const (
	maxBootsPerNode    = 4    // the present boot and the ones before it
	maxWarningsPerNode = 4    // each about another phase
	maxUnknown         = 4096 // machines; the one seen longest ago is dropped
)

// A Journal records boots by node and unknown machines by MAC. Its methods are safe for concurrent use.
type Journal struct {
	nodeOf func(fleet.MAC) (string, bool)
	now    func() time.Time

	mu       sync.Mutex
	clock    logicalClock
	records  map[string]*record   // by node
	warnings map[string][]warning // by node, newest last
	unknown  map[fleet.MAC]machine
	changes  uint64        // the number of the last change
	changed  chan struct{} // closed at the next one
	unsaved  unsaved
	grace    grace
	outages  []Outage // by their start
	view     view
	local    map[string]*localMachine // by node

	inventories     map[string]inventory // the last one, by node
	inventoryChange uint64               // the change by which this controller last received one
}

// A record is the facts of one node, with a cache of what follows from them.
type record struct {
	facts
	node      string
	change    uint64      // the last one of its facts
	concluded *conclusion // nil after a change
}

func (r *record) conclusion() *conclusion {
	if r.concluded == nil {
		r.concluded = new(r.conclude(r.node))
	}
	return r.concluded
}

// New returns an empty journal. nodeOf names the node that has a MAC now; now is the clock.
func New(nodeOf func(fleet.MAC) (string, bool), now func() time.Time) *Journal {
	return &Journal{
		nodeOf:      nodeOf,
		now:         now,
		clock:       newLogicalClock(now()),
		records:     map[string]*record{},
		warnings:    map[string][]warning{},
		unknown:     map[fleet.MAC]machine{},
		changed:     make(chan struct{}),
		unsaved:     nothingUnsaved(),
		grace:       grace{started: now()},
		inventories: map[string]inventory{},
	}
}

// nextChange returns the number of a new change, and wakes Since. The caller holds j.mu.
func (j *Journal) nextChange() uint64 {
	j.changes++
	close(j.changed)
	j.changed = make(chan struct{})
	return j.changes
}

// recordOf returns the record of a node, or an empty one that is not in the journal. The caller holds j.mu.
func (j *Journal) recordOf(node string) *record {
	if r := j.records[node]; r != nil {
		return r
	}
	return &record{node: node}
}

// addRun adds a run that this controller has made, or received from another one. The caller holds j.mu.
func (j *Journal) addRun(run Run, from string) {
	r := j.recordOf(run.Boot.Node)
	before, _ := r.run(run.Boot.ID)
	if r.addRun(heldRun{run, origin{j.changes + 1, from}}) {
		j.commit(r)
		j.markReported(r, before.Run)
	}
}

// addSighting is like addRun.
func (j *Journal) addSighting(node, from string, s Sighting) {
	if r := j.recordOf(node); r.addSighting(heldSighting{s, origin{j.changes + 1, from}}) {
		j.commit(r)
		j.markChanged(node)
	}
}

// commit ends a change of a record. The caller holds j.mu.
func (j *Journal) commit(r *record) {
	r.change, r.concluded = j.nextChange(), nil
	j.records[r.node] = r
}

// RecordPhase records that the machine with that MAC reached a phase that a controller sees. A DHCP exchange after the
// script starts another boot: callers must not report those of the agent and the image.
func (j *Journal) RecordPhase(mac fleet.MAC, p fleet.Phase, detail string) {
	j.recordNow(mac, Kind(p), detail)
}

// RecordTransferProgress records that the machine with that MAC receives more of a kernel or an initramfs.
func (j *Journal) RecordTransferProgress(mac fleet.MAC) { j.recordNow(mac, kindTransfer, "") }

// recordNow records a sighting of the machine with that MAC, if it is one of a node.
func (j *Journal) recordNow(mac fleet.MAC, kind Kind, detail string) {
	node, ok := j.nodeOf(mac)
	if !ok {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	delete(j.unknown, mac)
	s := Sighting{MAC: mac, Kind: kind, Stamp: j.clock.next(now), At: now, Detail: detail}
	present := &j.recordOf(node).conclusion().boot
	if present.Previous.Phase != "" {
		s.Previous = new(present.Previous)
	}
	for _, e := range present.Phases {
		if Kind(e.Phase) == kind && !present.Reached(fleet.PhaseScript) && now.Sub(present.LastSeen) < restartGap {
			s.First = e.At
		}
	}
	j.addSighting(node, "", s)
}

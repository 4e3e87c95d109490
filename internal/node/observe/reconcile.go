package observe

import (
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// Reconcile makes records follow their machines after a change of the configuration. A fact, a warning or an inventory
// moves to the node that has its MAC, as after a rename, and is forgotten if no node has it. One without a MAC stays
// while its node exists.
func (j *Journal) Reconcile(exists func(node string) bool) {
	j.mu.Lock()
	nodes := j.nodes()
	j.mu.Unlock()
	var moved Updates
	for _, node := range nodes {
		j.removeStrays(node, exists, &moved)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.merge(moved) // at the end, since two nodes may have swapped their machines
}

// removeStrays removes the records of a node that are not about its machine, and adds them to moved under the name of
// the node that has their MAC.
func (j *Journal) removeStrays(node string, exists func(string) bool, moved *Updates) {
	j.mu.Lock()
	defer j.mu.Unlock()
	isStray := func(mac fleet.MAC, name *string) bool {
		owner, _ := j.nodeOf(mac)
		if owner == node || mac == (fleet.MAC{}) && exists(node) {
			return false
		}
		*name = owner
		j.markChanged(node)
		return true
	}
	j.removeFacts(node, func(mac fleet.MAC) bool { return isStray(mac, new(string)) }, &moved.Facts)
	j.warnings[node] = slices.DeleteFunc(j.warnings[node], func(w warning) bool {
		stray := isStray(w.MAC, &w.Node)
		if stray && w.Node != "" {
			moved.Warnings = append(moved.Warnings, w.Warning)
		}
		return stray
	})
	if len(j.warnings[node]) == 0 {
		delete(j.warnings, node)
	}
	if i, ok := j.inventories[node]; ok && isStray(i.MAC, &i.Node) {
		delete(j.inventories, node)
		j.markInventoryChanged(node)
		if i.Node != "" {
			moved.Inventories = append(moved.Inventories, i.Inventory)
		}
	}
}

// removeFacts moves the facts of a node about some machines from the journal to removed. The caller holds j.mu.
func (j *Journal) removeFacts(node string, isStray func(fleet.MAC) bool, removed *Facts) {
	r := j.recordOf(node)
	var last fleet.MAC // nearly all facts have the same one, and it takes time to find its node
	var asked, stray bool
	check := func(mac fleet.MAC) bool {
		if !asked || mac != last {
			last, asked, stray = mac, true, isStray(mac)
		}
		if stray {
			r.concluded = nil
		}
		return stray
	}
	r.runs = slices.DeleteFunc(r.runs, func(run heldRun) bool {
		if check(run.Boot.MAC) {
			removed.Runs = append(removed.Runs, run.Run)
		}
		return stray
	})
	r.sightings = slices.DeleteFunc(r.sightings, func(s heldSighting) bool {
		if check(s.MAC) {
			removed.Sightings = append(removed.Sightings, s.Sighting)
		}
		return stray
	})
	if len(r.runs)+len(r.sightings) == 0 {
		delete(j.records, node)
	}
}

// nodes returns the names of the nodes that have a record, in no order. The caller holds j.mu.
func (j *Journal) nodes() []string {
	names := slices.AppendSeq(make([]string, 0, len(j.records)), maps.Keys(j.records))
	for node := range j.warnings {
		if j.records[node] == nil {
			names = append(names, node)
		}
	}
	for node := range j.inventories {
		if j.records[node] == nil && j.warnings[node] == nil {
			names = append(names, node)
		}
	}
	return names
}

package observe

import (
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// Reconcile makes records follow their machines after a change of the configuration. A boot, a warning or an inventory
// moves to the node that has its MAC, as after a rename, and is forgotten if no node has it. One without a MAC stays
// while its node exists.
func (j *Journal) Reconcile(exists func(node string) bool) {
	j.mu.Lock()
	nodes := j.nodes()
	j.mu.Unlock()
	moved := strays{off: map[string]powerOff{}}
	for _, node := range nodes {
		j.removeStrays(node, exists, &moved)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.merge(moved.Updates) // at the end, since two nodes may have swapped their machines
	maps.Copy(j.off, moved.off)
}

// strays are records that move to other nodes.
type strays struct {
	Updates
	off map[string]powerOff
}

// removeStrays removes the records of a node that are not about its machine, and adds them to moved under the name of
// the node that has their MAC.
func (j *Journal) removeStrays(node string, exists func(string) bool, moved *strays) {
	j.mu.Lock()
	defer j.mu.Unlock()
	off := j.off[node]
	isStray := func(mac fleet.MAC, name *string) bool {
		owner, _ := j.nodeOf(mac)
		if owner == node || mac == (fleet.MAC{}) && exists(node) {
			return false
		}
		*name = owner
		if delete(j.off, node); owner != "" {
			moved.off[owner] = off
		}
		j.markChanged(node)
		return true
	}
	deleteFrom(j.boots, node, func(b *boot) bool {
		stray := isStray(b.MAC, &b.Node)
		if stray && b.Node != "" {
			moved.Boots = append(moved.Boots, b.Boot)
		}
		return stray
	})
	deleteFrom(j.warnings, node, func(w warning) bool {
		stray := isStray(w.MAC, &w.Node)
		if stray && w.Node != "" {
			moved.Warnings = append(moved.Warnings, w.Warning)
		}
		return stray
	})
	if i, ok := j.inventories[node]; ok && isStray(i.MAC, &i.Node) {
		delete(j.inventories, node)
		j.markInventoryChanged(node)
		if i.Node != "" {
			moved.Inventories = append(moved.Inventories, i.Inventory)
		}
	}
}

// deleteFrom deletes records from the list of a node, and the list if it becomes empty.
func deleteFrom[T any](lists map[string][]T, node string, del func(T) bool) {
	if list := slices.DeleteFunc(lists[node], del); len(list) > 0 {
		lists[node] = list
	} else {
		delete(lists, node)
	}
}

// nodes returns the names of the nodes that have a record, in no order. The caller holds j.mu.
func (j *Journal) nodes() []string {
	names := make([]string, 0, len(j.boots))
	for node := range j.boots {
		names = append(names, node)
	}
	for node := range j.warnings {
		if j.boots[node] == nil {
			names = append(names, node)
		}
	}
	for node := range j.inventories {
		if j.boots[node] == nil && j.warnings[node] == nil {
			names = append(names, node)
		}
	}
	return names
}

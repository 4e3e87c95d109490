package diskcheck

// This file decides which data the wipe settings of a node may erase, besides what the disks themselves mark.

import (
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/pending"
)

// Released returns fleet.Manifest.Released of a node, which is never nil.
func (s Source) Released(state fleet.State, node string) []string {
	return append([]string{}, s.forecaster(state).released(node)...)
}

// released returns what a person has released on a node, and what its last boot has formatted for a wipe setting.
// Boots that ended before they set up the disks are passed over, if they were to format the same filesystem.
func (f *forecaster) released(node string) []string {
	ids := slices.Clone(f.state.ReleasedData(node))
	if f.Boots == nil {
		return ids
	}
	boots := f.Boots(node)
	at := slices.IndexFunc(boots, func(b fleet.Boot) bool {
		return b.Disks.Inventory != "" && (b.Disks.Failure != "" || b.Reached(fleet.PhaseMounted))
	})
	if at < 0 {
		return ids
	}
	last, later := boots[at], boots[:at]
	// A soft reboot formats nothing, and has the mounts of the boot that did.
	hasFormatted := slices.ContainsFunc(last.Phases, func(e fleet.PhaseEvent) bool {
		return e.Phase == fleet.PhaseMounted && strings.Contains(e.Detail, ", "+string(diskplan.Format)+" ")
	})
	if last.Disks.Failure != "" && !hasFormatted {
		return ids
	}
	// What has no mark counts only if the known disks are those of a boot that has reported nothing but success.
	isProven := last.Disks.Failure == "" &&
		!slices.ContainsFunc(later, func(b fleet.Boot) bool { return b.Disks.Inventory != "" })
	found, _, _ := f.Inventory(node)
	for _, fs := range f.layoutOf(node, last).Filesystems {
		empties := func(o fleet.Filesystem) bool {
			return o.Device == fs.Device && o.Format != "" && o.Wipe != nil && *o.Wipe
		}
		mayHaveKept := func(b fleet.Boot) bool {
			return b.Settings != "" && !slices.ContainsFunc(f.layoutOf(node, b).Filesystems, empties)
		}
		if !empties(fs) || slices.ContainsFunc(later, mayHaveKept) {
			continue
		}
		if ids = append(ids, diskplan.EmptiedBy(fs, found)...); isProven {
			ids = append(ids, diskplan.DataOf(fs, found, !hasFormatted)...)
		}
	}
	return ids
}

// layoutOf returns the layout that a boot of a node has set up. It is zero unless the digest from the enrollment of the
// boot proves what that was told to format.
func (f *forecaster) layoutOf(node string, b fleet.Boot) fleet.DiskLayout {
	isOfBoot := func(n fleet.Node) bool {
		t := pending.Target{State: f.state, Config: f.state}
		return t.WasAppliedBy(b, n, "scratch", "scratch_wipe", "encrypt_disks", "raid", "filesystems")
	}
	if _, n := f.nextInput(node); isOfBoot(n) {
		return f.state.DiskLayoutOf(n)
	}
	then := memo.Get(f.earlier, b.Files.System.Revision, func() fleet.State {
		state, _ := f.state.At(b.Files.System.Revision) // if the history lacks it, no node resolves
		return state
	})
	if n, err := then.Resolve(node); err == nil && isOfBoot(n) {
		return f.state.DiskLayoutOf(n)
	}
	return fleet.DiskLayout{}
}

// Erasures returns the harm of a change after which boots erase data that is kept so far, and the releases that the
// change needs if that harm is accepted. These also end what is released and no longer to be erased.
//
// Data that Samara has neither made nor mounted is no part of either. It stays until somebody releases it by itself.
func (s Source) Erasures(c Change) (harms []fleet.Harm, releases []fleet.DiskRelease) {
	before, after := s.forecaster(c.Before), s.forecaster(c.After)
	var nodes, lost []string
	for _, name := range c.Nodes {
		in, old, had := after.appliedInput(name), before.appliedInput(name), c.Before.ReleasedData(name)
		if in.id() == old.id() || had == nil && !diskplan.Erases(in.layout) {
			continue
		}
		f, was := after.plan(name, in), before.plan(name, old)
		if f.Found == nil {
			continue
		}
		mounts := mountsOf(old.layout, *f.Found)
		var ids []string
		for _, d := range f.erased {
			path, isMounted := mounts[d.ID]
			isNew := !slices.ContainsFunc(was.erased, func(o diskplan.Data) bool { return o.ID == d.ID })
			isHarm := isNew && (d.Own || d.Allowed || isMounted)
			if isHarm && path == "" {
				path = d.Holds + " on " + d.Device
			}
			if isHarm {
				nodes, lost = append(nodes, name), append(lost, path)
			}
			if isHarm && !d.Allowed || slices.Contains(had, d.ID) {
				ids = append(ids, d.ID)
			}
		}
		if !slices.Equal(ids, had) {
			releases = append(releases, fleet.DiskRelease{Node: name, Data: ids})
		}
	}
	if nodes == nil {
		return nil, releases
	}
	slices.Sort(lost)
	h := harm.New(fleet.HarmEraseData, nodes, "the next boot of %s erases data that is kept so far: %s",
		fleet.NodeRange(slices.Compact(slices.Clone(nodes))), phrase.List(slices.Compact(lost), 4))
	return []fleet.Harm{h}, releases
}

// WithReleases returns a state as it is once the releases of Erasures are stored. It is for forecasts.
func WithReleases(state fleet.State, releases []fleet.DiskRelease) (fleet.State, error) {
	if releases == nil {
		return state, nil
	}
	return state.Apply(fleet.Entry{Command: fleet.ReleaseDisks{Nodes: releases}}, state.Revision()+1)
}

// appliedInput is latestInput while disks are on, and zero otherwise.
func (f *forecaster) appliedInput(name string) input {
	n, _ := f.resolve(name)
	return f.inputOf(n, f.state.DiskLayoutOf(n))
}

// mountsOf returns the paths of the filesystems of a layout, by the ids of their data.
func mountsOf(l fleet.DiskLayout, found fleet.DiskInventory) map[string]string {
	paths := map[string]string{}
	for _, f := range l.Filesystems {
		for _, id := range diskplan.DataOf(f, found, false) {
			paths[id] = f.Path
		}
	}
	return paths
}

// A ReleaseNode is a node whose wipe settings would erase data that nobody has released.
type ReleaseNode struct {
	Name string          `json:"name"`
	Data []diskplan.Data `json:"data,omitempty"`
}

// PlanRelease returns the data that keeps some nodes from having their layouts, the command that releases it, and the
// harm of that. A held node counts with the layout of its hold, and with the one that it gets afterwards.
func (s Source) PlanRelease(state fleet.State, names []string) ([]ReleaseNode, fleet.ReleaseDisks, fleet.Harm) {
	f := s.forecaster(state)
	var nodes []ReleaseNode
	var c fleet.ReleaseDisks
	var objects, owners []string
	for _, name := range names {
		n, had := ReleaseNode{Name: name}, state.ReleasedData(name)
		var ids []string
		held, _ := f.nextInput(name)
		for _, d := range slices.Concat(f.plan(name, held).erased, f.plan(name, f.latestInput(name)).erased) {
			if slices.Contains(ids, d.ID) || d.Allowed && !slices.Contains(had, d.ID) {
				continue
			}
			ids = append(ids, d.ID)
			if !d.Allowed {
				n.Data, objects = append(n.Data, d), append(objects, "data/"+d.ID)
			}
		}
		if n.Data != nil {
			nodes, owners = append(nodes, n), append(owners, name)
			c.Nodes = append(c.Nodes, fleet.DiskRelease{Node: name, Data: ids})
		}
	}
	return nodes, c, harm.New(fleet.HarmEraseData, slices.Concat(owners, objects),
		"the next boot of %s erases the data on %s", fleet.NodeRange(owners), phrase.Count(len(objects), "device"))
}

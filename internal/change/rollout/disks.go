package rollout

import (
	"reflect"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// NeedDiskSetup returns the running nodes among some that take a real reboot in place of a soft one: they have an open
// wipe, disks that have failed, or another layout than they booted with.
func (c Cluster) NeedDiskSetup(nodes []string) (need []string) {
	layouts := map[fleet.Revision]func(string) fleet.DiskLayout{}
	for _, name := range nodes {
		b := c.Latest[name]
		if nodestate.Running(b, c.Now).IsZero() {
			continue
		}
		rev := b.Files.System.Revision
		booted, known := layouts[rev]
		if !known {
			booted = layoutsAt(c.State, rev)
			layouts[rev] = booted
		}
		n, _ := c.State.For(name).Resolve(name)
		changed := booted != nil && !reflect.DeepEqual(booted(name), c.State.DiskLayoutOf(n))
		if changed || b.Disks.Failure != "" || c.hasOpenWipe(name) {
			need = append(need, name)
		}
	}
	return need
}

// layoutsAt returns a function for the layout that a node booted with at a revision; nil if the history lacks that.
func layoutsAt(state fleet.State, rev fleet.Revision) func(node string) fleet.DiskLayout {
	then, err := state.At(rev)
	if rev == 0 || err != nil {
		return nil
	}
	enabled := state.DisksEnabled() != DisksSwitchedSince(state, rev)
	return func(node string) fleet.DiskLayout {
		if !enabled {
			return fleet.DiskLayout{}
		}
		n, _ := then.Resolve(node)
		return n.DiskLayout()
	}
}

// DisksSwitchedSince reports whether disks are on and were off at a revision, or the other way round.
func DisksSwitchedSince(state fleet.State, rev fleet.Revision) (switched bool) {
	for record := range state.History() {
		if record.Revision <= rev {
			break
		}
		switched = switched != (record.Kind == fleet.EnableDisks{}.Kind())
	}
	return switched
}

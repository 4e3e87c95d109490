package nodestate

import (
	"iter"
	"net/netip"

	"github.com/samara-hpc/samara/fleet"
)

// A Roster is what the states of some nodes depend on in the configuration. Resolving the nodes for it takes long, so
// one Roster serves all observations of its state. It is never modified.
type Roster struct {
	state      fleet.State
	byChoice   map[imageChoice][]string // the nodes that boot from this cluster
	external   map[string]bool          // the nodes that another server boots, or their own disks
	local      map[string]localBoot     // the latter
	secureBoot map[string]bool          // the nodes with that setting
	own        map[string]netip.Addr    // see NodeView.OwnAddress

	progress []map[string]fleet.NodeStage // of each unfinished operation
}

// An imageChoice has the settings that decide which image version a node boots.
type imageChoice struct {
	image        fleet.ImageRef
	arch, kernel string
}

// NewRoster returns the roster of some nodes of a state, which have the fields of their profiles.
func NewRoster(state fleet.State, nodes iter.Seq[fleet.Node]) Roster {
	r := Roster{
		state:      state,
		byChoice:   map[imageChoice][]string{},
		external:   map[string]bool{},
		local:      map[string]localBoot{},
		secureBoot: map[string]bool{},
		own:        map[string]netip.Addr{},
	}
	for one := range state.Operations() {
		if !one.State.Ended() {
			r.progress = append(r.progress, one.Progress)
		}
	}
	for n := range nodes {
		if i, _ := state.Primary(n.Settings); len(n.Interfaces) > 1 || state.AddressOf(i) != i.IP {
			r.own[n.Name] = state.AddressOf(i)
		}
		if n.BootsLocally() {
			r.local[n.Name] = localBoot{isSet: true, port: n.ReadyPort}
		}
		if !state.Netboots(n) {
			r.external[n.Name] = true
			continue
		}
		choice := imageChoice{n.Image, n.Arch, n.KernelVersion}
		r.byChoice[choice] = append(r.byChoice[choice], n.Name)
		r.secureBoot[n.Name] = state.UsesSecureBoot(n)
	}
	return r
}

// nextImages is like NextImages. It also reports nodes that have booted from here, and have no image any more.
func (r Roster) nextImages(ran fleet.LastImages) (next map[string]fleet.ImageRef, missing map[string]string) {
	next, missing = map[string]fleet.ImageRef{}, map[string]string{}
	for choice, names := range r.byChoice {
		settings := fleet.Settings{Image: choice.image, Arch: choice.arch, KernelVersion: choice.kernel}
		after := map[fleet.ImageRef]fleet.ImageRef{} // by the last image of a node, which shows its architecture
		for _, name := range names {
			last := ran.Of(name)
			if choice.image.IsZero() && last.IsZero() {
				continue
			}
			if _, known := after[last]; !known {
				image, v, err := r.state.BootVersion(r.state.WithArchOf(fleet.Node{Name: name, Settings: settings}, last))
				if err != nil {
					missing[name] = err.Error()
					continue
				}
				after[last] = fleet.ImageRef{Name: image, Version: v.Number}
			}
			next[name] = after[last]
		}
	}
	return next, missing
}

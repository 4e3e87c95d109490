// Package diskcheck predicts what the next boot of nodes does with their disks, from what they last reported. It also
// checks changes of the configuration by that prediction.
package diskcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// A Source is what a controller knows of machines and images.
type Source struct {
	Inventory func(node string) (found fleet.DiskInventory, seen time.Time, ok bool)
	Ran       fleet.LastImages
	Boots     func(node string) []fleet.Boot // the newest first; with nil, none are known

	// Contents returns what an image version has for its default kernel. With nil, images are not checked.
	Contents func(context.Context, fleet.ImageVersion) (Contents, error)
}

// A Forecast is the disks of a node, and what its next boot does with them while disks are on.
type Forecast struct {
	Name    string               `json:"name"`
	Found   *fleet.DiskInventory `json:"found,omitempty"` // nil if the node has not reported its disks
	Seen    time.Time            `json:"seen,omitzero"`   // when it found them so
	Running fleet.DiskStatus     `json:"running,omitzero"`

	Root      fleet.RootMode  `json:"root"`               // that its settings ask for
	UsesDisks bool            `json:"uses_disks"`         // if so, and Found is nil, the outcome is unknown
	Wiped     []string        `json:"wiped,omitempty"`    // serial numbers of the disks that a wipe erases first
	Steps     []diskplan.Step `json:"steps,omitempty"`    // none after a refusal
	Refusal   string          `json:"refusal,omitempty"`  // why it changes no disk, and does not get ready
	Fallback  string          `json:"fallback,omitempty"` // why it runs in RAM, although Root is disk
	Lacks     string          `json:"lacks,omitempty"`    // what must be installed in its image
	Warnings  []string        `json:"warnings,omitempty"` // what is probably a mistake

	// Unreleased is the data that a wipe setting would erase and may not. It is the reason for Refusal or Fallback.
	Unreleased []diskplan.Data `json:"unreleased,omitempty"`

	erased []diskplan.Data // see diskplan.Plan
}

// An input is what the configuration gives to the next boot of a node.
type input struct {
	layout fleet.DiskLayout
	key    string             // the same for equal layouts; "" for the zero one
	image  fleet.ImageRef     // zero if the layout uses no disk, or the node cannot boot
	kernel string             // its release
	of     fleet.ImageVersion // with that kernel
}

// An inputKey is the same for equal inputs.
type inputKey struct {
	layout, kernel string
	image          fleet.ImageRef
}

func (in input) id() inputKey { return inputKey{in.key, in.kernel, in.image} }

// A forecaster makes forecasts for one state. What does not depend on a machine is computed once for equal inputs.
type forecaster struct {
	Source
	state   fleet.State
	resolve func(string) (fleet.Node, bool)
	invalid map[string]error // by input.key
	lacks   map[inputKey]string
	hides   map[inputKey][]string
	earlier map[fleet.Revision]fleet.State
}

func (s Source) forecaster(state fleet.State) *forecaster {
	return &forecaster{
		Source:  s,
		state:   state,
		resolve: state.Resolver(),
		invalid: map[string]error{},
		lacks:   map[inputKey]string{},
		hides:   map[inputKey][]string{},
		earlier: map[fleet.Revision]fleet.State{},
	}
}

// Forecasts returns a forecast for each of some nodes of a state, without Running. A node that is held has the disk
// settings of its hold.
func (s Source) Forecasts(ctx context.Context, state fleet.State, nodes []string) []Forecast {
	f := s.forecaster(state)
	all := make([]Forecast, 0, len(nodes))
	for _, name := range nodes {
		in, next := f.nextInput(name)
		one := f.plan(name, in)
		if w, _ := state.Wipe(name); w.IsOpen() && w.Result != nil {
			one.Steps, one.Fallback = nil, ""
			one.Refusal = "its wipe has failed; order another one, or cancel it"
		}
		one.Lacks = f.lacking(ctx, in)
		one.Warnings = slices.Concat(one.Warnings, f.hidden(ctx, in), encryptionGaps(next.Settings))
		all = append(all, one)
	}
	return all
}

// nextInput returns the input of the next boot of a node, and the node with the settings of its hold.
func (f *forecaster) nextInput(name string) (input, fleet.Node) {
	n, _ := f.resolve(name)
	next := n
	if f.state.HeldAt(name) != 0 {
		next, _ = f.state.For(name).Resolve(name) // only nodes that existed are held
		next.LocalBoot = n.LocalBoot              // no hold keeps this setting
	}
	return f.inputOf(n, next.DiskLayout()), next
}

// latestInput returns the input of a node without regard to its hold. It is zero if there is no such node.
func (f *forecaster) latestInput(name string) input {
	n, _ := f.resolve(name)
	return f.inputOf(n, n.DiskLayout())
}

func (f *forecaster) inputOf(n fleet.Node, layout fleet.DiskLayout) input {
	if layout.IsZero() {
		return input{}
	}
	key, _ := json.Marshal(layout) // it comes from JSON
	in := input{layout: layout, key: string(key)}
	if name, v, err := f.state.BootVersion(f.state.WithArchOf(n, f.Ran.Of(n.Name))); err == nil && layout.UsesDisks() {
		in.image, in.kernel, in.of = fleet.ImageRef{Name: name, Version: v.Number}, v.KernelRelease, v
	}
	return in
}

// check returns what is wrong with a layout on any machine.
func (f *forecaster) check(in input) error {
	return memo.Get(f.invalid, in.key, func() error { return diskplan.Check(in.layout) })
}

// plan returns the forecast of a node without what depends on the contents of its image.
func (f *forecaster) plan(node string, in input) Forecast {
	one := Forecast{Name: node, Root: cmp.Or(in.layout.Root, fleet.RootOverlay), UsesDisks: in.layout.UsesDisks()}
	found, seen, known := f.Inventory(node)
	if known {
		one.Found, one.Seen = &found, seen
	}
	if w, ok := f.state.Wipe(node); ok && w.IsOpen() && w.Result == nil {
		for _, d := range w.Disks {
			one.Wiped = append(one.Wiped, d.Serial)
		}
	}
	err := f.check(in)
	if err == nil && known && one.UsesDisks {
		var plan diskplan.Plan
		next, o := atNextBoot(found, one.Wiped), diskplan.Options{ImageSize: in.of.Size()}
		if plan, err = diskplan.New(in.layout, next, o); len(plan.Unreleased()) > 0 {
			o.Released = f.released(node) // which costs more than a plan
			plan, err = diskplan.New(in.layout, next, o)
		}
		one.erased, one.Unreleased = plan.Erased, plan.Unreleased()
		one.Steps, one.Fallback, one.Warnings = plan.Steps, plan.NoCache, plan.Warnings
	}
	if err != nil {
		one.Steps, one.Fallback, one.Refusal = nil, "", err.Error()
	}
	return one
}

// atNextBoot returns an inventory as a boot will find it, once the disks with some serial numbers are blank.
func atNextBoot(found fleet.DiskInventory, wiped []string) fleet.DiskInventory {
	found.Disks = slices.Clone(found.Disks)
	for i, d := range found.Disks {
		if d.Remote == "" && (slices.Contains(wiped, d.Serial) || slices.Contains(wiped, d.WWID)) {
			found.Disks[i].Content, found.Disks[i].Partitions = fleet.DiskContent{}, nil
		}
	}
	return found
}

package diskcheck

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
)

// A Change is the states before and after a command.
type Change struct {
	Before, After fleet.State
	Nodes         []string // of After, whose settings or image it may change

	// Lenient turns refusals into warnings, for a change that brings what a site has lived with.
	Lenient bool
}

// maxWarnings bounds the warnings of one kind about a change.
const maxWarnings = 5

// Check returns a *fleet.Refusal if a change gives a node a layout that cannot work, and otherwise what its author
// should know. It looks only at the nodes whose layout or image changes. What was refused for the same reason before
// stops no change, and nothing does while disks are off.
func (s Source) Check(ctx context.Context, c Change) (warnings []string, err error) {
	before, after := s.forecaster(c.Before), s.forecaster(c.After)
	stored := sync.OnceValue(before.storedLayouts)
	strict := !c.Lenient && c.After.DisksEnabled()
	var notes, refused summary
	for _, name := range c.Nodes {
		n, _ := after.resolve(name)
		if doubts := doubtfulSettings(n.Settings); doubts != nil {
			was, _ := before.resolve(name)
			notes.addRisks(Forecast{Name: name, Warnings: added(doubts, doubtfulSettings(was.Settings))})
		}
		in := after.inputOf(n, n.DiskLayout())
		if !in.layout.UsesDisks() {
			continue
		}
		old := before.latestInput(name)
		if old.id() == in.id() {
			continue
		}
		f, was := after.plan(name, in), before.plan(name, old)
		isCopy := func() bool { return old.key == "" && stored()[in.key] } // as for a new or a renamed node
		// A release follows the layout that needs it.
		if reason := cmp.Or(f.Refusal, f.Fallback); strict && reason != "" && len(f.Unreleased) == 0 {
			had := cmp.Or(was.Refusal, was.Fallback)
			isOld := reason == had || had != "" && old.key == in.key
			if !isOld && (after.check(in) == nil || !isCopy()) {
				refused.add(Refused, f, reason)
			}
		}
		if reason := newVitalMount(old.layout, in.layout); strict && reason != "" && !isCopy() {
			refused.add(Refused, f, reason)
		}
		if len(refused.notes) > 0 {
			continue
		}
		if old.key == in.key { // only the image changes
			f = f.without(was)
		}
		f.Warnings = added(f.Warnings, was.Warnings)
		f.Warnings = append(f.Warnings, encryptionSwitch(old.layout, in.layout)...)
		f.Lacks = after.lacking(ctx, in)
		if hidden := after.hidden(ctx, in); hidden != nil {
			f.Warnings = append(f.Warnings, added(hidden, before.hidden(ctx, old))...)
		}
		notes.addRisks(f)
	}
	if len(refused.notes) > 0 {
		return nil, refusal(refused.notes)
	}
	return describe(notes.sorted(), c.After.DisksEnabled()), nil
}

// added returns those of all that are not in old.
func added[T comparable](all, old []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return slices.Contains(old, one) })
}

// doubtfulSettings returns the warnings about a resolved node that depend on neither its disks nor its image.
func doubtfulSettings(s fleet.Settings) []string {
	return append(idleSettings(s), encryptionGaps(s)...)
}

// idleSettings returns a warning for each disk setting of a resolved node that has no effect without another one.
func idleSettings(s fleet.Settings) (warnings []string) {
	if s.ScratchWipe != nil && *s.ScratchWipe && s.Scratch == "" {
		warnings = append(warnings, "scratch_wipe has no effect without scratch; choose disks with it, such as nvme")
	}
	if s.ContainerStorage == fleet.ContainersScratch {
		if _, ok := s.DiskLayout().ScratchFilesystem(); !ok {
			warnings = append(warnings,
				"container_storage has no effect without scratch; choose disks with it, such as nvme")
		}
	}
	if s.Root == fleet.RootDisk || s.Cache == "none" {
		return warnings
	}
	if s.Cache != "" && s.DiskLayout().Swap.Disks != s.Cache {
		warnings = append(warnings, "cache has no effect unless root is disk")
	}
	if s.CacheSize != "" {
		warnings = append(warnings, "cache_size has no effect unless root is disk")
	}
	return warnings
}

// without returns f without the risks that an earlier forecast has as well.
func (f Forecast) without(was Forecast) Forecast {
	f.UsesDisks = false // which does not depend on the image
	if f.Refusal == was.Refusal {
		f.Refusal = ""
	}
	if f.Fallback == was.Fallback {
		f.Fallback = ""
	}
	return f
}

// storedLayouts returns the keys of the layouts that nodes have.
func (f *forecaster) storedLayouts() map[string]bool {
	keys := map[string]bool{}
	for n := range f.state.Nodes() {
		keys[f.latestInput(n.Name).key] = true
	}
	return keys
}

// refusal returns the error for the first of some notes.
func refusal(notes []Note) error {
	first := notes[0]
	text := diskplan.NameNode(first.Text, first.Nodes[0])
	if len(first.Nodes) > 1 {
		text += "; likewise on " + fleet.NodeRange(first.Nodes[1:])
	}
	var others []string
	for _, n := range notes[1:] {
		others = append(others, n.Nodes...)
	}
	if others != nil {
		text += "; for other reasons on " + fleet.NodeRange(others)
	}
	node := fleet.Ref{Kind: fleet.ObjectNode, Name: first.Nodes[0]}
	return &fleet.Refusal{Object: node, Err: fmt.Errorf("%w disk layout: %s", fleet.ErrInvalid, text)}
}

// describe returns sorted notes as warnings. Beyond maxWarnings of a kind, it only names the nodes.
func describe(notes []Note, enabled bool) (warnings []string) {
	prefix := ""
	if !enabled {
		prefix = "once disks are on: "
		notes = slices.DeleteFunc(notes, func(n Note) bool { return n.Kind == Unknown })
	}
	for _, n := range Shorten(notes, maxWarnings) {
		warnings = append(warnings, prefix+n.String())
	}
	return warnings
}

// Shorten keeps the first sorted notes of each kind, and joins the others of that kind into one.
func Shorten(notes []Note, keep int) (short []Note) {
	count := map[Kind]int{}
	for _, n := range notes {
		switch count[n.Kind]++; {
		case count[n.Kind] <= keep:
			short = append(short, n)
		case count[n.Kind] == keep+1:
			const text = "likewise, with other details; see samara node disks NODES"
			short = append(short, Note{Kind: n.Kind, Nodes: slices.Clone(n.Nodes), Text: text})
		default:
			last := &short[len(short)-1]
			last.Nodes = append(last.Nodes, n.Nodes...)
		}
	}
	return short
}

package diskcheck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Kind is one kind of Note.
type Kind string

// The kinds of notes.
const (
	Destroys Kind = "destroys" // data is lost
	Refused  Kind = "refused"  // no disk is changed, and the node does not get ready
	Unknown  Kind = "unknown"  // the node has not reported its disks
	Lacks    Kind = "lacks"    // the image lacks a program or a module
	Doubtful Kind = "doubtful" // a setting is probably a mistake
	Fallback Kind = "fallback" // the node runs in RAM, although its root mode is disk
	Root     Kind = "root"     // the root mode changes
	SetUp    Kind = "set-up"   // the disks are set up, and no data is lost
	Unused   Kind = "unused"   // the disks are left alone
)

// kinds are the kinds of notes, the gravest first.
var kinds = [...]Kind{Destroys, Refused, Unknown, Lacks, Doubtful, Fallback, Root, SetUp, Unused}

// A Note is one thing that the next boot does on some nodes.
type Note struct {
	Kind  Kind     `json:"kind"`
	Nodes []string `json:"nodes"`
	Text  string   `json:"text"`

	// Example is the node whose disks Text names, if those of the others have other names or serial numbers.
	Example string `json:"example,omitempty"`
}

// String returns "NODES: TEXT".
func (n Note) String() string {
	text := n.Text
	if len(n.Nodes) > 0 { // one release takes any number of nodes
		const command = "samara disks release "
		text = strings.ReplaceAll(text, command+diskplan.AnyNode, command+phrase.ShellWord(hostlist.Fold(n.Nodes)))
	}
	text = fleet.NodeRange(n.Nodes) + ": " + text
	if n.Example != "" {
		text += " (as on " + n.Example + ")"
	}
	return text
}

// A summary collects notes. Nodes whose texts differ only in what identifies their disks share a note.
type summary struct {
	notes []Note
	at    map[string]int
}

func (s *summary) add(kind Kind, of Forecast, text string) {
	key := string(kind) + " " + of.Likeness(strings.Split(text, "; ")...)
	at, known := s.at[key]
	if !known {
		if at = len(s.notes); s.at == nil {
			s.at = map[string]int{}
		}
		s.notes, s.at[key] = append(s.notes, Note{Kind: kind, Text: text}), at
	}
	n := &s.notes[at]
	if n.Nodes = append(n.Nodes, of.Name); n.Text != text {
		n.Example = n.Nodes[0]
	}
}

// sorted returns the notes, the gravest first.
func (s *summary) sorted() []Note {
	slices.SortStableFunc(s.notes, func(a, b Note) int {
		return slices.Index(kinds[:], a.Kind) - slices.Index(kinds[:], b.Kind)
	})
	return s.notes
}

// addRisks adds what an administrator must know of a forecast before the boot.
func (s *summary) addRisks(f Forecast) {
	if f.Refusal != "" {
		s.add(Refused, f, "the next boot changes no disk, and does not get ready: "+f.Refusal)
	} else if f.UsesDisks && f.Found == nil {
		s.add(Unknown, f, "no disks were reported yet, so the layout is checked only at the next boot")
	}
	if f.Fallback != "" {
		s.add(Fallback, f, "the next boot runs in RAM: "+f.Fallback)
	}
	if f.Lacks != "" {
		s.add(Lacks, Forecast{Name: f.Name}, f.Lacks)
	}
	for _, warning := range f.Warnings {
		s.add(Doubtful, Forecast{Name: f.Name}, warning)
	}
}

// Summarize returns what changes at the next boot of nodes when disks are switched on or off.
func Summarize(all []Forecast, enable bool) []Note {
	var s summary
	for _, f := range all {
		from, to := fleet.RootOverlay, f.Root
		if enable {
			s.addRisks(f)
		} else {
			from, to = to, from
		}
		if from != to {
			s.add(Root, Forecast{Name: f.Name}, fmt.Sprintf("the root mode changes from %s to %s", from, to))
		}
		switch {
		case f.UsesDisks && !enable:
			s.add(Unused, f, "the next boot sets up no disk, scratch or swap; the data stays on the disks")
		case f.destruction() != "":
			s.add(Destroys, f, "the next boot erases what was made or released for that; "+f.destruction())
		case len(f.Steps) > 0:
			s.add(SetUp, f, "the next boot sets up the disks, and destroys no data")
		}
	}
	return s.sorted()
}

// destruction returns the steps that destroy data, or "".
func (f Forecast) destruction() string {
	var texts []string
	for _, step := range f.Steps {
		if step.Destroys {
			texts = append(texts, DescribeStep(step))
		}
	}
	return strings.Join(texts, "; ")
}

// DescribeStep returns a step with the device that it is about.
func DescribeStep(s diskplan.Step) string {
	if s.Serial == "" {
		return s.Device + ": " + s.Text
	}
	return s.Device + " (" + s.Serial + "): " + s.Text
}

// Likeness returns a key that is the same for the texts of nodes of one kind: it has the models of the disks of f in
// place of their names and serial numbers, and does not depend on the order of the texts.
func (f Forecast) Likeness(texts ...string) string {
	type name struct{ text, kind string }
	var names []name
	if f.Found != nil {
		for _, d := range f.Found.Disks {
			kind := "\x00" + string(d.Kind) + d.Model + "\x00"
			names = append(names, name{d.Name, kind}, name{d.Serial, kind}, name{d.WWID, kind})
		}
		for _, a := range f.Found.Arrays {
			names = append(names, name{a.Name, "\x00"})
		}
	}
	slices.SortStableFunc(names, func(a, b name) int { return cmp.Compare(len(b.text), len(a.text)) }) // sdaa, then sda
	key := strings.Join(texts, "\n")
	for _, n := range names {
		if len(n.text) > 2 { // a shorter one may be part of any word or number
			key = strings.ReplaceAll(key, n.text, n.kind)
		}
	}
	lines := strings.Split(key, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// Losses returns warnings about the pending wipes of nodes, and about their layouts that wait for a release.
func (s Source) Losses(ctx context.Context, state fleet.State, nodes []string) (warnings []string) {
	s.Contents = nil // which may take minutes
	all := s.Forecasts(ctx, state, nodes)
	wiped := map[int][]string{} // by the number of disks
	for _, f := range all {
		if len(f.Wiped) > 0 {
			wiped[len(f.Wiped)] = append(wiped[len(f.Wiped)], f.Name)
		}
	}
	for _, count := range slices.Sorted(maps.Keys(wiped)) {
		disks := phrase.Count(count, "disk")
		warnings = append(warnings, fleet.NodeRange(wiped[count])+": the next boot ERASES "+disks+", by a pending wipe")
	}
	if !state.DisksEnabled() {
		return warnings
	}
	var waiting []string
	for _, f := range all {
		if len(f.Unreleased) > 0 {
			waiting = append(waiting, f.Name)
		}
	}
	if waiting != nil {
		const text = "the next boot cannot set up the disks, since they hold data that nobody has released; " +
			"see samara disks release " + diskplan.AnyNode + " --dry-run"
		warnings = append(warnings, Note{Nodes: waiting, Text: text}.String())
	}
	return warnings
}

package migrate

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/difference"
)

// An Outcome is what became of something in the files of a site.
type Outcome string

// The outcomes, in the order of a report.
const (
	Unsupported Outcome = "not possible with Samara"
	NotTaken    Outcome = "not taken over"
	InImages    Outcome = "found in images"
	Unresolved  Outcome = "host names that were not confirmed"
	Kept        Outcome = "not updated, because it was changed here"
	NotApplied  Outcome = fleet.NotApplied
	DisksOff    Outcome = "stored, not applied while disks are off (see samara disks enable)"
	SwitchedOff Outcome = "stored, not applied until it is switched on"
	OtherDHCP   Outcome = difference.OtherDHCP
	OnDisks     Outcome = "applied to local disks at the next boot (see samara node disks NODES)"
	OwnDisk     Outcome = "booted from their own disks"
	Changed     Outcome = "changed"
)

// order returns the place of o in a report.
func (o Outcome) order() int {
	return slices.Index([]Outcome{
		Unsupported, NotTaken, InImages, Unresolved, Kept, NotApplied,
		SwitchedOff, OtherDHCP, DisksOff, OnDisks, OwnDisk, Changed,
	}, o)
}

// A Finding is something that is not the same after an import, for all nodes and profiles of which the same is to be said.
type Finding struct {
	Outcome  Outcome `json:"outcome"`
	File     string  `json:"file,omitempty"`
	Line     int     `json:"line,omitempty"` // the first; 0 is the file as a whole
	Nodes    string  `json:"nodes,omitempty"`
	Profiles string  `json:"profiles,omitempty"` // separated by commas
	Field    string  `json:"field,omitempty"`
	Text     string  `json:"text,omitempty"`
}

// String returns FILE:LINE: OBJECTS: FIELD: TEXT.
func (f Finding) String() string {
	var parts []string
	if f.File != "" && f.Line > 0 {
		parts = append(parts, fmt.Sprintf("%s:%d", f.File, f.Line))
	} else if f.File != "" {
		parts = append(parts, f.File)
	}
	switch {
	case f.Profiles != "" && f.Nodes != "":
		parts = append(parts, "profile "+f.Profiles+", node "+f.Nodes)
	case f.Profiles != "":
		parts = append(parts, "profile "+f.Profiles)
	case f.Nodes != "":
		parts = append(parts, "node "+f.Nodes)
	}
	for _, text := range []string{f.Field, f.Text} {
		if text != "" {
			parts = append(parts, text)
		}
	}
	return strings.Join(parts, ": ")
}

// WriteReport writes findings for people, below a title for each outcome.
func WriteReport(w io.Writer, findings []Finding) error {
	var last Outcome
	for _, f := range slices.SortedStableFunc(slices.Values(findings), func(a, b Finding) int { return a.Outcome.order() - b.Outcome.order() }) {
		if f.Outcome != last {
			last = f.Outcome
			if _, err := fmt.Fprintf(w, "%s%s:\n", strings.ToUpper(string(last[:1])), last[1:]); err != nil {
				return err
			}
		}
		if _, err := fmt.Fprintf(w, "  %s\n", f); err != nil {
			return err
		}
	}
	return nil
}

// A Report collects findings while files are read and converted.
type Report struct {
	notes []note
}

type note struct {
	Finding // without objects
	of      fleet.Ref
}

// Clone returns a copy of r that shares nothing with it.
func (r *Report) Clone() Report { return Report{slices.Clone(r.notes)} }

// Add notes a finding about a field of an object. Any of file, line, of and field may be zero.
func (r *Report) Add(o Outcome, file string, line int, of fleet.Ref, field, text string) {
	r.notes = append(r.notes, note{Finding{Outcome: o, File: file, Line: line, Field: field, Text: text}, of})
}

// Findings returns what was noted. Notes that differ only in object and line are one finding.
func (r *Report) Findings() []Finding {
	nodes, profiles, lines := map[Finding][]string{}, map[Finding][]string{}, map[Finding]int{}
	for _, n := range r.notes {
		line := n.Line
		n.Line = 0
		if first, again := lines[n.Finding]; !again || line < first {
			lines[n.Finding] = line
		}
		switch n.of.Kind {
		case fleet.ObjectNode:
			nodes[n.Finding] = append(nodes[n.Finding], n.of.Name)
		case fleet.ObjectProfile:
			profiles[n.Finding] = append(profiles[n.Finding], n.of.Name)
		}
	}
	all := make([]Finding, 0, len(lines))
	for f, line := range lines {
		slices.Sort(profiles[f])
		names := strings.Join(slices.Compact(profiles[f]), ",")
		if len(nodes[f]) > 0 {
			f.Nodes = hostlist.Fold(nodes[f])
		}
		f.Line, f.Profiles = line, names
		all = append(all, f)
	}
	slices.SortFunc(all, func(a, b Finding) int {
		return cmp.Or(a.Outcome.order()-b.Outcome.order(), cmp.Compare(a.File, b.File),
			cmp.Compare(a.Line, b.Line), cmp.Compare(a.Field, b.Field), cmp.Compare(a.Text, b.Text))
	})
	return all
}

package events

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/overlay"
)

// changesOrigin is the origin of changes of the replicated state, which are numbered by their revisions. Each
// controller derives them from its own replica, with the same IDs, so each appears once.
const changesOrigin = "revision"

// AddChanges adds an event for each record in the history of a state that l has not seen. The log keeps them after
// the history has dropped them.
func (l *Log) AddChanges(state fleet.State) {
	l.historyMu.Lock()
	defer l.historyMu.Unlock()
	var fresh []Event
	then := state
	for r := range state.History() {
		if r.Revision <= l.revision {
			break
		}
		id, recent := ID{changesOrigin, uint64(r.Revision)}, r.At.After(l.opened)
		l.mu.Lock()
		_, has := l.find(id, r.At)
		l.mu.Unlock()
		if has && !recent {
			continue
		}
		if needsEarlierState(r) {
			if earlier, err := then.At(r.Revision); err == nil { // the history has each of its own revisions
				then = earlier
			}
		}
		nodes := Fold(nodesOf(r, then))
		undo, why := difference.UndoOf(r)
		fresh = append(fresh, Event{
			ID:        id,
			Time:      r.At,
			Kind:      KindChange,
			User:      r.Author,
			Nodes:     nodes,
			NodeCount: len(nodes.Names()),
			Text:      strings.TrimPrefix(undo.Describe()+"; "+describe(r), "; "),
			Revision:  r.Revision,
			Message:   why,
		})
	}
	l.revision = max(l.revision, state.Revision())
	slices.Reverse(fresh)
	for _, e := range fresh {
		if e.Time.After(l.opened) {
			l.print(e.cleaned())
		}
	}
	l.insert(fresh)
}

// needsEarlierState reports whether the nodes of a record depend on the configuration of its time.
func needsEarlierState(r fleet.Record) bool {
	isShared := func(c fleet.Change) bool { return c.Kind == fleet.ObjectProfile || c.Kind == fleet.ObjectOverlay }
	o := r.Operation
	_, promotes := o.Replaced()
	return slices.ContainsFunc(r.Changed, isShared) || promotes || o != nil && o.Kind == string(KindProblem)
}

// nodesOf returns the nodes that a record changed, that use a profile, an overlay or the current version of an image
// that it changed, or whose rollout or silence it is about. then has the configuration as it was after it.
func nodesOf(r fleet.Record, then fleet.State) []string {
	var nodes, profiles, overlays []string
	for _, c := range r.Changed {
		switch c.Kind {
		case fleet.ObjectNode:
			nodes = append(nodes, c.Name)
		case fleet.ObjectProfile:
			profiles = append(profiles, c.Name)
		case fleet.ObjectOverlay:
			overlays = append(overlays, c.Name)
		}
	}
	nodes = append(nodes, overlay.NodesUsing(then, overlays)...)
	if len(profiles) > 0 {
		nodes = append(nodes, then.NodesUsing(profiles...)...)
	}
	if was, ok := r.Operation.Replaced(); ok {
		for n := range then.ResolveAll() {
			if n.Image == (fleet.ImageRef{Name: was.Name}) {
				nodes = append(nodes, n.Name)
			}
		}
	}
	switch o := r.Operation; {
	case o == nil:
	case o.Kind == fleet.ObjectNode:
		list, _, _ := strings.Cut(o.Name, " ") // a long list ends with "and 7 more"
		nodes = append(nodes, Nodes(list).Names()...)
	case o.Kind == string(KindProblem): // see fleet.Silence.Describe
		for _, word := range strings.Split(o.Name, " of ")[1:] {
			list, _, _ := strings.Cut(word, " ")
			nodes = append(nodes, slices.DeleteFunc(Nodes(list).Names(), func(name string) bool {
				_, isNode := then.Node(name)
				return !isNode
			})...)
		}
	case o.Kind == fleet.ObjectImage && strings.Contains(o.Name, " on "): // a prefetch
		nodes = append(nodes, Nodes(strings.Fields(o.Name)[2]).Names()...)
	case o.Kind == fleet.ObjectRollout || o.Kind == fleet.ObjectOperation:
		if one, ok := then.Outage(o.Name); ok {
			nodes = append(nodes, slices.Concat(one.Waves...)...)
		} else if one, ok := then.Rollout(o.Name); ok && !one.Started.After(r.At) { // a later one may have its name
			nodes = append(nodes, slices.Concat(one.Waves...)...)
		}
	}
	return nodes
}

// describe returns "set node n[1-6] (rack); add profile gpu".
func describe(r fleet.Record) string {
	parts, rest := difference.DescribeRenames(difference.NewNames(r.Changed), difference.Summarize(r.Changed, math.MaxInt))
	for _, n := range rest {
		parts = append(parts, strings.TrimSpace(n.Action+" "+n.Kind+" "+fleet.FoldNames(n.Names))+n.DescribeFields())
	}
	if r.Operation != nil {
		parts = append(parts, DescribeOperation(*r.Operation))
	}
	return strings.Join(parts, "; ")
}

// DescribeOperation returns "promote image debian:4 (was 3)".
func DescribeOperation(o fleet.Operation) string {
	text := strings.TrimSpace(o.Action + " " + o.Kind + " " + o.Name)
	switch {
	case o.Nodes != "":
		text += " (" + string(o.Role) + " of " + o.Nodes + ")"
	case o.Role != "":
		text += " (" + string(o.Role) + ")"
	case !o.Promoted.IsZero():
		text += fmt.Sprintf("; promote image %s (was %d)", o.Promoted, o.Was)
	case o.Was != 0:
		text += fmt.Sprintf(" (was %d)", o.Was)
	}
	return text
}

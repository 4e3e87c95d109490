package fleet

import (
	"fmt"
	"slices"
	"time"
)

// A Silence hides one kind of problem for a time. Its end is a time: nothing has to be proposed for it to expire.
type Silence struct {
	Code   string    `json:"code"`            // of the problem
	Nodes  []string  `json:"nodes,omitempty"` // sorted; none: all problems of that code, also those of no node
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
	Author string    `json:"author,omitempty"`
}

// Limits on silences.
const (
	MaxSilences      = 1000
	maxSilenceReason = 512 // bytes
)

// Covers reports whether s is about a problem of a node; "" is a problem of no node.
func (s Silence) Covers(code, node string) bool {
	if s.Code != code {
		return false
	}
	_, listed := slices.BinarySearch(s.Nodes, node)
	return listed || len(s.Nodes) == 0
}

// Silences returns the silences that have not expired at a time, the oldest first.
func (s State) Silences(now time.Time) []Silence {
	return slices.DeleteFunc(slices.Clone(s.silences), func(one Silence) bool { return !now.Before(one.Until) })
}

// SilenceProblem adds a silence. It replaces earlier ones of that code for the same nodes, and all of them if it names
// no node.
type SilenceProblem struct {
	Code   string    `json:"code"`
	Nodes  []string  `json:"nodes,omitempty"`
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
}

// Kind implements Command.
func (SilenceProblem) Kind() string { return "problem.silence" }

func (c SilenceProblem) apply(s State, e entryContext) (State, error) {
	if err := CheckName("problem", c.Code); err != nil {
		return s, err
	}
	if err := checkText("reason", c.Reason, maxSilenceReason); err != nil {
		return s, err
	}
	if c.Reason == "" || !c.Until.After(e.at) {
		return s, fmt.Errorf("%w silence: it needs a reason, and an end in the future", ErrInvalid)
	}
	for _, name := range c.Nodes {
		if _, ok := s.Node(name); !ok {
			return s, fmt.Errorf("node %s: %w", name, ErrNotFound)
		}
	}
	nodes := slices.Compact(slices.Sorted(slices.Values(c.Nodes)))
	others, _ := withoutSilences(s.Silences(e.at), c.Code, nodes)
	if len(others) >= MaxSilences {
		return s, fmt.Errorf("%w silence: there are %d already; end some, or silence several nodes at once",
			ErrInvalid, len(others))
	}
	s.silences = append(others, Silence{c.Code, nodes, c.Until.UTC(), c.Reason, e.author})
	s.operation = silenceOperation("silence", c.Code, nodes)
	return s, nil
}

// UnsilenceProblem ends the silences of a code for some nodes, or all of them if it names no node.
type UnsilenceProblem struct {
	Code  string   `json:"code"`
	Nodes []string `json:"nodes,omitempty"`
}

// Kind implements Command.
func (UnsilenceProblem) Kind() string { return "problem.unsilence" }

func (c UnsilenceProblem) apply(s State, e entryContext) (State, error) {
	nodes := slices.Sorted(slices.Values(c.Nodes))
	others, found := withoutSilences(s.Silences(e.at), c.Code, nodes)
	if slices.ContainsFunc(others, func(one Silence) bool { return one.Covers(c.Code, "") }) {
		return s, fmt.Errorf("%w nodes: %s is silenced for all nodes; leave the nodes out to end that",
			ErrInvalid, c.Code)
	}
	if !found {
		return s, fmt.Errorf("silence of %.64q: %w; samara problem silences lists them", c.Code, ErrNotFound)
	}
	s.silences, s.operation = others, silenceOperation("unsilence", c.Code, nodes)
	return s, nil
}

// withoutSilences returns all without the silences of a code for some sorted nodes; for none, without any of that code.
// It reports whether it has removed something.
func withoutSilences(all []Silence, code string, nodes []string) (rest []Silence, removed bool) {
	ended := Silence{Code: code, Nodes: nodes}
	for _, one := range all {
		if len(one.Nodes) == 0 && ended.Covers(one.Code, "") {
			removed = true
			continue
		}
		had := len(one.Nodes)
		one.Nodes = slices.DeleteFunc(slices.Clone(one.Nodes), func(n string) bool { return ended.Covers(one.Code, n) })
		removed = removed || len(one.Nodes) < had
		if had == 0 || len(one.Nodes) > 0 {
			rest = append(rest, one)
		}
	}
	return rest, removed
}

func silenceOperation(action, code string, nodes []string) *Operation {
	if len(nodes) > 0 {
		code += " of " + FoldNames(nodes)
	}
	return &Operation{Kind: "problem", Name: code, Action: action}
}

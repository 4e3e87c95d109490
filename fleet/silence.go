package fleet

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Silence hides one kind of problem for a time. Its end is a time: nothing has to be proposed for it to expire.
type Silence struct {
	Code    string    `json:"code"`              // of the problem
	Subject string    `json:"subject,omitempty"` // of the problem, such as a controller or a rollout; "": any
	Nodes   []string  `json:"nodes,omitempty"`   // sorted; none: all problems of that code, also those of no node
	Until   time.Time `json:"until"`
	Reason  string    `json:"reason"`
	Author  string    `json:"author,omitempty"`
}

// Limits on silences.
const (
	MaxSilences    = 1000
	maxSilenceText = 512 // bytes of a reason, and of a subject
)

// Covers reports whether s is about a problem of a subject and a node. Either is "" if the problem has none.
func (s Silence) Covers(code, subject, node string) bool {
	if s.Code != code || s.Subject != "" && s.Subject != subject {
		return false
	}
	_, listed := slices.BinarySearch(s.Nodes, node)
	return listed || len(s.Nodes) == 0
}

// Silences returns the silences that have not expired at a time, the oldest first.
func (s State) Silences(now time.Time) []Silence {
	return slices.DeleteFunc(slices.Clone(s.silences), func(one Silence) bool { return !now.Before(one.Until) })
}

// SilenceProblem adds a silence. It replaces the earlier ones of that code, as far as it covers them.
type SilenceProblem struct {
	Code    string    `json:"code"`
	Subject string    `json:"subject,omitempty"`
	Nodes   []string  `json:"nodes,omitempty"`
	Until   time.Time `json:"until"`
	Reason  string    `json:"reason"`
}

// Kind implements Command.
func (SilenceProblem) Kind() string { return "problem.silence" }

func (c SilenceProblem) apply(s State, e entryContext) (State, error) {
	if err := CheckName("problem", c.Code); err != nil {
		return s, err
	}
	if err := checkText("subject", c.Subject, maxSilenceText); err != nil {
		return s, err
	}
	if err := checkText("reason", c.Reason, maxSilenceText); err != nil {
		return s, err
	}
	if strings.TrimSpace(c.Reason) == "" || !c.Until.After(e.at) {
		return s, fmt.Errorf("%w silence: it needs a reason, and an end in the future", ErrInvalid)
	}
	for _, name := range c.Nodes {
		if _, ok := s.Node(name); !ok {
			return s, fmt.Errorf("node %s: %w", name, ErrNotFound)
		}
	}
	nodes := slices.Compact(slices.Sorted(slices.Values(c.Nodes)))
	added := Silence{c.Code, c.Subject, nodes, c.Until.UTC(), c.Reason, e.author}
	others, _ := added.removeFrom(s.Silences(e.at))
	if len(others) >= MaxSilences {
		return s, fmt.Errorf("%w silence: there are %d already; end some, or silence several nodes at once",
			ErrInvalid, len(others))
	}
	s.silences, s.operation = append(others, added), added.operation("silence")
	return s, nil
}

// UnsilenceProblem ends the silences of a code for a subject and some nodes. If it names neither, it ends all.
type UnsilenceProblem struct {
	Code    string   `json:"code"`
	Subject string   `json:"subject,omitempty"`
	Nodes   []string `json:"nodes,omitempty"`
}

// Kind implements Command.
func (UnsilenceProblem) Kind() string { return "problem.unsilence" }

func (c UnsilenceProblem) apply(s State, e entryContext) (State, error) {
	ended := Silence{Code: c.Code, Subject: c.Subject, Nodes: slices.Sorted(slices.Values(c.Nodes))}
	others, found := ended.removeFrom(s.Silences(e.at))
	if slices.ContainsFunc(others, func(one Silence) bool { return one.Covers(c.Code, c.Subject, "") }) {
		return s, fmt.Errorf("%w request: a silence of %s covers more than that; name only the code to end all",
			ErrInvalid, c.Code)
	}
	if !found {
		return s, fmt.Errorf("silence %.200q: %w; samara problem silences lists them", ended.String(), ErrNotFound)
	}
	s.silences, s.operation = others, ended.operation("unsilence")
	return s, nil
}

// removeFrom returns other silences without what s covers, and whether it has removed something.
func (s Silence) removeFrom(others []Silence) (rest []Silence, removed bool) {
	for _, one := range others {
		covered := func(node string) bool { return s.Covers(one.Code, one.Subject, node) }
		if len(one.Nodes) == 0 && covered("") {
			removed = true
			continue
		}
		had := len(one.Nodes)
		one.Nodes = slices.DeleteFunc(slices.Clone(one.Nodes), covered)
		removed = removed || len(one.Nodes) < had
		if had == 0 || len(one.Nodes) > 0 {
			rest = append(rest, one)
		}
	}
	return rest, removed
}

// String returns what s covers, such as "node-silent of n[1-4]" or "controller-down with subject head2".
func (s Silence) String() string {
	text := Silence{Code: s.Code, Nodes: s.Nodes}.Describe()
	if s.Subject != "" {
		text += " with subject " + s.Subject
	}
	return text
}

// Describe returns the name of s in the history, such as "node-silent of n[1-4]". A subject reads like a node there.
func (s Silence) Describe() string {
	text := s.Code
	for _, part := range []string{s.Subject, FoldNames(s.Nodes)} {
		if part != "" {
			text += " of " + part
		}
	}
	return text
}

func (s Silence) operation(action string) *Operation {
	return &Operation{Kind: "problem", Name: s.Describe(), Action: action}
}

// Package problem finds what is wrong with a cluster. One list of checks turns Facts into problems, which the status,
// the explanation of a node, the metrics and the events all show. A Monitor adds since when each problem exists.
package problem

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A Problem needs the attention of an administrator. Nodes with the same reason share one.
type Problem struct {
	Code     Code      `json:"code"`
	Severity Severity  `json:"severity"`
	Subject  string    `json:"subject,omitempty"` // what it is about besides nodes: a controller, a rollout, a network
	Nodes    []string  `json:"nodes"`             // all that have it, also if What names only some
	Since    time.Time `json:"since,omitzero"`    // when the first of them got it
	What     string    `json:"what"`              // the reason
	Fix      string    `json:"fix"`               // a command to type or a thing to do

	Remedies []Remedy       `json:"remedies,omitempty"` // the parts of Fix that a program can carry out
	Silence  *fleet.Silence `json:"silence,omitempty"`  // that hides it, without its nodes
}

// A Code names a kind of problem. Codes are stable: alert rules and silences have them.
type Code string

// A Severity is how urgent a kind of problem is.
type Severity string

// The severities.
const (
	Warning  Severity = "warning"  // some nodes are affected, or the cluster is at risk
	Critical Severity = "critical" // changes are refused, or sound machines cannot boot
)

// A finding is a problem of one node, or one that has no node.
type finding struct {
	key
	what  nodestate.Reason // of Text and Pattern, a check may set only the latter
	fix   string           // with nodestate.Names for a selection of the nodes, and nextCommand
	since time.Time        // zero if the facts do not show it

	remedies []remedy
	secret   string // replaces the pattern of what for those who may read secrets
}

// A key identifies a problem of one node over time, while its reason may change.
type key struct {
	code          Code
	subject, node string
}

func (k key) isCoveredBy(s fleet.Silence) bool { return s.Covers(string(k.code), k.subject, k.node) }

// report returns the finding of a problem without nodes.
func report(subject, what, fix string, remedies ...remedy) finding {
	return finding{key: key{subject: subject}, what: nodestate.Reason{Pattern: what}, fix: fix, remedies: remedies}
}

// of returns f for each of some nodes, and f itself if there are none.
func (f finding) of(nodes []string) []finding {
	all := slices.Repeat([]finding{f}, max(1, len(nodes)))
	for i, name := range nodes {
		all[i].node = name
	}
	return all
}

// A Result is what the checks have found at one time.
type Result struct {
	findings []finding // in the order of the checks
	silences []fleet.Silence
}

// Check runs all checks. Only a Monitor knows since when every problem exists.
func Check(facts Facts) Result {
	r := Result{silences: facts.State.Silences(facts.Now)}
	for _, k := range Kinds() {
		for _, f := range k.check(facts) {
			f.code = k.Code
			r.findings = append(r.findings, f)
		}
	}
	return r
}

// Hides reports whether a silence covers any of the problems.
func (r Result) Hides(s fleet.Silence) bool {
	return slices.ContainsFunc(r.findings, func(f finding) bool { return f.isCoveredBy(s) })
}

// A Query selects problems. The zero value selects those that a viewer finds in the status.
type Query struct {
	Code     Code   // only that kind, and every problem of it; otherwise a kind with many reasons is cut short
	Node     string // only those of that node, and as if no other node had them
	Silenced bool   // those that a silence hides, instead of the others
	Secrets  bool   // with reasons that may reveal a secret

	Among map[string]bool // if not nil: only those of these nodes, and as if no other node had them
}

// Problems returns the problems that q selects, critical ones first. The result is never nil.
func (r Result) Problems(q Query) []Problem {
	selected := slices.DeleteFunc(slices.Clone(r.findings), func(f finding) bool {
		return q.Code != "" && f.code != q.Code || q.Node != "" && f.node != q.Node ||
			q.Among != nil && !q.Among[f.node]
	})
	all := []Problem{}
	for _, k := range Kinds() {
		at := slices.IndexFunc(selected, func(f finding) bool { return f.code != k.Code })
		if at < 0 {
			at = len(selected)
		}
		groups := slices.DeleteFunc(group(selected[:at], r.silences), func(g alike) bool {
			return (g.silence != nil) != q.Silenced
		})
		selected = selected[at:]
		if len(groups) > maxOfKind+1 && q.Code == "" && q.Node == "" && !q.Silenced {
			groups = append(groups[:maxOfKind:maxOfKind], rest(k.Code, groups[maxOfKind:]))
		}
		for _, g := range groups {
			p := g.problem(q.Secrets)
			p.Severity = k.Severity
			all = append(all, p)
		}
	}
	slices.SortStableFunc(all, func(a, b Problem) int { return cmp.Compare(a.Severity, b.Severity) })
	return all
}

// maxOfKind is how many reasons of one kind a status has, so that it fits on a screen.
const maxOfKind = 8

// An alike is findings that differ only in their nodes. Its own fields are those of the first, with the earliest time.
type alike struct {
	finding
	nodes   []string
	silence *fleet.Silence
}

// group joins the findings that are alike. Those with most nodes come first.
func group(findings []finding, silences []fleet.Silence) []alike {
	type likeness struct {
		code                       Code
		subject, what, secret, fix string
		silence                    int
	}
	var all []alike
	index := map[likeness]int{}
	for _, f := range findings {
		silence := slices.IndexFunc(silences, f.isCoveredBy)
		like := likeness{f.code, f.subject, f.what.Pattern, f.secret, f.fix, silence}
		if _, known := index[like]; !known {
			index[like], all = len(all), append(all, alike{finding: f})
			if silence >= 0 {
				s := silences[silence]
				s.Nodes, all[len(all)-1].silence = nil, &s
			}
		}
		g := &all[index[like]]
		g.add(f.since, f.node)
	}
	slices.SortStableFunc(all, func(a, b alike) int { return len(b.nodes) - len(a.nodes) })
	return all
}

// add adds nodes that have had the problem since a time.
func (g *alike) add(since time.Time, nodes ...string) {
	if !since.IsZero() && (g.since.IsZero() || since.Before(g.since)) {
		g.since = since
	}
	for _, name := range nodes {
		if name != "" {
			g.nodes = append(g.nodes, name)
		}
	}
}

// rest returns one group in place of many of a kind.
func rest(code Code, groups []alike) alike {
	what := fmt.Sprintf("%d more problems of this kind, with other reasons", len(groups))
	all := alike{finding: report("", what, "samara problem list "+string(code))}
	all.code = code
	for _, g := range groups {
		all.add(g.since, g.nodes...)
	}
	return all
}

// problem returns g with the names of its nodes in its texts, and without its severity.
func (g alike) problem(secrets bool) Problem {
	nodes := append([]string{}, g.nodes...)
	slices.SortFunc(nodes, hostlist.Compare)
	nodes = slices.Compact(nodes)
	what := g.what.Pattern
	switch {
	case secrets && g.secret != "":
		what = g.secret
	case len(nodes) == 1 && g.what.Text != "":
		what = g.what.Text
	}
	names, argument := fleet.FoldNames(nodes), rules.NodesArgument(nodes)
	first := rules.NodesArgument(nodes[:min(len(nodes), 1)])
	what = strings.ReplaceAll(what, "samara console "+nodestate.Names, "samara console "+first)
	what = commandOnNodes.ReplaceAllString(what, "${1}"+argument)
	if len(nodes) > 1 {
		what = namingOnce(what)
	}
	what = strings.NewReplacer(nodestate.Names, names, nodeRange, fleet.NodeRange(nodes)).Replace(what)
	fix := strings.NewReplacer(nodestate.Names, argument, firstNode, first).Replace(g.fix)
	var remedies []Remedy
	on := target{nodes, hostlist.Fold(nodes)}
	for _, build := range g.remedies {
		r := build(on)
		remedies = append(remedies, r)
		fix = strings.Replace(fix, nextCommand, r.Command, 1)
	}
	if whole := phrase.ShellWord(on.selection); whole != argument { // it is too long to read
		fix = strings.ReplaceAll(fix, whole, argument)
	}
	return Problem{
		Code:     g.code,
		Subject:  g.subject,
		Nodes:    nodes,
		Since:    g.since.UTC(),
		What:     phrase.Blank(what, ""),
		Fix:      phrase.Blank(fix, ""),
		Remedies: remedies,
		Silence:  g.silence,
	}
}

// namingOnce returns the pattern of a reason in which only the first mention of its nodes lists them.
func namingOnce(pattern string) string {
	before, after, found := strings.Cut(pattern, nodestate.Names)
	if !found {
		return pattern
	}
	after = nodesInProse.ReplaceAllString(after, "$1 these nodes")
	return before + nodestate.Names + strings.ReplaceAll(after, nodestate.Names, "NODE") // such as in a path
}

// nodesInProse matches the nodes of a reason after a preposition.
var nodesInProse = regexp.MustCompile(`\b(between|for|from|of|on|to) (?:node )?` + regexp.QuoteMeta(nodestate.Names))

// commandOnNodes matches a command in a reason, up to the nodes that are its argument.
var commandOnNodes = regexp.MustCompile(`(samara (?:[a-z-]+ )+)` + regexp.QuoteMeta(nodestate.Names))

// firstNode stands in a fix for the first of the nodes, as the argument of a command that takes only one.
const firstNode = "{node}"

// nodeRange stands in a reason for "node n1" or "nodes n[1-4]".
const nodeRange = "{node range}"

// describe returns findings as problems, for the warnings of a change.
func describe(findings []finding) []Problem {
	var all []Problem
	for _, g := range group(findings, nil) {
		all = append(all, g.problem(false))
	}
	return all
}

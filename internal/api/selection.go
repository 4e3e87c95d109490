package api

import (
	"fmt"
	"iter"
	"net/http"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/overlay"
)

// This file evaluates the selections of nodes in requests, and keeps them to the user's limit.

// checkSelection refuses a selection with an exclusion that may be mistyped. The answer to a read only warns of it.
// Call it after the selection was evaluated without an error.
func (r *Request) checkSelection(text string) error {
	s, err := selection.Parse(text)
	if err != nil || !s.Excludes() {
		return nil
	}
	warnings := s.Warnings(r.Limit.Cluster(r.State, r.observer(r.State)))
	if len(warnings) > 0 && (r.Method != http.MethodGet || r.Has(forChangeParam)) {
		return fmt.Errorf("%w selection: %s", fleet.ErrInvalid, warnings[0])
	}
	r.warnings = append(r.warnings, warnings...)
	return nil
}

// observer returns what selections ask about the nodes of a state.
func (r *Request) observer(state fleet.State) selection.Observer {
	return r.maskedObserver(r.server.Observer(state))
}

// A chooser is patch.SelectNodes or patch.MatchNodes.
type chooser func(fleet.State, selection.Observer, string) ([]string, error)

// selectNodes returns the nodes of a selection, at least one: see chooseNodes.
func (r *Request) selectNodes(text string) ([]string, error) {
	names, err := r.chooseNodes(text, patch.SelectNodes)
	if err == nil && len(names) == 0 {
		return nil, r.errNoneOwn(fmt.Sprintf("%.100q", text))
	}
	return names, err
}

// chooseNodes returns the nodes of a selection in the state of a request, and checks it with checkSelection. A
// limited user may name only their own nodes. Of a rack, a group or a condition, they get their own.
func (r *Request) chooseNodes(text string, choose chooser) (names []string, err error) {
	if r.Limit.IsAll() {
		names, err = choose(r.State, r.observer(r.State), text)
	} else if err = r.permitNamed(text); err == nil {
		var warnings []string
		names, warnings, err = r.Limit.Select(r.State, r.observer(r.State), text)
		r.warnings = append(r.warnings, warnings...)
	}
	if err != nil {
		return nil, err
	}
	return names, r.checkSelection(text)
}

// selectedOrOwn returns the nodes that the query of r selects, or all that the caller sees if it has no selection.
// A selection may have names that no node has; nodesNamed refuses those.
func (r *Request) selectedOrOwn() ([]string, error) {
	if r.Has(selectParam) {
		return r.selectNodes(r.Param(selectParam))
	}
	return r.ownNodes(), nil
}

// selectedNodes returns the nodes that the query of r selects, in that order. With emptyParam, there may be none.
func (r *Request) selectedNodes() ([]fleet.Node, error) {
	mayBeEmpty, err := r.Flag(emptyParam)
	if err != nil {
		return nil, err
	}
	var names []string
	if text := r.Param(selectParam); mayBeEmpty {
		names, err = r.chooseNodes(text, patch.MatchNodes)
	} else {
		names, err = r.selectNodes(text)
	}
	if err != nil {
		return nil, err
	}
	return r.nodesNamed(names)
}

// nodesNamed returns nodes without the fields of their profiles. It refuses a name that no node has.
func (r *Request) nodesNamed(names []string) ([]fleet.Node, error) {
	nodes := make([]fleet.Node, len(names))
	for i, name := range names {
		n, ok := r.State.Node(name)
		if !ok {
			return nil, &fleet.Refusal{Object: fleet.Ref{Kind: fleet.ObjectNode, Name: name}, Err: fleet.ErrNotFound}
		}
		nodes[i] = n
	}
	return nodes, nil
}

// errNoneOwn returns the denial of something that has none of the caller's nodes.
func (r *Request) errNoneOwn(what string) error {
	return &access.Denial{
		User:   r.Author,
		Reason: fmt.Sprintf("the limit %s includes no node of %s", r.Limit, what),
		Advice: "samara node list shows your nodes, and an admin can add others",
	}
}

// ownNodes returns the names of all nodes that the caller sees, sorted.
func (r *Request) ownNodes() []string {
	return r.Limit.Keep(r.State, overlay.NodeNames(r.State))
}

// Node returns the node in r's path, without the fields of its profiles.
func (r *Request) Node() (fleet.Node, error) {
	name := r.PathValue("node")
	n, ok := r.State.Node(name)
	if !ok {
		return fleet.Node{}, fmt.Errorf("node %q: %w", name, fleet.ErrNotFound)
	}
	return n, nil
}

// resolve yields nodes of r's state with the fields of their profiles.
func (r *Request) resolve(nodes iter.Seq[fleet.Node]) iter.Seq[fleet.Node] {
	return func(yield func(fleet.Node) bool) {
		for n := range nodes {
			n, _ = r.State.Resolve(n.Name) // it was just there
			if !yield(n) {
				return
			}
		}
	}
}

// pageOf yields the nodes of one page, and sets r.next. A limit of 0 is none.
func (r *Request) pageOf(limit int) iter.Seq[fleet.Node] {
	return func(yield func(fleet.Node) bool) {
		last, taken, after := "", 0, r.Param(AfterParam)
		for n := range r.State.Nodes() {
			if n.Name <= after || !r.Limit.Has(r.State, n.Name) {
				continue
			}
			if limit != 0 && taken == limit {
				r.setNext(AfterParam, last)
				return
			}
			last, taken = n.Name, taken+1
			if !yield(n) {
				return
			}
		}
	}
}

// limitOf returns the limit that a request sets, or fallback if it sets none.
func limitOf(r *Request, fallback int) (int, error) {
	text := r.Param(limitParam)
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > maxPage {
		return 0, fmt.Errorf("%w %s %.40q: want 1 to %d", fleet.ErrInvalid, limitParam.Name, text, maxPage)
	}
	return n, nil
}

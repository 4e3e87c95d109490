package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/rules"
)

// precheck returns why an entry is not proposed although the state would accept it, or else what its author should
// know. These checks may change from one release to the next, which those of fleet.State.Apply may not.
func (s *Server) precheck(ctx context.Context, r *Request, entry fleet.Entry) (warnings []string, err error) {
	if warnings, err = s.checkFormat(ctx, r, entry); err != nil {
		return nil, err
	}
	edit, ok := entry.Command.(fleet.Edit)
	if !ok {
		return warnings, nil
	}
	if !r.restores {
		change, err := rules.NewChange(r.State, entry)
		if err != nil {
			return warnings, nil // the change itself is rejected, with the same reason
		}
		more, err := rules.Check(change)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, more...)
	}
	more, err := s.checkFiles(ctx, r, edit, entry.At)
	return append(warnings, more...), err
}

// checkFormat returns a warning if an entry raises the cluster's format, and an error if it cannot.
func (s *Server) checkFormat(ctx context.Context, r *Request, entry fleet.Entry) (warnings []string, err error) {
	if r.State.Format() >= fleet.Format {
		return nil, nil
	}
	format, feature := entry.Format()
	if format <= r.State.Format() {
		return nil, nil
	}
	if err := s.CheckFormat(ctx, entry); err != nil {
		return nil, err
	}
	return []string{fmt.Sprintf("%s raises the cluster's format from %d to %d: releases that read only up to format %d "+
		"can then no longer be installed on a controller", feature, r.State.Format(), format, format-1)}, nil
}

// notRendered is the warning of a viewer's dry run.
const notRendered = "overlays were not rendered, since templates can read secrets; " +
	"the dry run of an operator shows whether one fails"

// checkFiles returns why a node could not have its files after an edit, or a warning if the check takes too long.
// It renders nothing for a viewer: whether a template fails can depend on a secret, and on any field of the edit.
func (s *Server) checkFiles(ctx context.Context, r *Request, edit fleet.Edit, at time.Time) ([]string, error) {
	if s.CheckFiles == nil || !hasOverlays(r.State, edit) {
		return nil, nil
	}
	if !r.may(operators) {
		return []string{notRendered}, nil
	}
	after, err := r.State.Apply(fleet.Entry{Command: edit, At: at}, r.State.Revision()+1)
	if err != nil {
		return nil, nil // the change itself is rejected, with the same reason
	}
	limited, cancel := context.WithTimeout(ctx, requestTimeout/2)
	defer cancel()
	switch err := s.CheckFiles(limited, after, edit, r.Contents); {
	case errors.Is(err, fleet.ErrInvalid):
		return nil, err
	case limited.Err() != nil && ctx.Err() == nil:
		return []string{fmt.Sprintf("the overlays could not be rendered for all nodes within %s; samara overlay check says whether any fails", requestTimeout/2)}, nil
	}
	return nil, nil
}

// hasOverlays reports whether a site has overlays of its own, or gets one. Those that come with Samara need no check.
func hasOverlays(s fleet.State, e fleet.Edit) bool {
	for range s.Overlays() {
		return true
	}
	return slices.ContainsFunc(e.Puts, func(o fleet.Object) bool { return o.Overlay != nil })
}

// ruleProblems returns the stored values that this release would not accept: one problem for all objects of a kind
// that have the same one.
func ruleProblems(state fleet.State) []Problem {
	var order []rules.Violation
	names := map[rules.Violation][]string{}
	for _, v := range rules.Violations(state) {
		name := v.Object.Name
		if v.Object.Name = ""; names[v] == nil {
			order = append(order, v)
		}
		names[v] = append(names[v], name)
	}
	var all []Problem
	for _, v := range order[:min(len(order), maxNodeProblems)] {
		fix := "samara node edit " + hostlist.Fold(names[v])
		if v.Object.Kind == fleet.ObjectProfile {
			fix = "samara profile edit " + strings.Join(names[v], ",")
		}
		v.Object.Name = fleet.FoldNames(names[v])
		all = append(all, Problem{What: v.String(), Fix: fix})
	}
	return all
}

package api

import (
	"context"
	"fmt"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/overlay"
)

// precheck returns why an entry is not proposed although the state would accept it, or else what its author should
// know. These checks may change from one release to the next, which those of fleet.State.Apply may not.
func (s *Server) precheck(ctx context.Context, r *Request, entry fleet.Entry) (warnings []string, err error) {
	if warnings, err = s.checkFormat(ctx, r, entry); err != nil {
		return nil, err
	}
	switch c := entry.Command.(type) {
	case fleet.Edit, fleet.SetSecretFile, fleet.DeleteSecretFile, fleet.SetOverlayVersion:
	case fleet.PromoteImage, fleet.CopyImage:
	case fleet.EnableDisks:
		if !c.Enabled { // nothing may stop that
			return warnings, nil
		}
	default:
		return warnings, nil
	}
	change, err := rules.NewChange(r.State, entry)
	if err != nil {
		return warnings, nil // the change itself is rejected, with the same reason
	}
	switch entry.Command.(type) {
	case fleet.PromoteImage, fleet.CopyImage:
		all := overlay.NodeNames(change.After)
		warnings = append(warnings, s.secureBootWarnings(ctx, change.Before, change.After, all)...)
		more, err := s.checkDisks(r, imageDiskChange(change.Before, change.After))
		return append(warnings, more...), err
	}
	if err := checkRenames(change); err != nil {
		return nil, err
	}
	if r.restores {
		warnings = append(warnings, lostTPMWarnings(change)...)
	} else {
		more, err := rules.Check(change)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, more...)
	}
	warnings = append(warnings, rules.BMCWarnings(change, r.may(operators))...)
	if change.ChangesNodes() {
		warnings = append(warnings, rules.MachineWarnings(change, s.Now())...)
		warnings = append(warnings, s.secureBootWarnings(ctx, change.Before, change.After, change.Nodes)...)
		more, err := s.checkDisks(r, diskChange(change, r.restores || change.Edit.Import))
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, more...)
	}
	// Once the change is made, nothing is known of the nodes that it deletes.
	running, by := sync.OnceValue(s.running), difference.Comparer{Before: change.Before, After: change.After}
	runs := func(node string) bool { return !running()(node).IsZero() }
	warnings = append(warnings, by.RunningWarnings(change.Edit.Refs(), runs)...)
	more, err := s.proveFiles(r, change)
	return append(warnings, more...), err
}

// checkFormat returns a warning if an entry raises the cluster's format, and an error if it cannot.
func (s *Server) checkFormat(ctx context.Context, r *Request, entry fleet.Entry) (warnings []string, err error) {
	if warnings = FormatWarnings(r.State, entry); warnings == nil {
		return nil, nil
	}
	if err := s.CheckFormat(ctx, entry); err != nil {
		return nil, err
	}
	return warnings, nil
}

// FormatWarnings returns a warning if an entry raises the format of a state.
func FormatWarnings(state fleet.State, entry fleet.Entry) []string {
	if state.Format() >= fleet.Format {
		return nil
	}
	format, feature := entry.Format()
	if format <= state.Format() {
		return nil
	}
	return []string{fmt.Sprintf("%s raises the cluster's format from %d to %d: releases that read only up to format %d "+
		"can then no longer be installed on a controller", feature, state.Format(), format, format-1)}
}

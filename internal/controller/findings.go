package controller

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/precheck"
)

// findingWarnings returns the warnings that an import prints for its findings.
func findingWarnings(findings []fleet.Finding) (warnings []string) {
	for _, f := range findings {
		switch {
		case f.Status == fleet.FindingOK:
		case f.Fix == "":
			warnings = append(warnings, f.Message)
		default:
			warnings = append(warnings, f.Message+"; "+f.Fix)
		}
	}
	return warnings
}

// proposeVersion proposes an entry with a command that adds a version. Its findings need format 3: while the cluster
// cannot have that, the version is added without them, with a warning.
func proposeVersion(
	ctx context.Context, store stateStore, e fleet.Entry, add fleet.AddImageVersion, warn func(string),
) (fleet.Revision, error) {
	before := store.State()
	e.Command, e.ID = &add, rand.Text()
	rev, err := store.Propose(ctx, e)
	var notKept error
	if errors.Is(err, fleet.ErrFormat) && len(add.Version.Findings) > 0 {
		notKept, add.Version.Findings, e.ID = err, nil, rand.Text()
		rev, err = store.Propose(ctx, e)
	}
	if err != nil {
		return rev, err
	}
	if notKept != nil {
		warn(fmt.Sprintf("the findings of the GPU checks are not kept: %v", notKept))
	}
	for _, w := range precheck.FormatWarnings(before, e) {
		warn(w)
	}
	return rev, nil
}

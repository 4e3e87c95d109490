package precheck

import (
	"cmp"
	"context"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// checkDisks returns why the disks of a node would not work after a change, or else warnings and harms. A rollback and
// an import bring what a site has lived with, so only a harm stops them.
func (c Checker) checkDisks(ctx context.Context, change rules.Change) ([]string, error) {
	return c.judgeDisks(ctx, diskChange(change, c.Restores || change.Edit.Import), true)
}

// judgeDisks is checkDisks for any change. If that stores the releases of its harms, the warnings count on them.
func (c Checker) judgeDisks(ctx context.Context, disks diskcheck.Change, storesReleases bool) (_ []string, err error) {
	if len(disks.Nodes) == 0 {
		return nil, nil
	}
	defer patience.Step(ctx, "check disks")()
	harms, releases := c.Disks.Erasures(disks)
	if storesReleases {
		if disks.After, err = diskcheck.WithReleases(disks.After, releases); err != nil {
			return nil, err
		}
	}
	warnings, refusal := c.Disks.Check(ctx, disks)
	if err := cmp.Or(ctx.Err(), refusal); err != nil {
		return nil, err
	}
	return warnings, harm.Err(harms...)
}

// withReleases returns the result of a change with the releases that let nodes erase what its harms name.
func (c Checker) withReleases(ctx context.Context, r Result, change rules.Change) (Result, error) {
	edit, isEdit := r.Entry.Command.(fleet.Edit)
	disks := diskChange(change, true)
	if !slices.Contains(harm.KindsOf(r.Harms), fleet.HarmEraseData) { // then releases can only end
		lacksRelease := func(node string) bool { return change.Before.ReleasedData(node) == nil }
		disks.Nodes = slices.DeleteFunc(slices.Clone(disks.Nodes), lacksRelease)
	}
	if _, edit.Releases = c.Disks.Erasures(disks); !isEdit || edit.Releases == nil {
		return r, nil
	}
	raised := FormatWarnings(change.Before, r.Entry) != nil
	r.Entry.Command = edit
	if raises := FormatWarnings(change.Before, r.Entry); raises != nil {
		if !raised {
			r.Warnings = append(r.Warnings, raises...)
		}
		return r, c.CheckFormat(ctx, r.Entry)
	}
	return r, nil
}

// warnOfDisks is checkDisks for a change of images, which only a harm stops.
func (c Checker) warnOfDisks(ctx context.Context, change rules.Change) ([]string, error) {
	return c.judgeDisks(ctx, diskChange(change, true), false)
}

// checkRevisionDisks returns a check for the harm of the disk settings that a rollout of a revision gives its nodes.
func (c Checker) checkRevisionDisks(plan fleet.Rollout) check {
	return func(_ context.Context, change rules.Change) (_ []string, err error) {
		if plan.Config == 0 || !change.Before.DisksEnabled() {
			return nil, nil
		}
		if change.After, err = change.Before.At(plan.Config); err != nil {
			return nil, nil // the rollout itself is refused
		}
		harms, _ := c.Disks.Erasures(diskChange(change, true))
		return nil, harm.Err(harms...)
	}
}

func diskChange(c rules.Change, lenient bool) diskcheck.Change {
	return diskcheck.Change{Before: c.Before, After: c.After, Nodes: c.Nodes, Lenient: lenient}
}

// RolloutLosses returns warnings about the wipes and the unreleased data that the boots of a planned rollout meet, and
// about soft reboots that become real ones.
func RolloutLosses(
	ctx context.Context, disks diskcheck.Source, c rollout.Cluster, plan fleet.Rollout,
) (warnings []string) {
	if plan.Method == fleet.MethodRefresh {
		return nil
	}
	nodes := slices.Concat(plan.Waves...)
	if plan.Config != 0 { // its nodes get that revision, whatever they are held at
		then, err := c.State.At(plan.Config)
		if err == nil {
			c.State, err = then.Apply(fleet.Entry{Command: fleet.HoldNodes{Names: nodes}}, c.State.Revision()+1)
		}
		if err != nil {
			return nil // the rollout itself is refused
		}
	}
	if plan.Method == fleet.MethodSoftReboot { // which changes no disk
		hard := c.NeedDiskSetup(nodes)
		if len(hard) > 0 {
			warnings = []string{fleet.NodeRange(hard) + ": the disks need a real reboot in place of a soft one"}
		}
		runs := func(node string) bool { return !nodestate.Running(c.Latest[node], c.Now).IsZero() }
		nodes = append(slices.DeleteFunc(nodes, runs), hard...)
	}
	return append(warnings, disks.Losses(ctx, c.State, nodes)...)
}

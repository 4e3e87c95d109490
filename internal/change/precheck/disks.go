package precheck

import (
	"cmp"
	"context"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// checkDisks returns why the disks of a node would not work after a change, or else warnings. A rollback and an import
// bring what a site has lived with, so they get warnings only.
func (c Checker) checkDisks(ctx context.Context, change rules.Change) ([]string, error) {
	if len(change.Nodes) == 0 {
		return nil, nil
	}
	defer patience.Step(ctx, "check disks")()
	warnings, refusal := c.Disks.Check(ctx, diskChange(change, c.Restores || change.Edit.Import))
	return warnings, cmp.Or(ctx.Err(), refusal)
}

// warnOfDisks is checkDisks for a change of images, which is never refused because of disks.
func (c Checker) warnOfDisks(ctx context.Context, change rules.Change) ([]string, error) {
	c.Restores = true
	return c.checkDisks(ctx, change)
}

func diskChange(c rules.Change, lenient bool) diskcheck.Change {
	return diskcheck.Change{Before: c.Before, After: c.After, Nodes: c.Nodes, Lenient: lenient}
}

// RolloutLosses returns warnings about the data that the boots of a planned rollout destroy, and about soft reboots
// that become real ones.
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

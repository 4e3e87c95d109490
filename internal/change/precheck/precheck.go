// Package precheck decides whether a change is proposed to the log, and what its author should know first. The checks
// here may change from one release to the next, which those of fleet.State.Apply may not.
package precheck

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/release"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Checker has what the checks need to know besides the state.
type Checker struct {
	Disks  diskcheck.Source
	Files  FileChecker       // nil checks no files
	Chains *secureboot.Cache // nil checks no image for signed loaders

	// Present returns the present boot of a node.
	Present func(node string) fleet.Boot
	// Boots returns the last boots of a node, the newest first. If it is nil, none are known.
	Boots func(node string) []fleet.Boot
	// Running returns a function that tells which image version a node runs. It looks at all nodes once.
	Running func() func(node string) fleet.ImageRef
	// RanLast reports whether a deleted node ran when it was last seen. If it is nil, none did.
	RanLast func(node string) bool
	// Addresses returns the further addresses of controllers, by their ids. If it is nil, none are known.
	Addresses func() map[string]fleet.Addresses
	// Unreachable returns the ids of the controllers that do not answer. If it is nil, all do.
	Unreachable func() []string
	// CheckFormat returns why the cluster's format cannot rise to that of an entry.
	CheckFormat func(context.Context, fleet.Entry) error

	// ReadsSecrets is whether the author may read secrets. For anybody else no result depends on one.
	ReadsSecrets bool

	Options

	reboots bool // the nodes of the change are about to boot, also those whose settings stay
}

// Options describe a change further than its command does. The zero value is an ordinary change.
type Options struct {
	// Applies is set if the edit has whole objects from a client. They keep the fields that Samara wrote. Such an
	// edit is made on the condition that the objects which it replaces stay as they are, unless it has its own.
	Applies bool
	// Restores is set if the change brings back what was stored. The stricter rules then do not apply.
	Restores bool
	// Reverts is set if the change undoes another one, and so may bring back deleted nodes.
	Reverts bool
	// ChoosesPrimary is set if the author sets or unsets primary_network explicitly.
	ChoosesPrimary bool
	// ChoosesModes is set if the author changes files of one overlay, as chmod does, and so means their modes.
	ChoosesModes bool
	// Contents are the new files of overlays, by digest. They are not stored yet, and a dry run never stores them.
	Contents map[fleet.Digest][]byte
}

// A check returns why a change is refused, or else warnings. It returns harms as its error, beside its warnings: see
// package harm. They do not keep the other checks from running.
type check func(context.Context, rules.Change) (warnings []string, err error)

// checks returns the checks of a command, in the order in which they run.
func (c Checker) checks(e fleet.Entry) []check {
	configuration := []check{
		checkNamesInUse,
		c.checkRules,
		c.checkBMCs,
		c.warnOfNetworks,
		ifNodesChange(checkMachines(e.At)),
		ifNodesChange(warnOfConsoles),
		ifNodesChange(c.warnOfLocalBoots),
		ifNodesChange(c.checkSecureBoot),
		ifNodesChange(c.checkDisks),
		ifNodesChange(warnOfRollouts),
		c.checkRunning,
		checkMaintenances,
		c.checkRemovedKeys,
		warnOfNodeSecrets,
		ifNodesChange(c.warnOfRevoked),
		ifNodesChange(c.checkMoves),
		ifNodesChange(c.checkTaints),
		ifNodesChange(c.warnOfModules),
		c.checkOpenedSecrets,
		c.proveHeldFiles,
		c.proveFiles,
	}
	images := []check{
		onAllNodes(c.checkSecureBoot), onAllNodes(c.warnOfDisks), onAllNodes(warnOfRollouts),
		onAllNodes(c.warnOfModules), c.warnOfFiles,
	}
	switch command := e.Command.(type) {
	case fleet.Edit, fleet.SetOverlayVersion:
		return configuration
	case fleet.DeleteSecretFile:
		return append([]check{c.checkSecretUse(command.Path)}, configuration...)
	case fleet.SetSecretFile:
		return append([]check{func(_ context.Context, change rules.Change) ([]string, error) {
			return nodesecrets.CheckShared(change.Before, command.File.Path)
		}}, configuration...)
	case fleet.SetNodeSecrets:
		return []check{c.proveHeldFiles, c.proveFiles}
	case fleet.ChangeNodeSecret:
		loses := func(_ context.Context, change rules.Change) ([]string, error) {
			return nil, nodesecrets.CheckLeftovers(change.Before, command)
		}
		if command.Action == fleet.SecretDelete {
			loses = c.checkSecretUse(command.Path)
		}
		return []check{loses, c.proveHeldFiles, c.proveFiles}
	case fleet.HoldNodes:
		return []check{func(ctx context.Context, change rules.Change) ([]string, error) {
			change.Nodes = command.Names
			return run(ctx, change, c.checkMoves, c.checkTaints)
		}}
	case fleet.EnableDisks:
		if command.Enabled { // nothing may stop somebody from switching disks off
			return configuration
		}
	case fleet.PromoteImage:
		return append([]check{checkStaged(command)}, images...)
	case fleet.CopyImage, fleet.PromoteRollout:
		return images
	}
	return nil
}

// A Result is a change that has passed the checks.
type Result struct {
	Entry    fleet.Entry  // to propose
	Warnings []string     // for its author
	Harms    []fleet.Harm // the entry must not be proposed unless its author accepts them

	// Trial returns the state after the entry without its ID and conditions, or why the log would refuse that. The
	// checks may have computed it already.
	Trial func() (fleet.State, error)
}

// Check returns the entry to propose, or the reason why it is refused.
func (c Checker) Check(ctx context.Context, state fleet.State, e fleet.Entry) (Result, error) {
	e, warnings, err := c.prepare(state, e)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return Result{}, err
	}
	if raises := FormatWarnings(state, e); raises != nil {
		if err := c.CheckFormat(ctx, e); err != nil {
			return Result{}, err
		}
		warnings = append(warnings, raises...)
	}
	try := sync.OnceValues(func() (rules.Change, error) { return rules.NewChange(state, e) })
	result := Result{Entry: e, Warnings: warnings, Trial: func() (fleet.State, error) {
		change, err := try()
		return change.After, err
	}}
	checks := c.checks(e)
	if len(checks) == 0 {
		return result, nil
	}
	change, err := try()
	if err != nil {
		return result, nil // the change itself is rejected, with the same reason
	}
	more, err := runTogether(ctx, change, checks...)
	result.Warnings = append(warnings, more...)
	if result.Harms, err = harm.Split(err); err != nil {
		return result, err
	}
	return c.withReleases(ctx, result, change)
}

// prepare bounds the size of an edit, and completes it so that the name of no node moves to another address. It
// lets holds, silences and secrets follow renamed nodes, and drops the zeros that override nothing.
func (c Checker) prepare(state fleet.State, e fleet.Entry) (_ fleet.Entry, warnings []string, err error) {
	edit, ok := e.Command.(fleet.Edit)
	if !ok {
		return e, nil, nil
	}
	edit.Releases = nil // only withReleases sets them
	edit = difference.FollowRenames(state, edit, e.At)
	if !c.Restores {
		edit, _ = patch.DropIdleZeros(state, edit)
	}
	e.Command = edit
	if c.Restores {
		return e, nil, nil
	}
	if err := rules.CheckSize(state, edit); err != nil || c.ChoosesPrimary {
		return e, nil, err
	}
	e.Command, warnings, err = rules.KeepPrimary(state, edit)
	return e, warnings, err
}

// CheckRollout returns why a node of a rollout could not have its files or loaders with the rollout's image, or else
// warnings and harms.
func (c Checker) CheckRollout(ctx context.Context, state fleet.State, plan fleet.Rollout) ([]string, error) {
	c.reboots = true
	names := slices.Concat(plan.Waves...)
	if plan.Image.IsZero() {
		change := rules.Change{Before: state, After: state, Nodes: names}
		return run(ctx, change, c.warnOfSecureBoot, c.checkRefreshTaints(plan), c.checkRevisionDisks(plan))
	}
	var nodes []fleet.Node
	for _, name := range names {
		n, _ := state.Node(name)
		n.Image = plan.Image
		nodes = append(nodes, n)
	}
	change, err := rules.NewChange(state, fleet.Entry{Command: fleet.Put(nodes...)})
	if err != nil {
		return nil, nil // the rollout itself is refused
	}
	loaders := func(ctx context.Context, change rules.Change) ([]string, error) {
		change.Nodes = names // also those that are already set to the image, and have not booted it yet
		return run(ctx, change, c.proveLoaders, c.warnOfModules)
	}
	return run(ctx, change, loaders, c.warnOfDisks, c.proveFiles)
}

// ImageCheck returns the warnings and the harms for nodes that boot another image version after a change. It is for
// those who may import images, and they may also read secrets.
func (c Checker) ImageCheck(ctx context.Context, before, after fleet.State) ([]string, error) {
	c.ReadsSecrets = true
	change := rules.Change{Before: before, After: after, Nodes: overlay.NodeNames(after)}
	return run(ctx, change, c.warnOfDisks, c.warnOfSecureBoot, c.warnOfFiles, warnOfRollouts)
}

// run is a check that consists of others. It returns all their warnings and harms, or the first refusal.
func run(ctx context.Context, change rules.Change, checks ...check) ([]string, error) {
	var warnings []string
	var harms []fleet.Harm
	for _, check := range checks {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		more, err := check(ctx, change)
		found, err := harm.Split(err)
		if err != nil {
			return nil, err
		}
		warnings, harms = append(warnings, more...), append(harms, found...)
	}
	return warnings, harm.Err(harms...)
}

// runTogether is run with the last check beside the others. For an edit that is the check of files, for which the
// controller mostly waits for another process.
func runTogether(ctx context.Context, change rules.Change, checks ...check) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var lastWarnings []string
	var lastErr error
	var last sync.WaitGroup
	last.Go(func() { lastWarnings, lastErr = checks[len(checks)-1](ctx, change) })
	warnings, err := run(ctx, change, checks[:len(checks)-1]...)
	harms, err := harm.Split(err)
	if err != nil {
		cancel()
	}
	last.Wait()
	lastHarms, lastErr := harm.Split(lastErr)
	if err = cmp.Or(err, lastErr); err != nil {
		return nil, err
	}
	return append(warnings, lastWarnings...), harm.Err(append(harms, lastHarms...)...)
}

// ifNodesChange runs a check only if a node or a profile differs after the change.
func ifNodesChange(next check) check {
	return func(ctx context.Context, change rules.Change) ([]string, error) {
		if !change.ChangesNodes() {
			return nil, nil
		}
		return next(ctx, change)
	}
}

// onAllNodes runs a check for every node, since a change of an image can give any of them another version.
func onAllNodes(next check) check {
	return func(ctx context.Context, change rules.Change) ([]string, error) {
		change.Nodes = overlay.NodeNames(change.After)
		return next(ctx, change)
	}
}

// FormatWarnings returns a warning if an entry raises the format of a state.
func FormatWarnings(state fleet.State, entry fleet.Entry) []string {
	if state.Format() >= fleet.Format {
		return nil
	}
	format, feature := entry.FormatIn(state)
	if format <= state.Format() {
		return nil
	}
	return []string{fmt.Sprintf("%s raises the cluster's format from %d to %d: controllers then need %s, "+
		"and you cannot go back to an earlier version", feature, state.Format(), format, release.ForFormat(format))}
}

package api

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/overlaydiff"
)

// A Change is the answer to a request that changes something.
type Change struct {
	Revision fleet.Revision `json:"revision"` // that has the change; of a dry run, that it was computed at
	DryRun   bool           `json:"dry_run,omitempty"`
	Changed  []Difference   `json:"changed"`            // empty if nothing had to change
	Effects  []Effect       `json:"effects,omitempty"`  // on nodes, by their profiles
	Boots    []NextBoot     `json:"boots,omitempty"`    // nodes that boot another image version next
	Held     []string       `json:"held,omitempty"`     // affected nodes that do not get the change yet, because they are held
	Warnings []string       `json:"warnings,omitempty"` // why affected nodes cannot boot
	Stored   []string       `json:"stored,omitempty"`   // settings among the changes that are stored and not applied

	Harms []fleet.Harm `json:"harms,omitempty"` // what the change loses; only a dry run has not had to accept them

	Kept []string `json:"kept,omitempty"` // secret files among the changes whose previous content can be restored

	// NotRunning are the affected nodes that do not run. They get the change when they boot.
	NotRunning []string `json:"not_running,omitempty"`

	// AsBooted are the running nodes that need no reboot for the change, since it restores what they booted with.
	AsBooted []string `json:"as_booted,omitempty"`

	OverlayNodes []string `json:"overlay_nodes,omitempty"` // that have an overlay among the changes

	Series []patch.Series `json:"series,omitempty"` // addresses that were counted up

	// Preserved are the fields that Samara wrote, and that nodes keep although the request lacks them.
	Preserved []ownership.ManagedGroup `json:"preserved,omitempty"`
}

// The parts of a Change.
type (
	Difference = difference.Difference
	Effect     = difference.Effect
	Field      = difference.Field
)

// unchanged returns the answer to a request for which nothing has to change.
func (r *Request) unchanged(warnings ...string) Change {
	return Change{Revision: r.State.Revision(), DryRun: r.DryRun, Changed: []Difference{}, Warnings: warnings}
}

// DescribeStored returns a line for each reason why the settings in Change.Stored are not applied.
func DescribeStored(parts []string) []string { return difference.DescribeStored(parts) }

// describeChange returns what a command changed between two states, as the author of r may see it. The zero Edit stands
// for a command that is not known.
func (ch *Changer) describeChange(r *Request, o EditOptions, command fleet.Command, before, after fleet.State) Change {
	by := difference.Comparer{Before: before, After: after, MaskSecrets: !r.may(operators), Inventory: ch.Inventory}
	var refs []fleet.Ref
	switch command := command.(type) {
	case fleet.DeleteUser:
		return Change{
			Changed:  []Difference{{Kind: "user", Name: command.Name, Action: "delete"}},
			Warnings: []string{"deleting a user revokes all its certificates at once, and no rollback restores them"},
		}
	case fleet.SetUserNodes:
		return describeUserNodes(command, before, after)
	case fleet.SetNodeSecrets, fleet.ChangeNodeSecret:
		return Change{Changed: nodeSecretDifferences(command, before, after)}
	case fleet.Edit:
		refs = command.Refs()
		for _, v := range command.Secrets {
			refs = append(refs, fleet.Ref{Kind: fleet.ObjectSecret, Name: v.Path})
		}
	case fleet.SetDiscoverable:
		for _, name := range command.Names {
			refs = append(refs, fleet.Ref{Kind: fleet.ObjectNode, Name: name})
		}
	}
	if len(refs) == 0 {
		refs = by.Changed()
	}
	changed := by.Differences(refs)
	effects := by.Effects(changed)
	done := Change{Changed: changed, Effects: effects, Stored: by.Stored()}
	if names := affectedNodes(before, after, command, changed, effects); len(names) > 0 {
		_, isEdit := command.(fleet.Edit)
		done.Boots, done.Warnings = ch.changedBoots(before, after, names, isEdit)
	}
	done.Warnings = append(done.Warnings, by.BootWarnings(changed, effects)...)
	done.Warnings = append(done.Warnings, by.ExclusionWarnings(changed, effects)...)
	done.Warnings = append(done.Warnings, by.HoldWarnings(changed)...)
	done.Warnings = append(done.Warnings, access.ShiftWarnings(before, after, refs)...)
	_, had := before.Profile(patch.DefaultProfile)
	if _, has := after.Profile(patch.DefaultProfile); had && !has {
		done.Warnings = append(done.Warnings, "without the profile "+patch.DefaultProfile+
			", nodes that are added get no profile unless --profile names one")
	}
	var overlays []string
	for _, d := range changed {
		if d.Kind == fleet.ObjectOverlay {
			overlays = append(overlays, d.Name)
		}
	}
	done.OverlayNodes = overlay.NodesUsing(after, overlays)
	waiting := nodesWithNeeds(changed, effects)
	done.NotRunning = ch.notRunning(waiting)
	if !by.MaskSecrets { // it would confirm a guess at the password that a node has booted with
		done.AsBooted = ch.View.AsBooted(before, after, waiting)
	}
	if done.Held = by.HeldNodes(changed, effects); len(done.Held) > 0 {
		done.Warnings = append(done.Warnings, problem.HeldWarning(after, done.Held))
	}
	ch.compareContents(r, o, changed, before, after)
	done.Kept = keptSecrets(changed, after)
	done.Changed = append(done.Changed, nodeSecretDifferences(command, before, after)...)
	return done
}

func describeUserNodes(c fleet.SetUserNodes, before, after fleet.State) Change {
	u, _ := before.User(c.Name)
	if u.Nodes == c.Nodes {
		return Change{Changed: []Difference{}}
	}
	field := Field{Name: "nodes", Was: u.Nodes, Is: c.Nodes}
	return Change{
		Changed:  []Difference{{Kind: fleet.ObjectUser, Name: c.Name, Action: "set", Fields: []Field{field}}},
		Warnings: access.ShiftWarnings(before, after, nil),
	}
}

// nodesWithNeeds returns the nodes that need a reboot or a refresh for a change if they run, sorted.
func nodesWithNeeds(changed []Difference, effects []Effect) []string {
	needsAction := func(f Field) bool { return f.Needs != "" }
	var names []string
	for _, d := range changed {
		if d.Kind == fleet.ObjectNode && d.Action == "set" && slices.ContainsFunc(d.Fields, needsAction) {
			names = append(names, d.Name)
		}
	}
	for _, e := range effects {
		if slices.ContainsFunc(e.Fields, needsAction) {
			names = append(names, e.Nodes...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// notRunning returns those of some nodes that do not run.
func (ch *Changer) notRunning(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	running := ch.View.Running()
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !running(name).IsZero() })
}

// compareContents sets the Files of the overlays among the differences between two states.
func (ch *Changer) compareContents(r *Request, o EditOptions, changed []Difference, before, after fleet.State) {
	c := overlaydiff.Comparer{Before: before, After: after, Present: r.State, Viewer: !r.may(operators)}
	c.Content = func(d fleet.Digest) ([]byte, error) {
		if content, ok := o.Contents[d]; ok {
			return content, nil
		}
		if ch.OverlayContent == nil {
			return nil, fmt.Errorf("content %s: %w", d.Short(), fleet.ErrNotFound)
		}
		return ch.OverlayContent(d)
	}
	for i, d := range changed {
		if d.Kind == fleet.ObjectOverlay {
			changed[i].Files = c.Files(d.Name)
		}
	}
}

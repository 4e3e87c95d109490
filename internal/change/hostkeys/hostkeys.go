// Package hostkeys decides when a rotation of the nodes' SSH host keys may take its next step.
//
// A rotation has three steps, so that no login between nodes fails. The start adds the new keys to the lists of known
// hosts. The switch gives nodes the new keys at their next boot, and is refused until the running nodes have the new
// lists. The finish removes the old keys from the lists, and is refused while a running node has them.
package hostkeys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A HostKeyProgress is how far a rotation is. The zero value means that there is none.
type HostKeyProgress struct {
	Step fleet.HostKeyStep `json:"step,omitempty"` // the last one: start or switch

	// Nodes run and lag behind that step, which prevents the next one. After the start they may not know the new keys,
	// and after the switch they may show the old ones.
	Nodes []string `json:"nodes,omitempty"`
	// Silent nodes lagged when they last reported, and are not known to be off.
	Silent []string `json:"silent,omitempty"`
	// WithoutList are the nodes that run without the runtime overlay samara.known_hosts; only before the switch.
	WithoutList []string `json:"without_list,omitempty"`
}

// A Rotator plans the steps of rotations.
type Rotator struct {
	NewSeed func() (fleet.Secret, error) // returns a sealed one
	Latest  func() map[string]fleet.Boot // see observe.Journal.Latest
	// FileIDs is nodefiles.Cache.IDs.
	FileIDs func(context.Context, []overlay.NodeImage) (map[string]fleet.NodeFiles, error)
}

// Progress returns how far the rotation of a state is.
//
// A node has followed a step if its files are not older than the step, or are those that it is to have now. Only their
// ids show that for a held node, whose files have the revision of its hold, and for one that the step does not concern.
func (r Rotator) Progress(ctx context.Context, state fleet.State, now time.Time) (HostKeyProgress, error) {
	cluster, _ := state.Cluster()
	p := HostKeyProgress{Step: cluster.HostKeyRotation.Step}
	if p.Step == "" {
		return p, nil
	}
	boots := r.Latest()
	var unsure []overlay.NodeImage
	for n := range state.Nodes() {
		b := boots[n.Name]
		if b.Files.System.ID == "" || !b.PoweredOff.IsZero() { // it gets the present files when it boots
			continue
		}
		files := b.Files.System
		if p.Step == fleet.HostKeysStart {
			files = b.Files.Runtime
			if !b.IsSilent(now) && !hasRuntimeOverlay(state, n.Name, overlay.KnownHostsOverlay) {
				p.WithoutList = append(p.WithoutList, n.Name)
			}
		}
		// After a restore, a node may have files of a revision that the cluster has lost.
		if files.Revision < cluster.HostKeyRotation.Revision || files.Revision > state.Revision() {
			unsure = append(unsure, overlay.NodeImage{Node: n.Name, Image: b.Image})
		}
	}
	wanted, err := r.FileIDs(ctx, unsure)
	if err != nil {
		return p, fmt.Errorf("find the nodes that lag behind the rotation of the SSH host keys: %w", err)
	}
	for _, n := range unsure {
		b := boots[n.Node]
		followed := b.Files.Runtime.ID == wanted[n.Node].RuntimeID
		if p.Step == fleet.HostKeysSwitch {
			// If a refresh writes the keys, nothing shows that sshd has loaded them.
			followed = b.Files.System.ID == wanted[n.Node].SystemID && !hasRuntimeOverlay(state, n.Node, "ssh.host_keys")
		}
		switch {
		case followed:
		case b.IsSilent(now):
			p.Silent = append(p.Silent, n.Node)
		default:
			p.Nodes = append(p.Nodes, n.Node)
		}
	}
	return p, nil
}

// hasRuntimeOverlay reports whether a node lists an overlay; for a held node, at the revision of its hold.
func hasRuntimeOverlay(state fleet.State, node, name string) bool {
	n, _ := state.For(node).Resolve(node)
	return slices.Contains(n.RuntimeOverlays, name)
}

// Plan returns the command for a step after p, or nil if there is nothing to do. Without force, it refuses a step that
// would break logins from or to the nodes that lag. The command itself refuses a step that is out of order.
func (r Rotator) Plan(
	p HostKeyProgress, step fleet.HostKeyStep, force bool,
) (_ fleet.Command, warnings []string, err error) {
	c := fleet.RotateHostKeys{Step: step}
	ends := step == fleet.HostKeysFinish || step == fleet.HostKeysCancel
	switch {
	case p.Step == "" && ends, p.Step != "" && (step == fleet.HostKeysStart || step == p.Step):
		return nil, nil, nil
	case step == fleet.HostKeysStart:
		c.Seed, err = r.NewSeed()
	case step == p.next() && len(p.Nodes) > 0 && !force:
		return nil, nil, fmt.Errorf("the old SSH host keys are %w: %s; to go on although logins may fail, add --force",
			fleet.ErrInUse, p.Warnings()[0])
	case step == p.next():
		warnings = p.Warnings()
	}
	return c, warnings, err
}

// next returns the step that follows p.Step.
func (p HostKeyProgress) next() fleet.HostKeyStep {
	switch p.Step {
	case fleet.HostKeysStart:
		return fleet.HostKeysSwitch
	case fleet.HostKeysSwitch:
		return fleet.HostKeysFinish
	}
	return fleet.HostKeysStart
}

// Warnings names the nodes whose logins the next step may break, p.Nodes first, and says what to do about them.
func (p HostKeyProgress) Warnings() (all []string) {
	lag, remedy := "may not know the new keys yet", "to update their files now: samara node refresh %s"
	if p.Step == fleet.HostKeysSwitch {
		lag, remedy = "may still show the old keys", "to reboot after the jobs have ended: samara reboot %s --drain"
	}
	if len(p.Nodes) > 0 {
		all = append(all, fmt.Sprintf("%s %s; "+remedy, fleet.NodeRange(p.Nodes), lag, rules.NodesArgument(p.Nodes)))
	}
	if len(p.Silent) > 0 {
		all = append(all, fmt.Sprintf("%s stopped reporting, and %s; check whether they still run",
			fleet.NodeRange(p.Silent), lag))
	}
	if len(p.WithoutList) > 0 {
		all = append(all, fmt.Sprintf("Samara does not update the known hosts on %s; end any hold, and add the list: "+
			"samara node set %s --add-runtime-overlay %s",
			fleet.NodeRange(p.WithoutList), rules.NodesArgument(p.WithoutList), overlay.KnownHostsOverlay))
	}
	return all
}

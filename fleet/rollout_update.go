package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file has the rollouts that change BIOS settings or firmware in place of an image.

// An Update is what such a rollout changes.
type Update struct {
	// Flash is the site's command that updates the firmware of a node. Without it, the changes are BIOS settings.
	Flash   string         `json:"flash,omitempty" redact:"command"`
	Changes []UpdateChange `json:"changes"` // each node of the rollout is in exactly one

	// Rollback restores the earlier BIOS settings if too many nodes fail.
	Rollback bool `json:"rollback,omitempty"`
}

// An UpdateChange is the nodes that have the same differences from their baselines. From and To have the same keys:
// the names of BIOS settings, or of firmware.
type UpdateChange struct {
	Nodes []string          `json:"nodes"`
	From  map[string]string `json:"from"`
	To    map[string]string `json:"to"`
}

// IsFirmware reports whether u updates firmware. u may be nil.
func (u *Update) IsFirmware() bool { return u != nil && u.Flash != "" }

// ChangeOf returns the change of a node.
func (u *Update) ChangeOf(node string) UpdateChange {
	for _, c := range u.Changes {
		if slices.Contains(c.Nodes, node) {
			return c
		}
	}
	return UpdateChange{}
}

func (u *Update) program() []Stage {
	if u.IsFirmware() {
		return []Stage{StageDrain, StageFlash, StageVerify, StageReturn}
	}
	return []Stage{StageDrain, StageBIOS, StageReboot, StageVerify, StageReturn}
}

// checkUpdate validates the Update of a rollout that starts.
func (s State) checkUpdate(r Rollout) error {
	switch u := r.Update; {
	case u == nil:
		return nil
	case r.Purpose != "" || r.Target != (Target{}) || r.Rollback != (Target{}):
		return fmt.Errorf("%w rollout: want only one of an image, a revision, BIOS settings and firmware", ErrInvalid)
	case u.IsFirmware() && u.Rollback:
		return fmt.Errorf("%w rollout: an update of firmware cannot be rolled back; leave out --rollback", ErrInvalid)
	case u.IsFirmware() && r.Method != MethodReboot:
		return fmt.Errorf("%w method %.20q: after an update of firmware, only the node itself may reboot; "+
			"leave out --method, and let the command cycle the power if the update needs that", ErrInvalid, r.Method)
	case r.Method != MethodReboot && r.Method != MethodPower:
		return fmt.Errorf("%w method %.20q: BIOS settings need a boot by the firmware; want reboot or power",
			ErrInvalid, r.Method)
	}
	var changed []string
	for _, c := range r.Update.Changes {
		changed = append(changed, c.Nodes...)
		if err := cmp.Or(checkBaselineValues(c.From), checkBaselineValues(c.To)); err != nil {
			return err
		}
	}
	if !slices.Equal(slices.Sorted(slices.Values(changed)), slices.Sorted(slices.Values(slices.Concat(r.Waves...)))) {
		return fmt.Errorf("%w rollout %s: its changes and its waves have different nodes", ErrInvalid, r.Name)
	}
	return checkText("command", strings.ReplaceAll(r.Update.Flash, "\n", " "), MaxTag)
}

// Describe returns what a rollout gives its nodes: "BIOS settings", "firmware", or the description of its Target.
func (r Rollout) Describe() string {
	switch {
	case r.Update.IsFirmware():
		return "firmware"
	case r.Update != nil:
		return "BIOS settings"
	}
	return r.Target.Describe()
}

// RollsBack reports whether another rollout undoes r if too many nodes fail.
func (r Rollout) RollsBack() bool {
	return r.Rollback != (Target{}) || r.Update != nil && r.Update.Rollback
}

// undoUpdate makes back restore the BIOS settings of those nodes of r whose BMCs may have been written to.
func undoUpdate(back *Rollout, r Rollout) {
	untouched := func(node string) bool { return r.Progress[node].Boot == "" || r.keeps(node) }
	back.Update = new(Update)
	for _, c := range r.Update.Changes {
		if nodes := slices.DeleteFunc(slices.Clone(c.Nodes), untouched); len(nodes) > 0 {
			back.Update.Changes = append(back.Update.Changes, UpdateChange{Nodes: nodes, From: c.To, To: c.From})
		}
	}
	back.dropNodes(untouched)
}

// Flashing returns the nodes of r that are in StageFlash, sorted.
func (r Rollout) Flashing() (nodes []string) {
	for _, node := range slices.Sorted(maps.Keys(r.Progress)) {
		if r.Progress[node].Stage == StageFlash {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// FlashedBy returns the name of the rollout that updates the firmware of a node now, or "". Nothing may reset such a
// node.
func (s State) FlashedBy(node string) string {
	if r := s.holderOf(node); r != nil && r.Progress[node].Stage == StageFlash {
		return r.Name
	}
	return ""
}

// checkNotFlashing refuses what would end the protection of the nodes whose firmware r is updating.
func (r Rollout) checkNotFlashing() error {
	nodes := r.Flashing()
	if len(nodes) == 0 {
		return nil
	}
	return fmt.Errorf("%s: %w", NodeRange(nodes), errFlashedBy(r.Name))
}

// errFlashedBy returns the reason for refusing something that would harm a node whose firmware a rollout is updating.
func errFlashedBy(rollout string) error {
	return fmt.Errorf("%w by rollout %s for an update of firmware, which a reset could destroy; "+
		"run samara rollout pause %[2]s, and wait until the update is over; "+
		"if a machine does not come back: samara rollout abort %[2]s --force", ErrInUse, rollout)
}

// leaveToPerson puts a node into maintenance whose firmware r may have left half written. That keeps repairs, rollouts
// and jobs away from it.
func (s State) leaveToPerson(r Rollout, node, reason string, a entryContext) State {
	if s.InMaintenance(node) {
		return s
	}
	m := Maintenance{Node: node, Reason: reason, Author: a.author, Since: a.at.UTC(), Operation: r.Name}
	m.Revision = s.orderingRevision(a)
	return s.putMaintenance(m)
}

// A FlashOrder makes an agent run a command once in its boot, and reboot by the firmware if the command succeeds.
type FlashOrder struct {
	ID      string `json:"id"`
	Command string `json:"command"`
}

// A FlashReport is how far an agent is with its last FlashOrder.
type FlashReport struct {
	ID      string `json:"id,omitempty"`
	Running bool   `json:"running,omitempty"` // the command runs, or may still run
	Failure string `json:"failure,omitempty"` // why it has failed; the node does not reboot then
}

// FlashOrderOf returns the order for the boot b of a node, or nil. Only the boot that the log names gets it, so no
// reboot and no change of leader repeats the command.
func (s State) FlashOrderOf(b Boot) *FlashOrder {
	r := s.holderOf(b.Node)
	if r == nil {
		return nil
	}
	p := r.Progress[b.Node]
	if p.Stage != StageFlash || p.Boot != b.ID {
		return nil
	}
	return &FlashOrder{ID: fmt.Sprintf("%s-%d", r.Name, p.Since.UnixNano()), Command: r.Update.Flash}
}

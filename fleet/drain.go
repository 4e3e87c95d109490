package fleet

import (
	"cmp"
	"slices"
)

// The overlay slurm brings these commands. They ask Slurm from the node, so controllers need no access to it.
const (
	slurmDrain   = "samara-slurm drain"
	slurmUndrain = "samara-slurm undrain"
	slurmScript  = "/usr/local/sbin/samara-slurm"
)

// A Draining is how jobs are kept from a node. Its fields are as in Settings, but Scheduler is never SchedulerNone.
type Draining struct {
	Scheduler      Scheduler
	Drain, Undrain string

	// Implied means that an overlay has brought the scheduler or the drain command, and no setting.
	Implied bool
}

// CanDrain reports whether anything keeps new jobs from the node, and tells when the others have ended.
func (d Draining) CanDrain() bool { return d.Scheduler != "" || d.Drain != "" }

// DrainingOf returns how a node of s is drained. The node may be resolved or not. Without the settings scheduler and
// drain, a node has the drain of its overlays. Read it here, since Resolve returns only what somebody has set.
func (s State) DrainingOf(n Node) Draining {
	d := Draining{
		Scheduler: jobSetting(s, n, func(s Settings) Scheduler { return s.Scheduler }),
		Drain:     jobSetting(s, n, func(s Settings) string { return s.Drain }),
		Undrain:   jobSetting(s, n, func(s Settings) string { return s.Undrain }),
	}
	if d.Scheduler == SchedulerNone {
		d.Scheduler = ""
		return d
	}
	if d.CanDrain() {
		return d
	}
	name := n.Name
	if held, isHeld := s.heldStates[s.HeldAt(name)]; isHeld { // it has the overlays of its hold
		s, name = *held, s.HeldAs(name)
	}
	switch s.schedulerByOverlay(name) {
	case SchedulerKubernetes:
		d.Scheduler, d.Implied = SchedulerKubernetes, true
	case SchedulerSlurm:
		d.Drain, d.Undrain, d.Implied = slurmDrain, cmp.Or(d.Undrain, slurmUndrain), true
	}
	return d
}

// schedulerByOverlay returns the scheduler that the overlays of a node make it join, or "".
func (s State) schedulerByOverlay(node string) Scheduler {
	n, _ := s.Node(node)
	lists := func(list func(Settings) []string, word string) bool {
		return lastValue(s, n, func(s Settings) bool { return slices.Contains(list(s), word) })
	}
	has := func(overlay string) bool {
		system := func(s Settings) []string { return s.SystemOverlays }
		runtime := func(s Settings) []string { return s.RuntimeOverlays }
		return lists(system, overlay) && !lists(system, "~"+overlay) ||
			lists(runtime, overlay) && !lists(runtime, "~"+overlay)
	}
	type tag struct{ exists, hasValue bool } // an empty value overrides that of a profile
	slurmTag := func(s Settings) tag {
		value, exists := s.Tags["slurm"]
		return tag{exists, value != ""}
	}
	switch {
	case isOn(lastValue(s, n, func(s Settings) *bool { return s.LocalBoot })):
	case has(KubernetesOverlay):
		return SchedulerKubernetes
	case has("slurm") && lastValue(s, n, slurmTag).hasValue:
		own, _ := s.Overlay("slurm") // that of an import from Warewulf has none of Samara's files
		if script, _ := own.File(slurmScript + TemplateSuffix); script.Type != TypeAbsent {
			return SchedulerSlurm
		}
	}
	return ""
}

// BootUndrainOf returns the undrain command that must succeed before a node of s is ready. If no setting asks for that
// command and no operation waits for the node, it also gets ready while Slurm does not answer or does not know it.
func (s State) BootUndrainOf(n Node) string {
	d := s.DrainingOf(n)
	isAwaited := func(r *Rollout) bool { return r.waveOf(n.Name) >= 0 }
	if d.Implied && d.Undrain == slurmUndrain && !slices.ContainsFunc(s.unfinished, isAwaited) {
		return d.Undrain + " || true"
	}
	return d.Undrain
}

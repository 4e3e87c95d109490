package problem

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// This file has the checks of what keeps nodes from being drained. The subject of their problems is the scheduler.

const (
	codeSchedulerUnknown Code = "scheduler-unknown"
	codeSlurmAccess      Code = "slurm-access" // its subject is a controller
)

// isAnswered reports whether the leader's questions to a scheduler can tell that a problem exists.
func (f Facts) isAnswered(k key) bool {
	if k.code == codeSlurmAccess {
		return !slices.ContainsFunc(f.Controllers, func(c Controller) bool { return c.ID == k.subject && !f.hasChecked(c) })
	}
	s, asked := f.Schedulers[fleet.Scheduler(k.subject)]
	isSilent := k.code == codeSchedulerUnknown && s.Failure != "" && s.Unknown == ""
	return k.subject == "" || asked && !isSilent
}

// inScheduler reports whether a node has a scheduler, and is not in maintenance.
func (f Facts) inScheduler(name fleet.Scheduler, node string) bool {
	return f.State.SchedulerOfName(node) == name && !f.State.InMaintenance(node)
}

func schedulerUnknown(f Facts) (all []finding) {
	for _, name := range slices.Sorted(maps.Keys(f.Schedulers)) {
		what := fmt.Sprintf("%s does not know %s, so drains for quarantines and operations will fail", name, nodeRange)
		fix := scheduler.AdviceForUnknown(name) + "; if they run no jobs: {command}"
		nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(f.Schedulers[name].UnknownNodes())), func(node string) bool {
			return !f.inScheduler(name, node)
		})
		if len(nodes) > 0 {
			all = append(all, report(string(name), what, fix, set("Use no scheduler", "scheduler", "none")).of(nodes)...)
		}
	}
	return all
}

// slurmFailing has no twin for Kubernetes, whose API server each controller probes: see apiServerFailing.
func slurmFailing(f Facts) []finding {
	failure := f.Schedulers[fleet.SchedulerSlurm].Failure
	if failure == "" {
		return nil
	}
	var nodes []string
	for n := range f.State.Nodes() {
		if f.inScheduler(fleet.SchedulerSlurm, n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	what := fmt.Sprintf("the leader %s cannot drain or return nodes in Slurm: %s", f.Self.Leader, failure)
	return report(string(fleet.SchedulerSlurm), what, "fix the reported error; controllers retry by themselves").of(nodes)
}

// hasChecked reports whether the result of a controller's check of Slurm is known, and the leader can ask Slurm.
func (f Facts) hasChecked(c Controller) bool {
	leader, asked := f.Schedulers[fleet.SchedulerSlurm]
	return asked && leader.Failure == "" && c.Alive && c.SlurmFailure != nil
}

// slurmAccess finds the controllers that could not take over from the leader.
func slurmAccess(f Facts) []finding {
	return controllers(func(c Controller, _ string) (what, fix string) {
		if !f.hasChecked(c) || *c.SlurmFailure == "" {
			return "", ""
		}
		return "could not drain nodes in Slurm as the leader: " + *c.SlurmFailure,
			"fix the reported error; the controller retries by itself"
	})(f)
}

func quarantineFailed(f Facts) (all []finding) {
	if len(f.Nodes.ToDrain) == 0 {
		return nil
	}
	unknown, drained := map[fleet.Scheduler]map[string]bool{}, map[fleet.Scheduler]map[string]bool{}
	for name, s := range f.Schedulers {
		unknown[name], drained[name] = s.UnknownNodes(), s.DrainedNodes()
	}
	for _, node := range slices.Sorted(maps.Keys(f.Nodes.ToDrain)) {
		why, fix := "", "drain the nodes in their scheduler by hand, and fix the reported error"
		name := f.State.SchedulerOfName(node)
		switch {
		case name == "":
			why = f.Nodes.ToDrain[node].Pattern
		case unknown[name][node]:
			why = fmt.Sprintf("%s does not know %s", name, nodeRange)
			fix = "drain the nodes there by hand; " + scheduler.AdviceForUnknown(name)
		case !drained[name][node]:
			why = f.Schedulers[name].Failure
		}
		if why != "" {
			what := "jobs may still start on " + nodestate.Names + " in spite of the quarantine: " + why
			all = append(all, report(string(name), what, fix).of([]string{node})...)
		}
	}
	return all
}

// quarantineLimit makes one problem of all broken nodes that stay in service.
func quarantineLimit(f Facts) []finding {
	if len(f.Unquarantined) == 0 {
		return nil
	}
	const what = "jobs may still start on " + nodestate.Names + " in spite of failed hardware or missing mounts, " +
		"since too many nodes are broken to quarantine them all"
	const fix = "look for a common cause, such as a file server or a driver; to quarantine them all the same: {command}"
	return report("", what, fix, set("Quarantine", "on_fault", "quarantine")).of(f.Unquarantined)
}

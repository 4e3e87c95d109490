package rollout

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

// This file has the start and the end of a maintenance. fleet/maintenance.go has what they do to the state.

const maintenanceChanged = "they were deleted, or a later command has changed their maintenance"

func maintenanceStartKind() Kind {
	return Kind{
		Name:            "maintenance-start",
		Role:            fleet.UserTechnician,
		alwaysDrains:    true,
		ownsMaintenance: true,
		program: func(q OperationRequest) []fleet.Stage {
			if q.Power == power.Off {
				return []fleet.Stage{fleet.StageDrain, fleet.StageShutdown}
			}
			return programOf(q, []fleet.Stage{fleet.StageDrain})
		},
		options: "reason until schedule",
		command: func(q OperationRequest) []string {
			words := []string{"maintenance", "start", q.Select, "-m", q.Reason}
			if q.Power != "" {
				words = append(words, "--power", string(q.Power))
			}
			return words
		},
		plan: Cluster.checkBudgets,
		gate: (*turn).operationGate,
		verb: func(one fleet.Rollout) string {
			if stops(one) {
				return "drain and switch off for maintenance"
			}
			return "start the maintenance of"
		},
		afterSkip:  "their maintenance has ended, unless they were drained already",
		whySkipped: maintenanceChanged,
	}
}

// maintenanceEndKind is the operation of samara maintenance end. A node's maintenance ends when it reaches the stage
// return, which is after its reboot and its checks, or at once if it was never drained.
func maintenanceEndKind() Kind {
	return Kind{
		Name: "maintenance-end",
		Role: fleet.UserTechnician,
		Advice: "nodes that fail stay in maintenance: fix them and repeat the command, " +
			"or end it without the checks: samara maintenance end NODES --no-reboot",
		ownsMaintenance: true,
		program: func(q OperationRequest) []fleet.Stage {
			if q.NoReboot {
				return programOf(q, []fleet.Stage{fleet.StageReturn})
			}
			return programOf(q, []fleet.Stage{fleet.StageDrain, fleet.StageReboot, fleet.StageReturn})
		},
		options: "burn_in no_reboot",
		command: func(q OperationRequest) []string { return []string{"maintenance", "end", q.Select} },
		omit: func(c Cluster, n fleet.Node) string {
			if m, _ := c.State.Maintenance(n.Name); m.Replacement != nil {
				return "an operator has yet to confirm the new parts; to do without them: samara replacement cancel NODE"
			}
			name := outageOf(c.State, n.Name)
			return reasonIf(!c.State.InMaintenance(n.Name), "not in maintenance"+
				reasonIf(name != "", " yet; to cancel that: samara operation abort "+name))
		},
		plan: func(_ Cluster, q OperationRequest, plan *fleet.Rollout, _ []string) error {
			plan.Method, plan.BurnIn = fleet.MethodReboot, q.BurnIn
			return nil
		},
		warn: func(c Cluster, nodes []string) []string {
			isUndrained := func(node string) bool { return !c.isDrainedForMaintenance(node) }
			needsPerson := func(node string) bool {
				n, _ := c.State.Node(node)
				return hwfault.IsEnforced(c.State, n) && hwfault.NeedsPerson(c.State.FaultsOf(n))
			}
			return slices.Concat(
				warnOf(nodes, isUndrained, "not drained yet, so their maintenance ends without a reboot and without checks"),
				warnOf(nodes, needsPerson, "a fault of their hardware fails the checks, unless the part was replaced or the "+
					"link is back; after any other repair, clear it first: samara node faults NODES --clear"))
		},
		endsEarly: func(t *turn, n subject) (outcome, bool) {
			return outcome{verdict: arrived}, !t.State.InMaintenance(n.Name)
		},
		check: func(n subject) string {
			if len(n.boot.Faults) > 0 { // also one that it had before
				return "degraded: " + n.boot.Faults[0].String()
			}
			return ""
		},
		gate: (*turn).operationGate,
		verb: func(one fleet.Rollout) string {
			if skipsReboot(one) {
				return "end without a reboot the maintenance of"
			}
			return "reboot, check and return"
		},
		afterSkip:  "they stay in maintenance",
		whySkipped: maintenanceChanged,
	}
}

func (c Cluster) isDrainedForMaintenance(node string) bool {
	m, inMaintenance := c.State.Maintenance(node)
	return inMaintenance && m.Stage == ""
}

// skipsReboot reports whether an operation ends a maintenance or a stop without any boot. It does not wait for the
// return of its nodes, which may be off: the scheduler.Reconciler returns each one when it is ready.
func skipsReboot(one fleet.Rollout) bool {
	return slices.Equal(one.Stages, []fleet.Stage{fleet.StageReturn})
}

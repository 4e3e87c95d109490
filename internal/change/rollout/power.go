package rollout

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the ordered forms of the power commands, and the stages that switch a machine on or off.

// headStart is how long a new leader leaves the machines that are already shutting down. Their BMCs would otherwise
// take the places in the queue from those that the last leader has not reached.
const headStart = 3 * time.Second

const (
	// bmcPatience is how long a BMC has to accept a shutdown before the node's agent is asked too.
	bmcPatience = 30 * time.Second

	// offAfter is how long a node must stay silent after its agent has reported a shutdown. Its network stops when it
	// has left all file servers, so the rest of its shutdown needs no other node.
	offAfter = 30 * time.Second
)

func rebootKind() Kind {
	return Kind{
		Name: "reboot",
		Role: fleet.UserTechnician,
		program: func(q OperationRequest) []fleet.Stage {
			stronger := map[power.Action]fleet.Stage{power.Cycle: fleet.StageCycle, power.Reset: fleet.StageReset}
			stages := []fleet.Stage{fleet.StageDrain, cmp.Or(stronger[q.Power], fleet.StageReboot), fleet.StageReturn}
			return programOf(q, stages, powerplan.Reboot, power.Cycle, power.Reset)
		},
		command: func(q OperationRequest) []string {
			if cmp.Or(q.Power, powerplan.Reboot) == powerplan.Reboot {
				return []string{"reboot", q.Select, "--drain"}
			}
			return []string{"power", string(q.Power), q.Select, "--drain"}
		},
		warn: Cluster.warnOfSwitchedOff,
		gate: (*turn).operationGate,
		verb: says("drain and restart"),
	}
}

func powerOnKind() Kind {
	return Kind{
		Name: "power-on",
		Role: fleet.UserTechnician,
		program: func(q OperationRequest) []fleet.Stage {
			return programOf(q, []fleet.Stage{fleet.StageStart, fleet.StageReturn}, power.On)
		},
		command: func(q OperationRequest) []string { return []string{"power", "on", q.Select, "--wait"} },
		gate:    (*turn).operationGate,
		verb:    says("switch on"),
	}
}

func powerOffKind() Kind {
	return Kind{
		Name: "power-off",
		Role: fleet.UserTechnician,
		program: func(q OperationRequest) []fleet.Stage {
			if q.Power == power.Off {
				return []fleet.Stage{fleet.StageDrain, fleet.StageOff}
			}
			return programOf(q, []fleet.Stage{fleet.StageDrain, fleet.StageShutdown}, power.Soft)
		},
		command: func(q OperationRequest) []string {
			return []string{"power", string(cmp.Or(q.Power, power.Soft)), q.Select, "--drain"}
		},
		plan: Cluster.checkBudgets,
		gate: (*turn).operationGate,
		verb: says("drain and switch off"),
	}
}

// followStop switches a machine off. Its BMC's answer is the proof, since a node is silent long before it is off. For
// a BMC that gives none, see followAgentStop.
func (t *turn) followStop(n subject) outcome {
	if n.tries == 0 {
		n.hung = n.own && !nodestate.IsAlive(n.boot, t.Now) && !n.BootsLocally()
	}
	action := power.Soft
	if n.stage == fleet.StageOff || t.isLate(n) || n.hung && n.tries > 0 {
		action = power.Off
	}
	keepsPower := action == power.Off && t.protectsFilesystems(n)
	if keepsPower {
		action = power.Soft
	}
	if o, decides := t.followAgentStop(n); decides {
		return o
	}
	switch {
	case n.isAsking():
	case !n.own && n.tries == 0 && n.boot.ShuttingDown && t.Now.Sub(t.elected) < headStart:
	case n.tries > 0 && n.stuck == "":
		return outcome{verdict: complete}
	case n.failures >= maxTries:
		return fail("it cannot be switched off: %s", n.stuck)
	case n.BootsLocally() && n.stage != fleet.StageOff && action == power.Off:
		return fail("it has not shut down within %s, and keeps its power since it may be writing to its disks; "+
			"to cut the power: samara power off %s", t.one.Timeout, n.Name)
	case n.failures == 0 || t.Now.Sub(n.asked) > retryPause:
		if o := t.drainedForStop(n); o.verdict != complete {
			return o
		}
		t.ask(n, action)
	}
	awaitsAgent := n.failures == 1 && !n.agentAsked.IsZero() && t.Now.Sub(n.asked) < wakeInterval
	if !awaitsAgent && !n.goingOff {
		t.noteRefusal(n, "off")
	}
	if keepsPower {
		t.troubles.add(n.Name, "the shutdown of {nodes} has not finished, and cutting the power may damage the "+
			"filesystems that are kept there; to cut it: samara power off NODES", "")
	}
	return outcome{}
}

// protectsFilesystems reports whether a node that does not shut down keeps its power, because it may be writing to a
// filesystem that outlasts its boot. A stop of the cluster that may end jobs must finish, since a UPS asks for it.
func (t *turn) protectsFilesystems(n subject) bool {
	b := n.boot
	isBooting := b.Node != "" && !b.Reached(fleet.PhaseManifest) ||
		nodestate.IsAlive(b, t.Now) && !b.Reached(fleet.PhaseSwitched)
	if n.stage == fleet.StageOff || t.kind.stopsCluster && t.one.EndJobs || isBooting || !b.Panicked.IsZero() {
		return false
	}
	return slices.ContainsFunc(n.DiskLayout().Filesystems, func(f fleet.Filesystem) bool {
		return f.Format != "swap" && (f.Wipe == nil || !*f.Wipe)
	})
}

// drainedForStop returns complete unless a node may have got jobs since its stage of the drain.
func (t *turn) drainedForStop(n subject) outcome {
	if !t.lacksOwnDrain(n) || !t.mayGetJobs(n.boot) || n.boot.Health.PoweringOff {
		return outcome{verdict: complete}
	}
	o := t.drained(n)
	if o.verdict != complete {
		n.waited, n.hung = t.Now, false
	}
	return o
}

// followAgentStop has the agent shut down a node whose BMC fails. Silence alone proves nothing, so the node counts as
// off only if its agent has reported the shutdown before, and its BMC has failed all tries or its daily check. Unless
// followAgentStop decides, the BMC is still to be tried.
func (t *turn) followAgentStop(n subject) (_ outcome, decides bool) {
	b := n.boot
	fails := n.failures > 0 && n.stuck != "" && n.result == "" || t.bmcFault(n.Node) != ""
	hangs := n.isAsking() && t.Now.Sub(n.since) > bmcPatience && !b.ShuttingDown
	if n.stage != fleet.StageShutdown || !fails && !hangs && n.agentAsked.IsZero() {
		return outcome{}, false
	}
	if !b.Health.PoweringOff {
		if (fails || hangs) && nodestate.HasAgent(b, t.Now) && nodestate.IsUp(b, t.Now) &&
			t.Now.Sub(n.agentAsked) >= wakeInterval && t.drainedForStop(n).verdict == complete {
			t.due.PowerOff, n.agentAsked = append(t.due.PowerOff, n.Name), t.Now
		}
		n.goingOff, n.silent = false, time.Time{}
		return outcome{}, false
	}
	if !n.goingOff {
		t.due.PoweringOff, n.goingOff = append(t.due.PoweringOff, n.Name), true
	}
	if nodestate.IsAlive(b, t.Now) {
		n.silent = time.Time{}
	} else {
		n.silent = cmp.Or(n.silent, t.Now)
	}
	hasNoTriesLeft := fails && n.failures >= maxTries
	if !n.silent.IsZero() && t.Now.Sub(n.silent) >= offAfter && (hasNoTriesLeft || t.bmcFault(n.Node) != "") {
		return outcome{verdict: complete}, true
	}
	return outcome{}, hasNoTriesLeft && (!t.isLate(n) || !n.silent.IsZero())
}

// unconfirmedOff names the nodes of an operation that only their agents have shut down.
func (t *turn) unconfirmedOff() string {
	nodes := filter(t.one.Reached(), func(node string) bool {
		isDone := cmp.Or(t.stages[node], t.one.Progress[node].Stage) == fleet.StageDone
		return stops(t.one) && isDone && t.Latest[node].Health.PoweringOff && !t.precedenceOf(node, t.one.Started).IsOff
	})
	return reasonIf(len(nodes) > 0, fleet.FoldNames(nodes)+": shut down by the agent; no BMC has confirmed "+
		"that the power is off, and switching it on remotely needs a BMC that works")
}

func (c Cluster) bmcFault(n fleet.Node) string {
	if c.BMCFault == nil {
		return ""
	}
	return c.BMCFault(n)
}

// byAgents returns what a plan does to nodes without a working BMC, to be added to a warning about them.
func byAgents(plan fleet.Rollout) string {
	return reasonIf(slices.Contains(plan.Stages, fleet.StageShutdown),
		"; their agents are asked to shut them down, and then they cannot be switched on remotely")
}

// warnOfBMCFaults returns a warning for each reason why the BMCs of some nodes cannot be used.
func (c Cluster) warnOfBMCFaults(plan fleet.Rollout, nodes []string) (warnings []string) {
	byFault := map[string][]string{}
	for n := range nodestate.Resolve(c.State, nodes) {
		if what, _, _ := strings.Cut(c.bmcFault(n), "; "); what != "" {
			byFault[what] = append(byFault[what], n.Name)
		}
	}
	for _, w := range byReason(byFault) {
		warnings = append(warnings, lineAbout(w.Nodes, "at the last check, "+w.Reason+byAgents(plan))...)
	}
	return warnings
}

// noteRefusal shows why the last request to switch a machine has failed, while there are tries left.
func (t *turn) noteRefusal(n subject, wanted string) {
	if n.failures > 0 && n.stuck != "" {
		t.troubles.add(n.Name, "{nodes} cannot be switched "+wanted+" so far", n.stuck)
	}
}

// followStart switches a machine on. That does nothing to one that is on, so each leader asks again.
func (t *turn) followStart(n subject) outcome {
	b := n.boot
	switch {
	case nodestate.StaysReady(b, t.Now):
		return t.confirm(n, complete)
	case nodestate.LacksReadyPort(n.Node) && n.tries > 0 && !n.isAsking() && n.stuck == "" && b.Node == "":
		return outcome{verdict: complete}
	case nodestate.IsUp(b, t.Now) && b.Health.Failure != "" && !b.ShuttingDown:
		return fail("%s", b.Health.Failure)
	case n.failures >= maxTries && !nodestate.IsAlive(b, t.Now):
		return fail("it cannot be switched on: %s", n.stuck)
	case t.isBurningIn(n):
	case t.isLate(n):
		return fail("%s", t.lateness(n))
	case n.tries == 0 || t.mustStartAgain(n):
		isFirst := n.own && n.tries == 0
		switch rule := t.usage().obstacle(t.one, n.Name, n.stage).rule; {
		case isFirst && rule == ruleOrder, !isFirst && rule == rulePace: // it may have lost its power again meanwhile
			return outcome{verdict: postponed}
		case rule != ruleOrder: // otherwise it keeps its place in the pace, since it may be in its firmware
			t.ask(n, power.On)
		}
	}
	if !nodestate.IsAlive(b, t.Now) {
		t.noteRefusal(n, "on")
	}
	return outcome{}
}

// mustStartAgain reports whether the last request to switch a machine on has had no effect, and another one is due. It
// may have failed, or the machine was still shutting down. The pauses grow, since a shutdown may hang.
func (t *turn) mustStartAgain(n subject) bool {
	inVain := n.stuck != "" || n.boot.PoweredOffBy != ""
	pause := max(retryPause, n.asked.Sub(n.since)/4)
	return inVain && !n.isAsking() && n.failures < maxTries && t.Now.Sub(n.asked) > pause
}

package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file protects the jobs of nodes that nothing can drain. An operation takes such a node out of service only if
// its agent has just reported that users have no processes there, or if a person has accepted to end them.

// maxEvidenceAge is how long such a report counts. Nothing keeps users from the node, so it is checked again before
// each request that would end the boot.
const maxEvidenceAge = 15 * time.Second

// lacksDrain reports whether nothing keeps jobs from a resolved node.
func (c Cluster) lacksDrain(n fleet.Node) bool {
	return c.State.SchedulerOf(n) == "" && c.drainCommand(n) == ""
}

func hasUsers(b fleet.Boot) bool { return b.UserProcesses != nil && *b.UserProcesses }

// mayHaveUsers reports whether the last report of a resolved node leaves it open that users work there, however old
// that report is. A boot that has not passed its checks has no users.
func (c Cluster) mayHaveUsers(n fleet.Node) bool {
	b := c.Latest[n.Name]
	if b.Node == "" {
		return nodestate.LacksReadyPort(n) || c.runsUnheard(n.Name) // nothing shows what runs there
	}
	return nodestate.MayHaveJobs(b) && (b.UserProcesses == nil || *b.UserProcesses)
}

// runsUnheard reports whether a machine may run a boot that is unknown, as after its node was deleted and added again.
func (c Cluster) runsUnheard(node string) bool {
	return c.Latest[node].Node == "" && c.MayRun != nil && c.MayRun(node)
}

// isDead reports whether controllers have known a boot, and show it as dead or off.
func (c Cluster) isDead(b fleet.Boot) bool { return b.Node != "" && b.IsSilent(c.Now) }

func (c Cluster) isFresh(b fleet.Boot) bool { return c.Now.Sub(b.LastSeen) < maxEvidenceAge }

// mayEndJobs reports whether a person has accepted that an operation ends what runs on a node without a drain.
func mayEndJobs(one fleet.Rollout, node string) bool {
	_, accepted := slices.BinarySearch(one.MayEndJobs, node)
	return accepted
}

// waitsForJobs reports whether an operation takes nodes out of service, and has a drain for that.
func waitsForJobs(one fleet.Rollout) bool {
	return one.Method != fleet.MethodRefresh && slices.Contains(one.Program(), fleet.StageDrain)
}

// JobHarms returns the harms of an operation or its plan to nodes without a drain, and the nodes to add to its
// MayEndJobs. A request that accepts the kind of harm also covers the nodes on which users begin to work later.
func (c Cluster) JobHarms(one fleet.Rollout, accepts harm.Acceptance) (harms []fleet.Harm, accepted []string) {
	if !waitsForJobs(one) || one.EndJobs && one.Revision == 0 { // such a plan has a time at which it ends all jobs
		return nil, nil
	}
	var used, unknown []string
	for n := range nodestate.Resolve(c.State, filter(slices.Concat(one.Waves...), one.Concerns)) {
		lacks := c.lacksDrain(n)
		if accepts.HasKind(fleet.HarmEndJobs) && (lacks || one.Progress[n.Name].Stage == fleet.StageDrain) {
			accepted = append(accepted, n.Name)
		}
		switch {
		case !lacks || !c.mayHaveUsers(n) || c.isDead(c.Latest[n.Name]):
		case one.Purpose == fleet.PurposeMaintenanceEnd && !c.isDrainedForMaintenance(n.Name): // nothing reboots it
		case one.Deadline > 0: // whoever gives a deadline asks it to wait
		case !hasUsers(c.Latest[n.Name]):
			unknown = append(unknown, n.Name)
		case one.At.IsZero(): // the users of today say nothing about a later time
			used = append(used, n.Name)
		}
	}
	if len(used)+len(unknown) == 0 {
		return nil, accepted
	}
	reasons := slices.Concat(lineAbout(used, "users have processes there"),
		lineAbout(unknown, "no agent reports whether users have processes there"))
	h := harm.New(fleet.HarmEndJobs, slices.Concat(used, unknown),
		"this may end jobs that nothing can wait for without the setting scheduler or drain (%s)",
		strings.Join(reasons, "; "))
	if accepted == nil && accepts.Check(h) == nil {
		accepted = h.Objects
	}
	return []fleet.Harm{h}, accepted
}

// HarmsWithoutDrain returns the harm of a plan that shuts nodes down without a drain. Whoever asks for that accepts it.
func (c Cluster) HarmsWithoutDrain(plan fleet.Rollout) []fleet.Harm {
	if !stops(plan) || waitsForJobs(plan) {
		return nil
	}
	var nodes []string
	for n := range nodestate.Resolve(c.State, slices.Concat(plan.Waves...)) {
		b := c.Latest[n.Name]
		mayWork := c.mayHaveUsers(n) || !c.lacksDrain(n) && nodestate.MayHaveJobs(b)
		if mayWork && !c.isDead(b) || !plan.At.IsZero() {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return []fleet.Harm{harm.New(fleet.HarmEndJobs, nodes,
		"this ends any jobs on %s, since it was asked not to drain", fleet.FoldNames(nodes))}
}

// CheckEndJobs returns a warning about the nodes whose jobs a resume does not end although it accepts that, because
// they have a drain. That is an error if the resume would do nothing at all.
func (c Cluster) CheckEndJobs(one fleet.Rollout, accepts harm.Acceptance) (warnings []string, err error) {
	if !accepts.HasKind(fleet.HarmEndJobs) || !waitsForJobs(one) || one.State.Ended() || endsJobsAtOnce(one) {
		return nil, nil
	}
	var drained []string
	hasEffect := one.State == fleet.RolloutPaused
	for n := range nodestate.Resolve(c.State, filter(slices.Concat(one.Waves...), one.Concerns)) {
		stage, b := one.Progress[n.Name].Stage, c.Latest[n.Name]
		mayNotHaveJoined := c.State.SchedulerOf(n) == fleet.SchedulerKubernetes && hasUsers(b)
		hasEffect = hasEffect || c.lacksDrain(n) || mayNotHaveJoined
		if !c.lacksDrain(n) && (stage == stageImplicit || ruleOf(stage).untouched || b.Draining) {
			drained = append(drained, n.Name)
		}
	}
	way := "end those jobs yourself, or go on without the nodes: " + SkipCommand(one)
	if KindOf(one).stopsCluster {
		way = "to end all jobs at once: samara cluster stop --yes --end-jobs"
	}
	warnings = lineAbout(drained, "a resume ends no jobs that a scheduler or a drain command waits for; "+way)
	if len(warnings) > 0 && !hasEffect {
		return nil, fmt.Errorf("%w resume of %s: %s", fleet.ErrInvalid, one.Name, warnings[0])
	}
	return warnings, nil
}

// drainedByEvidence is drained for a node without a drain.
func (t *turn) drainedByEvidence(n subject) outcome {
	b := n.boot
	switch {
	case mayEndJobs(t.one, n.Name), b.ShuttingDown, t.staysBetweenBoots(b):
		return outcome{verdict: complete}
	case !nodestate.IsAlive(b, t.Now):
		if t.needsNoEvidence(n) {
			return outcome{verdict: complete}
		}
		if t.looks[n.Name].answered.IsZero() {
			t.isUnsure = true
			return outcome{}
		}
		t.troubles.add(n.Name, noEvidence(t.one), "")
	case !t.mayHaveUsers(n.Node):
		if t.isFresh(b) {
			return outcome{verdict: complete}
		}
		t.wake(n)
		return outcome{}
	case !hasUsers(b):
		t.troubles.add(n.Name, noEvidence(t.one), "")
	}
	// It waits in its drain, where pauses and deadlines apply, unless a leader may have asked for its restart already.
	if n.staged && n.stage != fleet.StageDrain && n.tries == 0 && (n.own || n.stage.Stops()) {
		return outcome{verdict: postponed}
	}
	return outcome{}
}

// needsNoEvidence reports whether a silent node without a drain counts as dead. One that may have had users when it
// fell silent, since a person asked for the operation, may only be cut off.
func (t *turn) needsNoEvidence(n subject) bool {
	b := n.boot
	wasAsked := n.stage != fleet.StageDrain && n.tries > 0 || b.Restarting || b.PoweredOffBy != ""
	isReplaced := isUnasked(t.one) && !t.runsUnheard(n.Name)
	return wasAsked || isReplaced || !t.mayHaveUsers(n.Node) || t.wasDead(n) || t.hasStopped(n)
}

// noEvidence returns the trouble of nodes for which no report can end the wait.
func noEvidence(one fleet.Rollout) string {
	return "nothing can drain {nodes}, and no agent reports whether users have processes there; " + waysOn(one)
}

// waysOn returns what a person can do about nodes for whose users an operation waits.
func waysOn(one fleet.Rollout) string {
	return fmt.Sprintf("to end their jobs: samara operation resume %s --end-jobs; to go on without them: %s",
		one.Name, SkipCommand(one))
}

// whyUsed returns why an operation waits for a node without a drain, or "".
func (e *explainer) whyUsed(node string) string {
	n, _ := e.resolve(node)
	switch {
	case !waitsForJobs(e.one) || !e.lacksDrain(n) || !e.mayHaveUsers(n) || mayEndJobs(e.one, node):
		return ""
	case e.isDead(e.Latest[node]):
		return ""
	case hasUsers(e.Latest[node]):
		return "waiting until users have no processes there; " + waysOn(e.one)
	}
	return "not known to be free of users' processes"
}

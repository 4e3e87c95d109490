package simulation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A check is a promise of the product. Its value describes the violation.
type check string

const (
	controllersDisagree check = "controllers disagree"
	stateWrong          check = "the state of a node is not the truth"
	bootsWrong          check = "a boot has several records, or none"
	falseDeath          check = "a node that reports is called silent"
	deathUnnoticed      check = "a node that is down is not noticed in time"
	rebootsMiscounted   check = "reboots without an order are miscounted"
	problemsWrong       check = "the problems are not the true ones"
	problemNotNotified  check = "the webhook lacks a problem"
	problemNeverEnds    check = "a problem never ends"
	operationHangs      check = "an operation hangs"
	reasonUntrue        check = "an operation gives an untrue reason"
	nodeSkipped         check = "a rollout goes on without a sound node"
	rebootedTwice       check = "a node is rebooted twice for one step"
	budgetExceeded      check = "an operation exceeds a budget"
	orderBroken         check = "an operation breaks the order"
	paceExceeded        check = "an operation exceeds the pace"
	jobEnded            check = "an operation ends a job"
	maintenanceIgnored  check = "a node in maintenance gets a job"
	foreignDrainEnded   check = "the drain of an administrator is ended"
	neverReturned       check = "a ready node stays drained"
	outageMisjudged     check = "a stop or start of the cluster misjudges an outage"
	outageMistimed      check = "an outage or its deadline comes at the wrong time"
	reservationWrong    check = "a reservation is missing, or is left"
	healthyNodeCut      check = "a repair cuts the power of a healthy node"
	schedulerIgnored    check = "a repair cuts the power without the scheduler"
	repairTrespasses    check = "a repair touches a node that is off or in maintenance"
	repairLimitExceeded check = "repairs exceed their limits"
	outbreakIgnored     check = "a repair goes on although many nodes have failed"
	switchedOnAgain     check = "a machine that a person has switched off is started"
	flashInterrupted    check = "a firmware update is interrupted"
	claimUntrue         check = "what an operation claims of a node is not true"
	restoreActs         check = "an operation acts after a restore"
	returnedTooEarly    check = "a node is returned before what it needs is ready"
	diskErased          check = "a disk is erased without an order, or by a repair"
	reportChanges       check = "the report of an operation that has ended is not frozen"
	revertWrong         check = "a revert keeps a typo, or changes something else"
	faultUntrue         check = "a sound part is called faulty"
	faultForgotten      check = "a fault that needs a person ends without one"
	faultNeverEnds      check = "a fault of hardware never ends"
	defectRepaired      check = "a repair takes a machine that needs a person"
	defectReady         check = "a machine with a faulty part is ready"
	repairLoops         check = "a machine is repaired in a loop"
	fabricIgnored       check = "a node is blamed for the fabric"
	panicked            check = "panic"
)

// A violation is a check that has failed.
type violation struct {
	check  check
	detail string
}

// violations is a list of them. The zero value is empty.
type violations []violation

// add keeps the first violation of each check, and reports whether this is one.
func (all *violations) add(c check, format string, args ...any) bool {
	if slices.ContainsFunc(*all, func(v violation) bool { return v.check == c }) {
		return false
	}
	*all = append(*all, violation{c, fmt.Sprintf(format, args...)})
	return true
}

// A history is what the checks remember.
type history struct {
	violations violations
	recorded   []events.Event             // those of problems, in their true order
	waves      map[string][]time.Duration // when the waves of each operation truly began
	started    map[string]time.Duration   // when each truly started
	shownDead  map[string][]string        // the nodes that a controller showed as dead then
	approvals  map[string]proposal        // that has last started or resumed each stop or start of the cluster
	lastStep   time.Duration              // when an operation last changed
	clockSet   time.Duration              // when a clock last jumped
	restored   fleet.Revision             // of the last restore
	reports    map[string]string          // of the operations that have ended, as they were frozen
	happened   map[happening]int
}

func newHistory() history {
	return history{
		waves: map[string][]time.Duration{}, started: map[string]time.Duration{}, shownDead: map[string][]string{},
		approvals: map[string]proposal{}, happened: map[happening]int{}, reports: map[string]string{},
	}
}

func (w *world) fail(c check, format string, args ...any) {
	detail := fmt.Sprintf(format, args...)
	w.logf("VIOLATION: %s: %s", c, detail)
	w.violations.add(c, "at %.3f s: %s", w.now.Seconds(), detail)
}

// knownWithin is the time in which a controller learns of a change on a machine that it reaches: an agent retries
// after half a minute at most, and messages may be lost or late on their way.
const knownWithin = 90 * time.Second

// mustKnow reports whether a process must know what a machine has been doing for some time.
func (p *process) mustKnow(m *machine) bool {
	since := p.world.now - knownWithin
	if p.started > since || m.wasTroubled(since) || m.wasCut(&p.host, since) {
		return false
	}
	// An agent stays with a controller that answers, which may be one that p does not reach.
	return !slices.ContainsFunc(p.world.controllers, func(c *controller) bool { return p.wasCut(&c.host, since) })
}

// problemName returns "node-silent n07" or "controller-down head2".
func problemName(code, subject, node string) string {
	return strings.Join(strings.Fields(code+" "+subject+" "+node), " ")
}

// checkEvent checks an event when a process records it.
func (w *world) checkEvent(p *process, e events.Event) {
	if e.Kind == events.KindNotification {
		return
	}
	w.logf("%s records: %s %s: %s", p.name, e.Kind, e.Nodes, e.Text)
	if e.Kind == events.KindProblem {
		w.recorded = append(w.recorded, e)
	}
	for _, node := range nodesOrNone(e.Nodes) {
		silent := e.Kind == events.KindNode && e.Code == nodestate.StateSilent ||
			(e.Code == "node-silent" || e.Code == "nodes-down") && e.Outcome == events.Began
		if !silent || node == "" {
			continue
		}
		m := w.machine(node)
		if b := m.present(); m.isUp() && b.ready < w.now-knownWithin && !b.rebooting && p.mustKnow(m) {
			w.fail(falseDeath, "%s records %q for %s, which is up since %s", p.name, e.Text, node, b.ready)
		}
	}
}

// compare returns how the controllers differ from each other and from the truth. No machine may be booting.
func (w *world) compare() (found violations) {
	w.compareDrains(&found)
	var first map[string]string
	for i, p := range w.processes() {
		shown, nodes := map[string]string{}, p.seen.Nodes(p.state)
		for _, m := range w.machines {
			n, _ := p.state.Node(m.name)
			view, boots := nodes.View(n), p.journal.Boots(m.name)
			m.compareState(&found, p, view)
			m.compareBoots(&found, p, boots)
			m.compareReboots(&found, p, view.UnorderedReboots)
			shown["the state of "+m.name] = fmt.Sprint(view.State, " ", view.Running, " ", view.Liveness)
			if !m.wasDeleted() { // a replica that lacks a node ignores what the others see of it
				shown["the boots of "+m.name] = describeBoots(boots)
			}
		}
		problems := p.problems()
		w.compareProblems(&found, p, problems)
		shown["the problems"] = strings.Join(slices.DeleteFunc(problems, w.dependsOnClocks), ", ")
		shown["the last events"] = p.followed.String()
		if i == 0 {
			first = shown
		}
		for _, what := range slices.Sorted(maps.Keys(shown)) {
			if shown[what] != first[what] {
				found.add(controllersDisagree, "%s: head1 has %q, %s has %q", what, first[what], p.name, shown[what])
			}
		}
	}
	return found
}

// dependsOnClocks reports whether controllers may differ in a problem because their clocks do. Each finds the other
// clocks wrong, a rollback is a problem for a day after the date that the log has for it, and a wipe counts as
// postponed by a boot after its date.
func (w *world) dependsOnClocks(problem string) bool {
	code, _, _ := strings.Cut(problem, " ")
	return slices.Contains([]string{"clock-skew", "rollout-rolled-back", "wipe-failed"}, code) && w.hasWrongClock()
}

func (w *world) hasWrongClock() bool {
	return slices.ContainsFunc(w.controllers, func(c *controller) bool { return c.clock.offset != 0 })
}

func (m *machine) compareState(found *violations, p *process, view nodestate.NodeView) {
	b := m.present()
	got := view.Label() + " " + view.Running.String()
	switch want := nodestate.StateReady; {
	case m.isUp():
		if m.isSick(b) {
			want = nodestate.StateQuarantined
		}
		if view.State == nodestate.StateSilent {
			found.add(falseDeath, "%s shows %s as silent", p.name, b.id)
		} else if view.State != want || view.Running != b.image || view.Down != "" || view.Unconfirmed {
			found.add(stateWrong, "%s shows %s as %s, want %s %s", p.name, b.id, got, want, b.image)
		}
	case !view.Running.IsZero():
		found.add(stateWrong, "%s shows %s as %s, which is dead", p.name, b.id, got)
	case view.State == nodestate.StateUnseen && !slices.ContainsFunc(m.boots, func(b *boot) bool { return b.reported }):
	case b.switchedOffBy == nil && view.Down == nodestate.DownOff && !m.wasSwitchedOff():
		found.add(stateWrong, "%s shows %s as off, which nobody has switched off", p.name, b.id)
	case b.isKnownOff() && view.Down != nodestate.DownOff:
		found.add(stateWrong, "%s shows %s as %s, which was switched off", p.name, b.id, got)
	case b.switchedOffBy == nil && !b.askedOff && b.panicSeenBy.isRunning() && view.Down != nodestate.DownPanic:
		found.add(stateWrong, "%s shows %s as %s, which has panicked", p.name, b.id, got)
	}
}

// compareBoots checks that no boot has two records, and that the present one has its record. A record without an id
// must be of a boot that no agent has reported, or else of a request that came late or twice. A boot that a partition
// has held up for 20 minutes looks like two, since a machine that is silent for so long may have been switched on anew.
// So can a boot whose request gets a late stamp from a controller that has just started with a clock that is ahead.
func (m *machine) compareBoots(found *violations, p *process, records []fleet.Boot) {
	count := map[string]int{}
	for _, r := range records {
		if count[r.ID]++; r.ID != "" && count[r.ID] > 1 {
			found.add(bootsWrong, "%s has %s", p.name, describeBoots(records))
		}
	}
	unreported := 0
	for _, b := range m.boots {
		if count[b.id] == 0 || b.ready-b.began >= 20*time.Minute || b.sawLeap {
			unreported++
		}
	}
	w := m.world
	inOrder := w.injected[messageLate]+w.injected[messageRepeated]+w.injected[messageLost] == 0
	if b := m.present(); m.isUp() && count[b.id] == 0 || inOrder && count[""] > unreported {
		found.add(bootsWrong, "%s has %s for the %d boots of %s", p.name, describeBoots(records), len(m.boots), m.name)
	}
}

// describeBoots returns "n07-boot2 dhcp..ready, (no id) power..power".
func describeBoots(boots []fleet.Boot) string {
	var all []string
	for _, b := range boots {
		text := b.ID
		if text == "" {
			text = "(no id)"
		}
		if n := len(b.Phases); n > 0 {
			text += fmt.Sprintf(" %s..%s", b.Phases[0].Phase, b.Phases[n-1].Phase)
		}
		all = append(all, text)
	}
	return strings.Join(all, ", ")
}

// problems returns the names of the problems that the status of a process shows, sorted.
func (p *process) problems() (names []string) {
	result, codes := p.seen.Problems(context.Background(), p.state), map[problem.Code]bool{}
	for _, one := range result.Problems(problem.Query{}) { // it is cut short if a kind has many
		codes[one.Code] = true
	}
	for code := range codes {
		for _, one := range result.Problems(problem.Query{Code: code}) {
			for _, node := range nodesOrNone(events.Fold(one.Nodes)) {
				names = append(names, problemName(string(code), one.Subject, node))
			}
		}
	}
	slices.Sort(names)
	return names
}

// compareProblems checks that the problems of a process are true, that it has one for each machine that needs help, and
// that the webhook knows those of the leader.
func (w *world) compareProblems(found *violations, p *process, problems []string) {
	notified := slices.Collect(maps.Values(w.receiver.open))
	for _, name := range problems {
		if !w.isTrue(name) {
			found.add(problemsWrong, "%s shows %s", p.name, name)
		}
		if p == w.log.leader && !slices.Contains(notified, name) && !slices.Contains(notified, w.formerDeath(name)) {
			found.add(problemNotNotified, "%s", name)
		}
	}
	for _, m := range w.machines {
		m.compareFaults(found, p, problems)
		isOwn := func(name string) bool { return strings.HasSuffix(name, " "+m.name) }
		b := m.present()
		needsHelp := m.hasDied() && !b.askedOff || m.isUp() && m.isSick(b)
		isFlashed := p.state.FlashedBy(m.name) != "" // its rollout pauses, and nothing must advise a reset
		if needsHelp && !isFlashed && m.maintained == 0 && !slices.ContainsFunc(problems, isOwn) {
			found.add(problemsWrong, "%s shows no problem of %s", p.name, b.id)
		}
	}
}

// formerDeath returns the other name that the death of a machine may have in the events, which stay as they are from
// its power cycle until it asks to boot. For all other problems it returns "".
func (w *world) formerDeath(name string) string {
	code, node, _ := strings.Cut(name, " ")
	other := map[string]string{"nodes-down": "node-silent", "node-silent": "nodes-down"}[code]
	if other == "" || !w.machine(node).present().ordered || !w.machine(node).present().image.IsZero() {
		return ""
	}
	return other + " " + node
}

// isTrue reports whether a problem exists, once the faults have ended.
func (w *world) isTrue(name string) bool {
	words := strings.Fields(name)
	code, last := words[0], words[len(words)-1]
	if code == "node-held" {
		return w.log.committed.State().HeldAt(last) != 0
	}
	if strings.HasPrefix(code, "node") && w.machine(last).maintained > 0 {
		return false
	}
	switch code {
	case "node-silent", "nodes-down", "node-stuck", "node-panicked":
		b := w.machine(last).present()
		return b.dead && !b.isKnownOff()
	case "node-flapping": // it lasts an hour
		all, _ := w.machine(last).unorderedReboots()
		return all >= 3 || all > 0 && w.mayHaveLostFacts()
	case "node-quarantined", "quarantine-failed": // most sites have no policy that would run a drain command
		m := w.machine(last)
		return m.isSick(m.present())
	case "hardware-fault":
		return w.machine(last).hasAnyFault() && w.machine(last).maintained == 0
	case "fabric-failing":
		hasLost := func(m *machine) bool { return m.hasFault(m.present(), adapterSlot) }
		return !w.partsRepaired && hasLost(w.machine(last)) && len(w.machinesWith(hasLost)) > 1
	case "wipe-failed":
		return w.machine(last).wipeBegan > 0
	case "clock-skew":
		return w.hasWrongClock()
	case "operation-blocked":
		return w.isTrulyBlocked(words[1])
	case "rollout-blocked":
		r, _ := w.log.committed.State().Rollout(words[1])
		m := w.machine(last)
		return r.State == fleet.RolloutRunning && (!m.isReady() || !m.hasTarget(r, m.present()))
	case "cluster-stopped":
		r, _ := w.log.committed.State().LastOperation(fleet.PurposeClusterStop, fleet.PurposeClusterStart)
		return r.Purpose == fleet.PurposeClusterStop && r.State == fleet.RolloutDone
	case "repair-stopped":
		return w.hasOutbreak()
	case "repair-failed":
		return w.machine(last).repairs > 0 && w.machine(last).maintained > 0
	case "rollout-paused", "operation-paused":
		r, _ := rollout.Find(w.log.committed.State(), words[1])
		return r.State == fleet.RolloutPaused
	case "rollout-rolled-back": // it lasts a day
		r, _ := w.log.committed.State().Rollout(words[1])
		return r.State == fleet.RolloutAborted && r.RollsBack() && r.Reason != ""
	}
	return false
}

// compareEnds is compare, and also checks that every problem has ended that is no longer true.
func (w *world) compareEnds() violations {
	found := w.compare()
	w.compareReports(&found)
	open := map[string]bool{}
	for _, e := range w.recorded {
		if e.ID.Seq > w.controllers[0].process.followed[e.ID.Origin] {
			continue // it died with its controller
		}
		for _, node := range nodesOrNone(e.Nodes) {
			open[problemName(e.Code, e.Subject, node)] = e.Outcome == events.Began
		}
	}
	for _, name := range slices.Sorted(maps.Keys(open)) {
		if open[name] && !w.isTrue(name) {
			found.add(problemNeverEnds, "the events have no end of %s", name)
		}
	}
	for _, name := range slices.Sorted(maps.Values(w.receiver.open)) {
		if !w.isTrue(name) {
			found.add(problemNeverEnds, "the webhook got no end of %s", name)
		}
	}
	return found
}

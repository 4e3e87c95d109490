package rollout

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// wakeInterval is the time between two requests for a report.
const wakeInterval = 3 * time.Second

// A Run is what the leader has done for one operation. A new leader starts with an empty one: all that it must know is
// in the state and in the reports of nodes. Its methods are safe for concurrent use.
type Run struct {
	elected time.Time // since when this controller leads

	mu       sync.Mutex
	since    time.Time // when this leader took up the present wave
	own      bool      // this leader began that wave: no other one has rebooted its nodes
	woken    time.Time // when nodes were last asked for reports
	attempts map[string]*attempt
	looks    map[string]look // by node
}

// An attempt is what the leader has done for one node in one stage.
type attempt struct {
	stage  fleet.Stage // StageReboot in place of stageImplicit
	staged bool
	wave   int       // from 0
	since  time.Time // when this leader took it up
	own    bool      // this leader began it

	busy    time.Time // when the node last waited for its jobs
	waited  time.Time // when it last waited for the image, or ran its burn-in
	overdue time.Time // when its jobs began to be ended
	hung    bool      // it did not run when it was first asked to shut down
	drains  bool      // it was left to reboot after its drain command

	// willDrain is drains for its next stage. The node learns of that from any controller, so it may have rebooted
	// before the leader looks at it again.
	willDrain bool

	agentAsked time.Time // when its agent was last asked to power it off
	goingOff   bool      // it was in Actions.PoweringOff
	silent     time.Time // since when it has been silent after that

	isEarly   bool // a profile that it needs for its boot is not ready; see Veto
	withdrawn bool // Veto has stopped its last request

	tries    int       // requests to its agent or BMC
	failures int       // how many of them have failed
	asked    time.Time // when the last one ended; zero while it has not
	stuck    string    // why that failed
	result   power.State
	warning  string // the BMC's, such as a failed boot override, which may explain a node that stays away
}

func (a *attempt) isAsking() bool { return a.tries > 0 && a.asked.IsZero() }

// NewRun returns the Run of a leader that was elected at a time. Call TakeWave next.
func NewRun(elected time.Time) *Run {
	return &Run{elected: elected, attempts: map[string]*attempt{}, looks: map[string]look{}}
}

// TakeWave starts the timeout of the present wave, which this leader has just begun, if own, or else takes over. Nodes
// with stages keep their own timeouts.
func (r *Run) TakeWave(own bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.own, r.since = own, now
	maps.DeleteFunc(r.attempts, func(_ string, a *attempt) bool { return !a.staged })
}

// isNew reports whether running nodes may not have reported to this leader yet.
func (r *Run) isNew(now time.Time) bool { return now.Sub(r.elected) <= fleet.ReportsWithin }

// Actions are what the leader is to do now.
type Actions struct {
	Wake   []string                  // nodes to ask for a report, whose response has their orders
	Switch map[power.Action][]string // nodes to reboot or switch; Switched must follow for each
	Look   []string                  // nodes whose BMCs to ask whether they are on; Looked must follow for each
	Step   *fleet.StepRollout        // to propose; nil if nothing changes

	PowerOff    []string // nodes whose agents to ask for a shutdown, after Veto
	PoweringOff []string // nodes whose agents have begun one, which is to be recorded

	// OnlyIfOn has the nodes of Switch whose restart must not switch them on. Somebody may have pressed the button of
	// such a machine, and have their hands in it.
	OnlyIfOn map[string]bool

	again map[string]bool // the nodes of Switch that this leader has tried before
	once  bool            // a node that ignores a request to reboot is left to the next stage
}

// Spares reports whether a running node keeps its power although it has not confirmed the request to reboot.
// mayHaveMissed is whether it may have confirmed that to a controller which is gone. A power cycle would then reboot it
// twice. If it has not, its next reports show that, and it is asked again.
func (a Actions) Spares(node string, mayHaveMissed bool) bool {
	return a.once || !a.again[node] && mayHaveMissed
}

// IsUnattended reports whether the request for a node is a retry or part of a repair: see bmc.Machine.Unattended.
func (a Actions) IsUnattended(node string) bool { return a.once || a.again[node] }

// Switched records the result of an action.
func (r *Run) Switched(a power.Action, result power.Result, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	try := r.attempts[result.Node]
	if try == nil || !try.isAsking() {
		return
	}
	if try.withdrawn && result.Error != "" {
		try.withdrawn, try.tries, try.asked = false, try.tries-1, now
		return
	}
	try.asked, try.stuck, try.warning = now, result.Error, result.Warning
	try.result = result.State
	if stillShutsDown := a == power.Soft && result.State == power.StateOn; result.Error != "" && !stillShutsDown {
		try.failures++
	}
}

// A turn is one look at an operation.
type turn struct {
	*Run
	Cluster
	one    fleet.Rollout
	kind   Kind
	usage  func() *limits  // computes them at its first call
	later  []fleet.Rollout // see laterPowerOffs
	yields bool            // to a stop of the cluster

	count     nodeCount
	due       Actions
	stages    map[string]fleet.Stage // the stages that nodes enter
	leftOut   map[string]string      // why nodes are skipped that an order has taken
	queue     []queued               // nodes whose next stage needs room in the limits
	overdue   []string               // nodes whose firmware update has outlasted the timeout
	undrained []string               // nodes that a deadline would find with jobs
	obstacle  string                 // of a scheduler; see fleet.Rollout.Obstacle
	isUnsure  bool                   // an answer is missing, so the logged obstacle may still hold
	troubles  troubles               // the obstacles of single nodes
}

type queued struct {
	node  string
	stage fleet.Stage
}

// IsActive reports whether the leader has anything to do for an operation.
func IsActive(one fleet.Rollout) bool {
	return one.State == fleet.RolloutRunning || one.State == fleet.RolloutPaused && one.HasNodesUnderWay()
}

// SettleTime is how long it may take until a reboot or a shutdown that a node was asked for shows.
const SettleTime = time.Minute

// LastInterruption returns the revision at which an operation has last released nodes that may still obey it, or 0: see
// Cluster.Settling. A stop of the cluster does that when it pauses after an outage.
func LastInterruption(one fleet.Rollout) (last fleet.Revision) {
	if one.State == fleet.RolloutAborted && one.HasNodesUnderWay() ||
		one.State == fleet.RolloutPaused && KindOf(one).stopsCluster {
		return one.Revision
	}
	for _, o := range one.LeftOut {
		last = max(last, o.Interrupted)
	}
	return last
}

// Next returns what is due for an operation that IsActive.
func (r *Run) Next(one fleet.Rollout, c Cluster) Actions {
	r.mu.Lock()
	defer r.mu.Unlock()
	kind := KindOf(one)
	t := &turn{
		Run: r, Cluster: c, one: one, kind: kind, later: laterPowerOffs(c.State, one),
		yields: !kind.stopsCluster && runningStop(c.State) != "",
		usage:  sync.OnceValue(c.limits),
		count:  nodeCount{failed: map[string]string{}},
		due: Actions{
			Switch: map[power.Action][]string{}, OnlyIfOn: map[string]bool{},
			again: map[string]bool{}, once: kind.escalates,
		},
		stages:  map[string]fleet.Stage{},
		leftOut: map[string]string{},
	}
	switch {
	case kind.IsClusterWide && one.Epoch != c.Epoch:
		return Actions{Step: t.pauseAfterOutage()}
	case one.Wave() == 0:
		clear(r.attempts) // they may be of an earlier operation with this name
		return Actions{Step: t.finish(&fleet.StepRollout{Name: one.Name, Begin: 1})}
	}
	resolve := c.State.Resolver()
	for i, wave := range one.Waves[:one.Wave()] {
		for _, node := range wave {
			if one.Failed[node] == "" {
				t.count.add(node, t.follow(node, i, resolve), i == one.Wave()-1)
			}
		}
	}
	if one.State == fleet.RolloutRunning {
		if step := cmp.Or(kind.gate(t, t.count.nextStep(one)), t.deadlineStep()); step != nil {
			return Actions{Step: t.finish(step)}
		}
	}
	t.admit()
	t.noteRequests()
	t.due.Step = t.finish(nil)
	return t.due
}

// follow returns the outcome of a node for the gate, and notes its next stage.
func (t *turn) follow(node string, wave int, resolve func(string) (fleet.Node, bool)) outcome {
	stage := t.one.Progress[node].Stage
	present := wave == t.one.Wave()-1 && t.one.State == fleet.RolloutRunning
	if stage.Ended() || stage == stageImplicit && !present {
		delete(t.attempts, node)
		return t.recheck(node, wave)
	}
	resolved, _ := resolve(node)
	if why := t.takenFrom(t.one, resolved, wave, t.later); why != "" {
		t.leaveOut(node, wave, why)
		return outcome{verdict: skipped}
	}
	resolved.Drain = t.drainCommand(resolved)
	n := subject{resolved, t.attemptOf(node, stage), t.Latest[node]}
	n.wave = wave
	n.isEarly = n.isAsking() && stage.Boots() && t.isEarly(n)
	o := t.followStage(n, stage)
	switch next := t.nextStage(n, o); {
	case next == "":
		return o
	case next.Ended():
		t.stages[node] = next
		return o
	case !ruleOf(next).needsRoom:
		t.stages[node] = next
	case ruleOf(stage).reserves == next:
		t.stages[node], n.willDrain = next, t.drainsItself(n, next)
	default:
		t.queue = append(t.queue, queued{node, next})
		n.willDrain = t.drainsItself(n, next)
	}
	return outcome{}
}

// leaveOut skips a node that an order has taken. The log has the reason if its format has a place for that.
func (t *turn) leaveOut(node string, wave int, why string) {
	switch isLogged := t.one.Progress[node].Stage != stageImplicit; {
	case t.State.CanSkip() && (isLogged || t.mayBeTaken(t.one, node, wave)):
		t.leftOut[node] = phrase.Cut(why, fleet.MaxWhy)
	case isLogged:
		t.stages[node] = fleet.StageSkipped
	}
}

// attemptOf returns the attempt for the present stage of a node.
func (t *turn) attemptOf(node string, stage fleet.Stage) *attempt {
	last := t.attempts[node]
	switch {
	case last != nil && (last.stage == stage || stage == stageImplicit):
		return last
	case stage == stageImplicit:
		t.attempts[node] = &attempt{stage: fleet.StageReboot, since: t.since, own: t.own}
	default: // only a leader moves a node on, so this one has done it if it saw the stage before
		own := last != nil
		t.attempts[node] = &attempt{stage: stage, staged: true, since: t.Now, own: own, drains: own && last.willDrain}
	}
	return t.attempts[node]
}

// admit lets those of the queued nodes go on for which the limits have room, in the order of their waves.
func (t *turn) admit() {
	paused := t.one.State != fleet.RolloutRunning
	for _, q := range t.queue {
		rule := ruleNone
		if !paused {
			rule = t.usage().admit(t.one, q.node, q.stage).rule
		}
		switch mayLast := paused || rule == ruleBudget || rule == ruleOrder || rule == ruleOutbreak || rule == ruleHeld; {
		case mayLast && t.one.Progress[q.node].Stage.Restarts():
			t.stages[q.node] = fleet.StageWaiting // what a repair waits for may need its place in the limits
		case !paused && rule == ruleNone:
			t.stages[q.node] = q.stage
		}
	}
}

// finish adds the new stages and failures to the step of the gate, which may be nil. It returns nil if nothing changes.
func (t *turn) finish(step *fleet.StepRollout) *fleet.StepRollout {
	obstacle := phrase.Cut(phrase.OneLine(t.troubles.describe(t.obstacle)), fleet.MaxReportText)
	if t.isUnsure {
		obstacle = cmp.Or(obstacle, t.one.Obstacle)
	}
	if step == nil && len(t.stages)+len(t.leftOut) == 0 && obstacle == t.one.Obstacle {
		return nil
	}
	if step == nil {
		step = &fleet.StepRollout{Name: t.one.Name, After: t.State.LastStep()}
		// Without a stage, a failure counts only at the gate: the node may still recover.
		maps.DeleteFunc(t.count.failed, func(node, _ string) bool { return t.stages[node] == "" })
	}
	step.Failed, step.Obstacle = t.count.failed, obstacle
	if len(t.stages) > 0 {
		step.Stages, step.After, step.Boots = t.stages, t.State.LastStep(), t.bootsToWrite()
	}
	if len(t.leftOut) > 0 {
		step.LeftOut, step.After = t.leftOut, t.State.LastStep()
	}
	step.Staged = step.Begin > 0 && logsStages(t.State, t.one)
	return step
}

// bootsToWrite returns fleet.StepRollout.Boots. A rollback also writes to a machine that has no agent any more.
func (t *turn) bootsToWrite() (boots map[string]string) {
	boots = map[string]string{}
	for node, stage := range t.stages {
		if stage.Writes() {
			boots[node] = cmp.Or(t.Latest[node].ID, noBoot)
		}
	}
	return boots
}

// logsStages reports whether the log is to have the stages of an operation's next wave; see stageImplicit.
func logsStages(state fleet.State, one fleet.Rollout) bool {
	return one.Method != fleet.MethodRefresh && (!KindOf(one).takesAnyBoot || hasLimits(state, one))
}

// ask adds an action for a node.
func (t *turn) ask(n subject, a power.Action) { t.due.Switch[a] = append(t.due.Switch[a], n.Name) }

// wake asks a node for a report.
func (t *turn) wake(n subject) { t.due.Wake = append(t.due.Wake, n.Name) }

// noteRequests records that the leader carries out the actions that are due.
func (t *turn) noteRequests() {
	for _, nodes := range t.due.Switch {
		for _, node := range nodes {
			a := t.attempts[node]
			t.due.again[node] = a.tries > 0
			a.tries, a.asked = a.tries+1, time.Time{}
		}
	}
	for _, node := range t.due.Look {
		l := t.looks[node]
		l.isPending = true
		t.looks[node] = l
	}
	if t.Now.Sub(t.woken) < wakeInterval {
		t.due.Wake = nil
	} else if len(t.due.Wake) > 0 {
		t.woken = t.Now
	}
}

// troubles are the nodes that hold an operation up until a person helps, by what is wrong with them. The zero value has
// none.
type troubles map[string]*trouble

type trouble struct {
	nodes  []string
	detail string // of the first one
}

// add notes that a node has a trouble. what is a sentence in which {nodes} stands for all nodes that have the same.
func (all *troubles) add(node, what, detail string) {
	if *all == nil {
		*all = troubles{}
	}
	if (*all)[what] == nil {
		(*all)[what] = &trouble{detail: detail}
	}
	(*all)[what].nodes = append((*all)[what].nodes, node)
}

// describe returns one line with all troubles, after the text of another obstacle.
func (all troubles) describe(other string) string {
	var texts []string
	if other != "" {
		texts = append(texts, other)
	}
	for _, what := range slices.Sorted(maps.Keys(all)) {
		t := all[what]
		names := slices.SortedFunc(slices.Values(t.nodes), hostlist.Compare)
		text := strings.ReplaceAll(what, "{nodes}", fleet.FoldNames(names))
		switch {
		case t.detail == "":
		case len(t.nodes) > 1:
			text += ", for example " + t.nodes[0] + ": " + t.detail
		default:
			text += ": " + t.detail
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, "; ")
}

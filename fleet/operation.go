package fleet

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"
)

// An operation is whatever takes nodes out of service or brings them back: a rollout, a maintenance, a repair. Each is
// stored as a Rollout, and one engine carries out all of them. This file has what they add to the waves of a rollout:
// the stages that each node goes through.

// operationsFormat brought operations and their limits.
const operationsFormat = 13

// A Purpose is what an operation is for. "" is a rollout in the narrow sense.
type Purpose string

// The purposes.
const (
	PurposeReboot           Purpose = "reboot"
	PurposePowerOn          Purpose = "power-on"
	PurposePowerOff         Purpose = "power-off"
	PurposeMaintenanceStart Purpose = "maintenance-start"
	PurposeMaintenanceEnd   Purpose = "maintenance-end"
	PurposeClusterStop      Purpose = "cluster-stop"
	PurposeClusterStart     Purpose = "cluster-start"
	PurposeRepair           Purpose = "repair"
	PurposeBurnIn           Purpose = "burn-in"
)

func (p Purpose) check() error {
	if !slices.Contains([]Purpose{
		PurposeReboot, PurposePowerOn, PurposePowerOff, PurposeMaintenanceStart, PurposeMaintenanceEnd,
		PurposeClusterStop, PurposeClusterStart, PurposeRepair, PurposeBurnIn,
	}, p) {
		return fmt.Errorf("%w purpose %.40q of an operation", ErrInvalid, string(p))
	}
	return nil
}

// IsClusterWide reports whether p stops or starts the whole cluster.
func (p Purpose) IsClusterWide() bool { return p == PurposeClusterStop || p == PurposeClusterStart }

// NameAt returns the name of an operation that was started without one at a revision.
func (p Purpose) NameAt(rev Revision) string { return fmt.Sprintf("%s-%d", p, rev) }

// A Stage is what an operation does with one node. The log has each stage before the leader acts on it.
type Stage string

// The stages. A node begins with StageWaiting, and ends with one of the last three.
const (
	StageWaiting  Stage = "waiting"  // its wave has begun, and it is still in service
	StageDrain    Stage = "drain"    // it gets no new jobs, and those that it has run to their end
	StageShutdown Stage = "shutdown" // its BMC asks it to shut down, and cuts the power after the timeout
	StageOff      Stage = "off"      // its BMC cuts the power
	StageStart    Stage = "start"    // its BMC switches it on, and it gets ready
	StageReboot   Stage = "reboot"   // it reboots by the method of the operation, and gets ready
	StageReset    Stage = "reset"    // its BMC resets it, and it gets ready
	StageCycle    Stage = "cycle"    // its BMC switches it off and on, and it gets ready
	StageBIOS     Stage = "bios"     // its BMC gets new BIOS settings for the next boot
	StageFlash    Stage = "flash"    // it runs the site's firmware update, and reboots by itself; nothing may reset it
	StageVerify   Stage = "verify"   // its BIOS settings or firmware versions are read back
	StageReturn   Stage = "return"   // its scheduler takes it back
	StageDone     Stage = "done"
	StageSkipped  Stage = "skipped" // the operation has left it alone
	StageFailed   Stage = "failed"  // Rollout.Failed has the reason
)

// Stops reports whether s switches a machine off.
func (s Stage) Stops() bool { return s == StageShutdown || s == StageOff }

// Restarts reports whether s ends one boot and begins another.
func (s Stage) Restarts() bool {
	return s == StageReboot || s == StageReset || s == StageCycle || s == StageFlash
}

// Writes reports whether s changes the BIOS settings or the firmware of a machine.
func (s Stage) Writes() bool { return s == StageBIOS || s == StageFlash }

// Boots reports whether s begins a boot.
func (s Stage) Boots() bool { return s == StageStart || s.Restarts() }

// UnderWay reports whether a node in that stage belongs to its operation. No other one may take it then.
func (s Stage) UnderWay() bool {
	return s == StageDrain || s.Stops() || s.Boots() || s.Writes() || s == StageVerify || s == StageReturn
}

// Ended reports whether no further stage follows.
func (s Stage) Ended() bool { return s == StageDone || s == StageSkipped || s == StageFailed }

// A NodeStage is the stage of one node in an operation.
type NodeStage struct {
	Stage Stage     `json:"stage" since:"bios=15,flash=15,verify=15"`
	Since time.Time `json:"since"` // by the clock of the leader of that time

	// Boot is the ID of the boot in which the node has entered a stage that Writes. Later stages keep it.
	// It is never empty then, even if the machine has no agent.
	Boot string `json:"boot,omitempty" since:"15"`

	// Moves means that the rollout takes the node into Kubernetes or out of it. All its stages have that.
	Moves bool `json:"moves,omitempty" since:"17"`
}

// ObjectOperation is the kind of the records in the history about operations that are no rollouts.
const ObjectOperation = "operation"

// Limits on the texts of an operation, in bytes.
const (
	MaxWhy      = 512
	MaxEvidence = 8 << 10
)

// Noun returns "rollout" or "operation", as commands and messages call r.
func (r Rollout) Noun() string {
	if r.Purpose == "" {
		return ObjectRollout
	}
	return ObjectOperation
}

// Program returns the stages between StageWaiting and StageDone, in order. A node leaves out those that it does not
// need.
func (r Rollout) Program() []Stage {
	if r.Update != nil {
		return r.Update.program()
	}
	if r.Purpose == "" {
		return []Stage{StageDrain, StageReboot, StageReturn}
	}
	return r.Stages
}

// HasNodesUnderWay reports whether any node is in a stage that is under way.
func (r Rollout) HasNodesUnderWay() bool {
	for _, p := range r.Progress {
		if p.Stage.UnderWay() {
			return true
		}
	}
	return false
}

// Began returns the time after which a node of a wave, from 0, must boot. A rollout counts any boot in the node's wave.
// Other operations, and a rollout with an Update, want one for each stage that restarts the node.
func (r Rollout) Began(node string, wave int) time.Time {
	if p := r.Progress[node]; (r.Purpose != "" || r.Update != nil) && p.Stage.Restarts() {
		return p.Since
	}
	return r.WavesBegun[wave]
}

// waveOf returns the wave of a node, from 0, if that has begun; else -1.
func (r Rollout) waveOf(node string) int {
	return slices.IndexFunc(r.Waves[:r.Wave()], func(wave []string) bool { return slices.Contains(wave, node) })
}

// Operations yields the rollouts and all other operations, by name.
func (s State) Operations() iter.Seq[Rollout] { return values(s.rollouts) }

// LastStep returns the revision at which an operation last changed.
func (s State) LastStep() (last Revision) {
	for r := range s.rollouts.all() {
		last = max(last, r.Revision)
	}
	return last
}

// LastOperation returns the operation with one of some purposes that changed last.
func (s State) LastOperation(purposes ...Purpose) (last Rollout, found bool) {
	for r := range s.rollouts.all() {
		if slices.Contains(purposes, r.Purpose) && r.Revision >= last.Revision {
			last, found = *r, true
		}
	}
	return last, found
}

// holderOf returns the unfinished operation in which a node is under way, or nil.
func (s State) holderOf(node string) *Rollout {
	for _, r := range s.unfinished {
		if r.Progress[node].Stage.UnderWay() {
			return r
		}
	}
	return nil
}

// Withholds returns why a node is to get no new jobs, or "".
func (s State) Withholds(node string) string {
	if m, ok := s.Maintenance(node); ok && m.Stage != StageWaiting {
		return "maintenance: " + m.Reason
	}
	for _, r := range s.unfinished {
		if r.withholds(node) {
			return r.Noun() + " " + r.Name
		}
	}
	if s.stop.withholds(node) {
		return ObjectOperation + " " + s.stop.stop.Name
	}
	return ""
}

// withholds reports whether an unfinished operation keeps jobs from a node. That includes a node which it has failed to
// switch off, since a person is then to cut its power.
func (r *Rollout) withholds(node string) bool {
	switch stage := r.Progress[node].Stage; {
	case stage == StageFailed:
		return slices.Contains(r.Stages, StageDrain) && slices.ContainsFunc(r.Stages, Stage.Stops)
	case stage.UnderWay() && stage != StageReturn:
		return slices.Contains(r.Program(), StageDrain)
	}
	return false
}

// A Withdrawal keeps an agent from running its node's undrain command. That runs when the withdrawal ends.
type Withdrawal struct {
	Drain string `json:"drain,omitempty"` // a command to run first; the node does not reboot after it
}

// A WithdrawalState is how far an agent is with a Withdrawal. "" is an agent that does not know them.
type WithdrawalState string

// The states.
const (
	WithdrawalPossible WithdrawalState = "possible" // it has no drain command to run
	WithdrawalDraining WithdrawalState = "draining"
	WithdrawalDrained  WithdrawalState = "drained"
)

// WithdrawalOf returns the order for the boot b of a node, or nil if that may take jobs.
func (s State) WithdrawalOf(n Node, b Boot) *Withdrawal {
	if s.Withholds(n.Name) == "" {
		return nil
	}
	r := s.holderOf(n.Name)
	if r != nil && r.Update == nil && !s.InMaintenance(n.Name) && r.Progress[n.Name].Stage.Restarts() &&
		s.Updated(*r, r.waveOf(n.Name), b) {
		return nil // as in any boot, its undrain command must succeed before it is ready
	}
	d := s.DrainingOf(n)
	if d.Scheduler != "" { // a controller drains it, with a reason that the command would not know
		return &Withdrawal{}
	}
	return &Withdrawal{Drain: d.Drain}
}

// startOperation adds an operation that is no rollout. Its nodes may be in other operations too: see Stage.UnderWay.
func (s State) startOperation(r Rollout, a entryContext) (State, error) {
	if err := s.checkOperation(r); err != nil {
		return s, err
	}
	var err error
	switch nodes := slices.Concat(r.Waves...); r.Purpose {
	case PurposeMaintenanceStart:
		s, err = s.startMaintenance(r, nodes, a)
	case PurposeMaintenanceEnd:
		s, err = s.endMaintenance(r, nodes)
	case PurposeClusterStop, PurposeClusterStart:
		s, err = s.makeWayFor(r, a)
	}
	if err != nil {
		return s, err
	}
	return s.startRollout(r, a), nil
}

func (s State) checkOperation(r Rollout) error {
	unknown := func(stage Stage) bool { return !stage.UnderWay() || stage.Writes() || stage == StageVerify }
	switch {
	case r.Target != (Target{}) || r.Rollback != (Target{}):
		return fmt.Errorf("%w operation %s: only a rollout has an image or a revision", ErrInvalid, r.Name)
	case len(r.Stages) == 0 || slices.ContainsFunc(r.Stages, unknown):
		return fmt.Errorf("%w operation %s: stages %.20q", ErrInvalid, r.Name, r.Stages)
	case len(r.Evidence) > MaxEvidence:
		return fmt.Errorf("%w operation %s: more than %d bytes of evidence", ErrInvalid, r.Name, MaxEvidence)
	case len(r.Waves) == 0 || slices.ContainsFunc(r.Waves, func(wave []string) bool { return len(wave) == 0 }):
		return fmt.Errorf("%w operation %s: a wave has no nodes", ErrInvalid, r.Name)
	}
	seen := map[string]bool{}
	for _, name := range slices.Concat(r.Waves...) {
		if _, ok := s.Node(name); !ok {
			return fmt.Errorf("node %s: %w", name, ErrNotFound)
		}
		if seen[name] {
			return fmt.Errorf("%w operation %s: it names %s twice", ErrInvalid, r.Name, name)
		}
		seen[name] = true
	}
	if err := checkText("reason", r.Why, MaxWhy); err != nil {
		return err
	}
	return r.Purpose.check()
}

// halt pauses or aborts r, which the caller stores. In a pause, the nodes that wait for their jobs take new ones again,
// and those that are further on finish their stages.
func (s State) halt(r *Rollout, state RolloutState, reason string, a entryContext) State {
	r.State, r.Reason, r.Obstacle, r.EndingJobs = state, reason, "", false
	if state == RolloutAborted {
		r.Ended = a.at.UTC()
		return s.cancelMaintenance(*r)
	}
	return s.requeue(r, func(stage Stage) bool { return stage == StageDrain }, a)
}

// requeue gives StageWaiting again to the nodes of r that are in some stages. The caller stores r.
func (s State) requeue(r *Rollout, in func(Stage) bool, a entryContext) State {
	back := map[string]Stage{}
	for node, p := range r.Progress {
		if in(p.Stage) {
			back[node] = StageWaiting
		}
	}
	return s.setStages(r, back, nil, a)
}

// checkStages refuses the stages of a step if they do not fit r, or if the leader has chosen them without knowing of a
// later change. So two operations cannot use the same part of a budget, even if the outcome of an entry was unknown.
func (s State) checkStages(r Rollout, c StepRollout) error {
	if len(c.Stages)+len(c.LeftOut) > 0 && c.After != s.LastStep() {
		return fmt.Errorf("%s %s: %w: an operation has changed since revision %d", r.Noun(), r.Name, ErrConflict, c.After)
	}
	for _, node := range slices.Sorted(maps.Keys(c.Stages)) {
		stage := c.Stages[node]
		known := stage == StageWaiting || stage.Ended() || slices.Contains(r.Program(), stage)
		if p, staged := r.Progress[node]; !known || !staged || p.Stage.Ended() {
			return fmt.Errorf("%w stage %.20q of node %.80q in %s %s", ErrInvalid, string(stage), node, r.Noun(), r.Name)
		}
		if stage.Writes() && c.Boots[node] == "" {
			return fmt.Errorf("%w stage %s of node %.80q in rollout %s: no boot", ErrInvalid, stage, node, r.Name)
		}
	}
	return cmp.Or(r.checkOmissions(c.LeftOut), checkText("obstacle", c.Obstacle, MaxReportText))
}

// setStages moves nodes of r to new stages. boots is StepRollout.Boots. The caller stores r.
func (s State) setStages(r *Rollout, stages map[string]Stage, boots map[string]string, a entryContext) State {
	if len(stages) == 0 {
		return s
	}
	progress := make(map[string]NodeStage, len(r.Progress))
	maps.Copy(progress, r.Progress)
	r.Progress = progress
	for _, node := range slices.Sorted(maps.Keys(stages)) {
		stage, was := stages[node], r.Progress[node]
		r.Progress[node] = NodeStage{Stage: stage, Since: a.at.UTC(), Boot: cmp.Or(boots[node], was.Boot), Moves: was.Moves}
		s = s.followStage(*r, node, was.Stage, stage, a).followMove(*r, node)
		if r.BurnIn && stage.Boots() {
			s = s.orderBurnIn(node, r.Name, a.rev)
		}
	}
	return s
}

package fleet

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"
)

// A Rollout moves nodes to a target in waves. The nodes of a wave get the target when the wave begins: from then on they boot it,
// however they reboot. Before, they keep what they have. With a Purpose, it is another kind of operation.
type Rollout struct {
	Name string `json:"name"`
	Target
	Method      Method        `json:"method,omitempty"`
	Rollback    Target        `json:"rollback,omitzero"` // what all nodes return to if too many fail; none: the rollout pauses
	Waves       [][]string    `json:"waves"`             // the nodes of each wave, by name; the first are the canaries
	MaxFailures int           `json:"max_failures"`      // how many nodes may fail, in all waves together, before it pauses
	Timeout     time.Duration `json:"timeout_ns"`        // that the nodes of a wave have to be ready

	// Prefetch sends the image in advance to nodes that have a place for it, and drains them once they have it.
	Prefetch bool `json:"prefetch,omitempty" since:"6"`

	// Promote makes the image the current version when the rollout is done, and removes the pins of its nodes.
	Promote bool `json:"promote,omitempty" since:"10"`
	// Replaces is the version that was current at the start. If another one is at the end, nothing is promoted.
	Replaces int `json:"replaces,omitempty" since:"10"`

	// Update is set in place of a Target, if the rollout changes BIOS settings or firmware.
	Update *Update `json:"update,omitempty" since:"15"`

	// Only other operations have these fields. Program explains Stages.
	Purpose  Purpose   `json:"purpose,omitempty" since:"13"`
	Stages   []Stage   `json:"stages,omitempty" since:"13,bios=15,flash=15,verify=15"`
	Why      string    `json:"why,omitempty" since:"13"`      // the reason of a maintenance or a stop, or what is repaired
	Until    time.Time `json:"until,omitzero" since:"13"`     // see Maintenance
	BurnIn   bool      `json:"burn_in,omitempty" since:"13"`  // the boots that it begins have a burn-in
	Ran      []string  `json:"ran,omitempty" since:"13"`      // the nodes to start after a stop of the cluster
	Evidence string    `json:"evidence,omitempty" since:"13"` // lines that show the node before its repair

	// Epoch is that of the controllers when the cluster's stop or start was started or resumed. They get another one
	// only when all of them were off.
	Epoch string `json:"epoch,omitempty" since:"13"`

	Author   string       `json:"author,omitempty"`
	Started  time.Time    `json:"started,omitzero"`
	Revision Revision     `json:"revision,omitempty"` // of the last step
	State    RolloutState `json:"state,omitempty" since:"scheduled=18"`
	Reason   string       `json:"reason,omitempty"` // why it is paused, or was not promoted

	WavesBegun []time.Time       `json:"waves_begun,omitempty"` // when each wave began
	Begun      time.Time         `json:"begun,omitzero"`        // when the last one did, or was resumed
	Ended      time.Time         `json:"ended,omitzero"`
	Undoes     []time.Time       `json:"undoes,omitempty"`   // of a rollback: when the waves began that it undoes. Nodes that have been silent since were off
	Failed     map[string]string `json:"failed,omitempty"`   // nodes that did not get ready with the image, and why
	Forgiven   int               `json:"forgiven,omitempty"` // how many had failed when somebody resumed it: they no longer count

	// Progress has the stages of the nodes whose wave has begun. A wave of a rollout has none if nothing limits it: then
	// all its nodes reboot when it begins.
	Progress map[string]NodeStage `json:"progress,omitempty" since:"13"`
	// Obstacle is why a running operation waits, if only the leader can know that.
	Obstacle string `json:"obstacle,omitempty" since:"13"`

	// StartRevision orders it among other operations and maintenances. It is 0 if it began in an earlier format.
	StartRevision Revision `json:"start_revision,omitempty" since:"18"`
	// LeftOut has those of the nodes with StageSkipped that an order has taken from it, also before their wave.
	LeftOut map[string]Omission `json:"left_out,omitempty" since:"18"`

	Schedule
	// EndingJobs means that its deadline has passed, and that it is ending the jobs that it has waited for.
	EndingJobs bool `json:"ending_jobs,omitempty" since:"18"`

	// MayEndJobs has the nodes, in the order of strings, on which a person has accepted that it ends the jobs which
	// nothing can wait for. It still drains every node that has a drain.
	MayEndJobs []string `json:"may_end_jobs,omitempty" since:"19"`
}

// A Target is an image version or a revision of the configuration. With neither, nodes only reboot.
type Target struct {
	Image  ImageRef `json:"image,omitzero"`
	Config Revision `json:"config,omitempty"`
}

// Describe returns "debian:5", "revision 41" or "".
func (t Target) Describe() string {
	if t.Config != 0 {
		return fmt.Sprintf("revision %d", t.Config)
	}
	return t.Image.String()
}

// A Method is how a rollout applies its target to a running node. "" is MethodKexec for nodes with the setting kexec, and else MethodReboot.
type Method string

// The methods, from the fastest to the most thorough.
const (
	MethodRefresh    Method = "refresh"     // replace the files of runtime overlays; jobs go on
	MethodSoftReboot Method = "soft-reboot" // restart user space in a new root (systemd-soft-reboot.service(8)); as "" where that fails
	MethodKexec      Method = "kexec"       // start the next kernel without the firmware, unless the setting kexec is false
	MethodReboot     Method = "reboot"      // by the firmware
	MethodPower      Method = "power"       // the BMC switches the machine off and on
)

// Methods returns all methods.
func Methods() []Method {
	return []Method{MethodRefresh, MethodSoftReboot, MethodKexec, MethodReboot, MethodPower}
}

// AllowsLegacySoftReboot reports whether the settings allow a soft reboot with a systemd older than 254.
func (s Settings) AllowsLegacySoftReboot() bool {
	return s.LegacySoftReboot != nil && *s.LegacySoftReboot
}

// UsesKexec reports whether a resolved node that needs a new kernel starts it without its firmware.
func (m Method) UsesKexec(n Node) bool {
	if n.Kexec == nil {
		return m == MethodKexec
	}
	return *n.Kexec && m != MethodReboot && m != MethodPower
}

// A RolloutState is what a rollout does.
type RolloutState string

// The states.
const (
	RolloutRunning RolloutState = "running"
	RolloutPaused  RolloutState = "paused"  // no further wave begins
	RolloutDone    RolloutState = "done"    // all waves are over
	RolloutAborted RolloutState = "aborted" // ended early; the step itself changes no node

	RolloutScheduled RolloutState = "scheduled" // it waits for its time; see State.Outages
)

// Ended reports whether no further step follows.
func (s RolloutState) Ended() bool { return s == RolloutDone || s == RolloutAborted }

// Wave returns how many waves have begun.
func (r Rollout) Wave() int { return len(r.WavesBegun) }

// Reached returns the nodes whose wave has begun.
func (r Rollout) Reached() []string { return slices.Concat(r.Waves[:r.Wave()]...) }

// Updated reports whether a boot has what a rollout wants of a node of a wave, from 0: its image, its files, or else a start after the wave's.
func (s State) Updated(r Rollout, wave int, b Boot) bool {
	switch {
	case !r.Image.IsZero():
		return b.Image == r.Image
	case wave >= r.Wave():
		return false
	case r.Method == MethodRefresh:
		return b.Files.Held == r.Config || r.State == RolloutDone && r.Failed[b.Node] == "" // holds end with the rollout
	case !r.State.Ended() && r.Config != 0 && b.Config != r.Config && (b.Config != 0 || s.HeldAt(b.Node) != 0):
		return false // its kernel was loaded before the wave, or from a controller that did not know of it
	}
	return b.Reached(PhaseAgent) && b.After(r.Began(b.Node, wave))
}

// Limits on rollouts.
const (
	MaxRolloutTimeout = 24 * time.Hour
	maxRollouts       = 20 // The state keeps so many of each Purpose, and forgets the oldest ended ones.

	rollbackSuffix = "-rollback" // of the name of a rollout that undoes another one
)

// Rollouts yields all rollouts, by name, and no other operations.
func (s State) Rollouts() iter.Seq[Rollout] {
	return func(yield func(Rollout) bool) {
		for r := range s.rollouts.all() {
			if r.Purpose == "" && !yield(*r) {
				return
			}
		}
	}
}

// Rollout returns the rollout or other operation with that name.
func (s State) Rollout(name string) (Rollout, bool) { return found(s.rollouts, name) }

// storeRollout stores r. Maps that it shares with other states are not modified.
func (s State) storeRollout(r Rollout, rev Revision, action string) State {
	r.Revision = rev
	s.rollouts = s.rollouts.put([]byte(r.Name), &r)
	// Power saving switches nodes on all day, which would push the configuration out of the history. Events have that.
	routine := r.Purpose != "" && action == "finish" || r.Purpose == PurposePowerOn && action == "start"
	if action != "" && !routine {
		s.operation = &Operation{Kind: r.Noun(), Name: r.Name, Action: action}
	}
	return s
}

// rebootingRollout returns the latest rollout for which a node is still to reboot, and the node's wave, from 0. b is its present boot.
func (s State) rebootingRollout(n Node, b Boot) (latest Rollout, wave int, found bool) {
	if r := s.holderOf(n.Name); r != nil {
		if wave = r.waveOf(n.Name); r.Progress[n.Name].Stage == StageReboot && !s.Updated(*r, wave, b) {
			return *r, wave, true
		}
		return Rollout{}, 0, false
	}
	for r := range s.Rollouts() {
		_, staged := r.Progress[n.Name]
		active := (r.State == RolloutRunning || r.State == RolloutDone) && r.Failed[n.Name] == "" &&
			!staged && !s.LeavesOut(r, n)
		if !active || r.Wave() == 0 || r.Method == MethodRefresh || !r.Image.IsZero() && n.Image != r.Image || s.Updated(r, r.Wave()-1, b) {
			continue
		}
		i := r.waveOf(n.Name)
		if i < 0 || r.State == RolloutDone && b.After(r.WavesBegun[i]) {
			continue // A later boot with another image is meant to have that, as after a rollback or a restore.
		}
		if !s.Updated(r, i, b) && r.Revision > latest.Revision {
			latest, wave, found = r, i, true
		}
	}
	return latest, wave, found
}

// DrainOf returns the command after which a node is to reboot for a rollout; "" if it is not to, or has no such command. b is its present boot.
func (s State) DrainOf(n Node, b Boot) string {
	d := s.DrainingOf(n)
	if d.Drain == "" {
		return ""
	}
	r, _, found := s.rebootingRollout(n, b)
	switch {
	case !found || s.AwaitsPrefetch(r, n, b):
	case r.Progress[n.Name].Moves: // it is drained already, and the command would be that of its next scheduler
	case d.Implied && r.State.Ended(): // the rollout may have passed it by long before it had a drain
	default:
		return d.Drain
	}
	return ""
}

// MethodOf returns how a node that ends its boot b starts the next one: by the method of its rollout, if it has one.
func (s State) MethodOf(n Node, b Boot) Method {
	if s.FlashedBy(n.Name) != "" {
		return MethodReboot
	}
	r, wave, _ := s.rebootingRollout(n, b)
	_, staged := r.Progress[n.Name]
	if r.Method == MethodPower && !staged && (r.State != RolloutRunning || wave != r.Wave()-1) {
		return MethodReboot // its jobs have outlasted its wave, and the leader switches only the machines of the present one
	}
	return r.Method
}

// StartRollout adds a rollout or another operation, in place of an ended one of the same name. Its fields from Author
// on are ignored. Another operation needs no name: see Purpose.NameAt.
type StartRollout struct {
	Rollout Rollout `json:"rollout"`
}

// Kind implements Command.
func (StartRollout) Kind() string { return "rollout.start" }

func (c StartRollout) apply(s State, a entryContext) (State, error) {
	r := c.Rollout
	if r.Purpose != "" && r.Name == "" {
		r.Name = r.Purpose.NameAt(a.rev)
	}
	name := r.Name
	if r.RollsBack() {
		name += rollbackSuffix
	}
	if err := CheckName("rollout", name); err != nil {
		return s, err
	}
	if _, exists := s.Outage(r.Name); exists {
		return s, fmt.Errorf("operation %s %w; give the new one another --name", r.Name, ErrExists)
	}
	if old, exists := s.Rollout(r.Name); exists && !old.State.Ended() {
		return s, fmt.Errorf("%s %s %w and is %s; samara %[1]s status %[2]s", old.Noun(), r.Name, ErrExists, old.State)
	}
	for _, t := range []Target{r.Target, r.Rollback} {
		if err := s.checkTarget(t, slices.Concat(r.Waves...)); err != nil {
			return s, err
		}
	}
	if err := s.checkUpdate(r); err != nil {
		return s, err
	}
	switch {
	case r.Method != "" && !slices.Contains(Methods(), r.Method):
		return s, fmt.Errorf("%w method %.20q: want one of %s", ErrInvalid, string(r.Method), Methods())
	case r.Method == MethodRefresh && r.Config == 0:
		return s, fmt.Errorf("%w method refresh: it applies the files of a revision, and neither an image nor a reboot", ErrInvalid)
	case r.Prefetch && r.Image.IsZero():
		return s, fmt.Errorf("%w rollout %s: it has no image to prefetch", ErrInvalid, r.Name)
	case r.Promote && r.Image.IsZero():
		return s, fmt.Errorf("%w rollout %s: it has no image to promote", ErrInvalid, r.Name)
	case r.MaxFailures < 0:
		return s, fmt.Errorf("%w rollout %s: %d failures, want 0 or more", ErrInvalid, r.Name, r.MaxFailures)
	case r.Timeout < time.Minute || r.Timeout > MaxRolloutTimeout:
		return s, fmt.Errorf("%w %s %s: timeout %s, want 1m to %s",
			ErrInvalid, r.Noun(), r.Name, r.Timeout, MaxRolloutTimeout)
	case r.Until.UTC().Year() > 9999 || r.Until.UTC().Year() < 1: // a snapshot could not hold it
		return s, fmt.Errorf("%w %s %s: its end is in the year %d, want an earlier time or none",
			ErrInvalid, r.Noun(), r.Name, r.Until.UTC().Year())
	case r.Schedule != Schedule{} && r.Purpose != PurposeMaintenanceStart && r.Purpose != PurposeClusterStop:
		return s, fmt.Errorf("%w %s %s: only a maintenance or a stop has a time or a deadline", ErrInvalid, r.Noun(), r.Name)
	case r.Deadline < 0 || r.EndJobs && r.Deadline == 0:
		return s, fmt.Errorf("%w operation %s: it needs a deadline, such as --deadline 30m", ErrInvalid, r.Name)
	case !r.At.IsZero():
		return s.scheduleOutage(r, a)
	case r.Purpose != "":
		return s.startOperation(r, a)
	}
	if err := s.checkWaves(r); err != nil {
		return s, err
	}
	if back, exists := s.Rollout(r.Name + rollbackSuffix); r.RollsBack() && exists && !back.State.Ended() {
		return s, fmt.Errorf("rollout %s %w and is %s; give the new one another --name", back.Name, ErrExists, back.State)
	}
	if r.Config != 0 {
		s = s.holdNow(slices.Concat(r.Waves...))
	}
	return s.startRollout(r, a), nil
}

// checkTarget requires an image version that exists, or a revision that the history has and that the nodes can run with.
func (s State) checkTarget(t Target, nodes []string) error {
	switch {
	case !t.Image.IsZero() && t.Config != 0:
		return fmt.Errorf("%w rollout: want an image or a revision, not both", ErrInvalid)
	case !t.Image.IsZero():
		_, v, err := s.ImageVersion(t.Image)
		if err == nil && t.Image.Version != v.Number {
			err = fmt.Errorf("%w image %s of a rollout: want a version", ErrInvalid, t.Image)
		}
		return err
	case t.Config != 0:
		then, err := s.At(t.Config)
		if err != nil {
			return err
		}
		if others := slices.DeleteFunc(nodes, func(node string) bool { return s.canHold(node, then) }); len(others) > 0 {
			return fmt.Errorf("%w revision %d: %s did not exist then, or had other addresses", ErrInvalid, t.Config, NodeRange(others))
		}
	}
	return nil
}

// rolloutsByNode returns the name of the unfinished rollout of each node that has one.
func (s State) rolloutsByNode() map[string]string {
	taken := map[string]string{}
	for r := range s.Rollouts() {
		if !r.State.Ended() {
			for _, name := range slices.Concat(r.Waves...) {
				if !r.keeps(name) {
					taken[name] = r.Name
				}
			}
		}
	}
	return taken
}

func errInRollout(node, rollout string) error {
	return fmt.Errorf("node %s: %w by rollout %s; wait until that is done, or samara rollout abort %[3]s", node, ErrInUse, rollout)
}

// newRollout returns r without the fields that its proposer cannot choose.
func (s State) newRollout(r Rollout, a entryContext) Rollout {
	r.At = r.At.UTC()
	return Rollout{Name: r.Name, Target: r.Target, Method: r.Method, Rollback: r.Rollback, Waves: r.Waves,
		Undoes: r.Undoes, Prefetch: r.Prefetch, Promote: r.Promote, Update: r.Update,
		Purpose: r.Purpose, Stages: r.Stages, Why: r.Why, Until: r.Until.UTC(), BurnIn: r.BurnIn, Ran: r.Ran,
		Evidence: r.Evidence, Epoch: r.Epoch, StartRevision: s.orderingRevision(a), Schedule: r.Schedule,
		MaxFailures: r.MaxFailures, Timeout: r.Timeout, Author: a.author, Started: a.at.UTC(), State: RolloutRunning,
		MayEndJobs: sortedUnion(r.MayEndJobs, nil)}
}

func sortedUnion(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

func (s State) startRollout(r Rollout, a entryContext) State {
	r = s.newRollout(r, a)
	if r.Promote {
		r.Replaces = s.currentBeside(r.Image)
	}
	return s.forgetRollouts(r.Purpose, a.at).storeRollout(r, a.rev, "start")
}

// rollBack ends a rollout, and starts one that returns the nodes of its waves to what they had, the latest wave first.
func (s State) rollBack(r Rollout, a entryContext) State {
	back := r
	back.Name, back.Target, back.Rollback = r.Name+rollbackSuffix, r.Rollback, Target{}
	back.Prefetch = false // nodes must not keep running what failed
	back.Promote, back.MayEndJobs = false, nil
	if back.Method == MethodSoftReboot {
		back.Method = "" // what failed may have left its traces in the kernel
	}
	back.Waves, back.Undoes = slices.Clone(r.Waves[:r.Wave()]), slices.Clone(r.WavesBegun)
	slices.Reverse(back.Waves)
	slices.Reverse(back.Undoes)
	back.dropNodes(r.keeps)
	earlier := back.Describe()
	if r.Update != nil {
		undoUpdate(&back, r)
		earlier = "their earlier BIOS settings"
	}
	back.MaxFailures = len(slices.Concat(back.Waves...))
	r.State, r.Ended = RolloutAborted, a.at.UTC()
	if len(back.Waves) == 0 { // no BIOS setting was written, or all nodes were skipped
		return s.storeRollout(r, a.rev, "abort")
	}
	r.Reason = fmt.Sprintf("%s; rollout %s returns its nodes to %s", r.Reason, back.Name, earlier)
	return s.storeRollout(r, a.rev, "abort").startRollout(back, a)
}

// dropNodes removes some nodes from the waves of a rollback, and then the waves that are empty.
func (r *Rollout) dropNodes(drop func(node string) bool) {
	waves, undoes := r.Waves, r.Undoes
	r.Waves, r.Undoes = nil, nil
	for i, wave := range waves {
		if nodes := slices.DeleteFunc(slices.Clone(wave), drop); len(nodes) > 0 {
			r.Waves, r.Undoes = append(r.Waves, nodes), append(r.Undoes, undoes[i])
		}
	}
}

// checkWaves requires waves of different nodes that can boot the image and that no other rollout moves.
func (s State) checkWaves(r Rollout) error {
	taken := s.rolloutsByNode()
	nodes, resolve := 0, s.Resolver()
	for _, wave := range r.Waves {
		if len(wave) == 0 {
			return fmt.Errorf("%w rollout %s: a wave has no nodes", ErrInvalid, r.Name)
		}
		for _, name := range wave {
			nodes++
			n, ok := resolve(name)
			if !ok {
				return fmt.Errorf("rollout %s: node %s: %w", r.Name, name, ErrNotFound)
			}
			if n.BootsLocally() {
				return fmt.Errorf("%w rollout %s: node %s %w; leave it out", ErrInvalid, r.Name, name, ErrLocalBoot)
			}
			if !s.Netboots(n) {
				return fmt.Errorf("%w rollout %s: another server boots node %s; samara explain %s", ErrInvalid, r.Name, name, name)
			}
			if r.Method == MethodPower && !n.BMC.Address.IsValid() && n.BMC.Template == "" {
				return fmt.Errorf("%w method power: node %s has no BMC; samara node set %s --bmc-address ADDRESS",
					ErrInvalid, name, name)
			}
			if !r.Image.IsZero() {
				n.Image = r.Image
			}
			if _, _, err := s.BootVersion(n); err != nil {
				return fmt.Errorf("rollout %s: %w", r.Name, err)
			}
			if other, ok := taken[name]; ok {
				return errInRollout(name, other)
			}
			taken[name] = r.Name
		}
	}
	if nodes == 0 {
		return fmt.Errorf("%w rollout %s: it has no nodes", ErrInvalid, r.Name)
	}
	return nil
}

// resultsKept is how long an ended operation stays at least, so that the command that waits for it learns its result.
const resultsKept = 10 * time.Minute

// forgetRollouts makes room for one more operation of a purpose. The repairs of the last day stay, since their number
// is limited for each node.
func (s State) forgetRollouts(purpose Purpose, now time.Time) State {
	alike := slices.DeleteFunc(slices.Collect(s.Operations()), func(r Rollout) bool { return r.Purpose != purpose })
	excess := len(alike) - maxRollouts + 1
	if excess <= 0 {
		return s
	}
	ended := slices.DeleteFunc(alike, func(r Rollout) bool {
		return !r.State.Ended() || purpose != "" && now.Sub(r.Ended).Abs() < resultsKept ||
			purpose == PurposeRepair && now.Sub(r.Started).Abs() < 24*time.Hour
	})
	slices.SortFunc(ended, func(a, b Rollout) int { return cmp.Compare(a.Revision, b.Revision) })
	for _, r := range ended[:min(len(ended), excess)] {
		s.rollouts = s.rollouts.drop([]byte(r.Name))
	}
	return s
}

// StepRollout begins the next wave of a running rollout, or ends or pauses the rollout. The leader proposes it before it reboots a node: the
// state says which nodes are to reboot, and the image that they report says which have.
type StepRollout struct {
	Name   string            `json:"name"`
	Begin  int               `json:"begin,omitempty"`                      // the number of the wave that begins, from 1
	Failed map[string]string `json:"failed,omitempty"`                     // nodes of the wave before that failed
	State  RolloutState      `json:"state,omitempty" since:"scheduled=18"` // paused or done, in place of a wave
	Reason string            `json:"reason,omitempty"`

	// Staged gives the nodes of the wave that begins StageWaiting.
	Staged bool `json:"staged,omitempty" since:"13"`
	// Stages are new stages of nodes. A step with After may have only these, and then also fits a paused operation.
	Stages   map[string]Stage `json:"stages,omitempty" since:"13,bios=15,flash=15,verify=15"`
	After    Revision         `json:"after,omitempty" since:"13"`    // State.LastStep when the leader chose them
	Obstacle string           `json:"obstacle,omitempty" since:"13"` // replaces that of the operation

	// Boots has the ID of the present boot of each node that enters a stage that Writes.
	Boots map[string]string `json:"boots,omitempty" since:"15"`

	// LeftOut skips nodes, each for a reason. It needs After, and they are not in Stages.
	LeftOut map[string]string `json:"left_out,omitempty" since:"18"`
	// Give names nodes in maintenance that get the target for their next boot, which no wave gives them.
	Give []string `json:"give,omitempty" since:"18"`

	// EndJobs sets Rollout.EndingJobs of a running operation that was told to end jobs.
	EndJobs bool `json:"end_jobs,omitempty" since:"18"`
}

// Kind implements Command.
func (StepRollout) Kind() string { return "rollout.step" }

func (c StepRollout) apply(s State, a entryContext) (State, error) {
	r, ok := s.Rollout(c.Name)
	onlyStages := c.After != 0 && c.Begin == 0 && c.State == ""
	switch {
	case !ok:
		return s, fmt.Errorf("rollout %s: %w", c.Name, ErrNotFound)
	case onlyStages && !r.State.Ended():
	case r.State != RolloutRunning:
		return s, fmt.Errorf("rollout %s: %w: it is %s", r.Name, ErrConflict, r.State)
	case c.State == "" && (c.Begin != r.Wave()+1 || c.Begin > len(r.Waves)):
		return s, fmt.Errorf("rollout %s: %w: wave %d cannot follow wave %d", r.Name, ErrConflict, c.Begin, r.Wave())
	case c.State != "" && c.State != RolloutPaused && c.State != RolloutDone:
		return s, fmt.Errorf("%w state %.20q of a rollout", ErrInvalid, string(c.State))
	}
	if err := s.checkStages(r, c); err != nil {
		return s, err
	}
	if len(c.Failed) > 0 {
		r.Failed = maps.Clone(r.Failed)
		if r.Failed == nil {
			r.Failed = map[string]string{}
		}
		maps.Copy(r.Failed, c.Failed)
	}
	s, r.Obstacle = s.setStages(&r, c.Stages, c.Boots, a), c.Obstacle
	s = s.omit(&r, c.LeftOut, false, a)
	s = s.giveInMaintenance(r, c.Give, a)
	r.EndingJobs = r.EndingJobs || c.EndJobs && r.EndJobs && r.State == RolloutRunning
	if onlyStages {
		return s.storeRollout(r, a.rev, ""), nil
	}
	if c.State != "" {
		r.State, r.Reason = c.State, c.Reason
		switch {
		case c.State == RolloutDone:
			r.Ended = a.at.UTC()
			if r.Config >= s.LastEdit() {
				s = s.endHolds(r) // there is nothing left to hold back
			}
			if len(r.Undoes) > 0 && !r.Image.IsZero() && s.CanSkip() {
				s = s.unpinReturned(r, a)
			}
			if r.Promote && c.Reason == "" { // a reason says why it is not promoted
				return s.finishPromoting(r, a), nil
			}
			return s.storeRollout(r, a.rev, "finish"), nil
		case r.RollsBack():
			return s.rollBack(r, a), nil
		}
		s = s.halt(&r, RolloutPaused, c.Reason, a)
		return s.storeRollout(r, a.rev, "pause"), nil
	}
	return s.beginWave(r, c.Staged, a)
}

// beginWave begins the next wave of r. Its nodes get the target, unless they are in maintenance or were skipped.
func (s State) beginWave(r Rollout, staged bool, a entryContext) (State, error) {
	r.Begun = a.at.UTC()
	r.WavesBegun = append(slices.Clip(r.WavesBegun), r.Begun)
	nodes := r.Waves[r.Wave()-1]
	if staged { // not by setStages: a maintenance that is started again keeps its stage
		progress := make(map[string]NodeStage, len(r.Progress)+len(nodes))
		maps.Copy(progress, r.Progress)
		for _, node := range nodes {
			if _, skipped := r.LeftOut[node]; !skipped {
				progress[node] = NodeStage{Stage: StageWaiting, Since: r.Begun}
			}
		}
		r.Progress = progress
	}
	nodes = slices.DeleteFunc(slices.DeleteFunc(slices.Clone(nodes), s.InMaintenance), r.keeps)
	if r.Config != 0 {
		s = s.holdWave(&r, nodes, staged)
	}
	if r.Image.IsZero() {
		return s.storeRollout(r, a.rev, ""), nil
	}
	if _, _, err := s.ImageVersion(r.Image); err != nil {
		return s, err
	}
	return s.pin(r, nodes, a).storeRollout(r, a.rev, ""), nil
}

// pin gives the image of r to nodes.
func (s State) pin(r Rollout, nodes []string, a entryContext) State {
	for _, name := range nodes {
		if n, ok := s.Node(name); ok && n.Image != r.Image { // it may be deleted meanwhile
			n.Image = r.Image
			s = s.storeNode(s.manageNode(n, Manager{By: ByRollout, Rollout: r.Name}), a.rev)
		}
	}
	return s
}

// giveInMaintenance gives the target of r to those of some nodes that are in maintenance. A node that would move to
// another scheduler gets none, since that needs its drain and its reboot.
func (s State) giveInMaintenance(r Rollout, nodes []string, a entryContext) State {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		return !s.InMaintenance(node) || r.keeps(node) || r.Config != 0 && s.Moves(node, *s.heldStates[r.Config])
	})
	if r.Config != 0 {
		return s.holdAt(nodes, r.Config)
	}
	if _, _, err := s.ImageVersion(r.Image); err != nil { // it has no image
		return s
	}
	return s.pin(r, nodes, a)
}

// SetRollout pauses, resumes or aborts a rollout or another operation.
type SetRollout struct {
	Name  string       `json:"name"`
	State RolloutState `json:"state" since:"scheduled=18"`

	Epoch string `json:"epoch,omitempty" since:"13"` // for a resume: see Rollout
	Force bool   `json:"force,omitempty" since:"15"` // for an abort, although the firmware of nodes is being updated

	MayEndJobs []string `json:"may_end_jobs,omitempty" since:"19"` // for a resume: nodes to add to those of the Rollout
}

// Kind implements Command.
func (SetRollout) Kind() string { return "rollout.set" }

func (c SetRollout) apply(s State, a entryContext) (State, error) {
	r, isOutage := s.Outage(c.Name)
	ok := isOutage
	if !isOutage {
		r, ok = s.Rollout(c.Name)
	}
	action := map[RolloutState]string{RolloutRunning: "resume", RolloutPaused: "pause", RolloutAborted: "abort"}[c.State]
	accepts := c.State == RolloutRunning && len(c.MayEndJobs) > 0
	if accepts {
		r.MayEndJobs = sortedUnion(r.MayEndJobs, c.MayEndJobs)
	}
	switch {
	case !ok:
		return s, fmt.Errorf("rollout or operation %s: %w; samara operation list shows all", c.Name, ErrNotFound)
	case action == "":
		return s, fmt.Errorf("%w state %.20q of a rollout: want running, paused or aborted", ErrInvalid, string(c.State))
	case accepts && r.State == RolloutScheduled:
		return s.storeOutage(r, a.rev, action), nil
	case accepts && r.State == RolloutRunning: // its failures and its deadline still count
		return s.storeRollout(r, a.rev, action), nil
	case r.State == c.State:
		return s, nil
	case r.State.Ended() && r.Purpose != "":
		return s, fmt.Errorf("operation %s: %w: it is %s; start another one", r.Name, ErrConflict, r.State)
	case r.State.Ended():
		return s, fmt.Errorf("rollout %s: %w: it is %s; start another one, which leaves out the nodes that have the image", r.Name, ErrConflict, r.State)
	case isOutage:
		return s.setOutage(r, c.State, action, a), nil
	}
	switch c.State {
	case RolloutRunning:
		r.State, r.Reason, r.Epoch = c.State, "", c.Epoch
		r.Forgiven, r.Begun = len(r.Failed), a.at.UTC()
	case RolloutPaused:
		s = s.halt(&r, c.State, "paused by "+a.author, a)
	default:
		if err := r.checkNotFlashing(); err != nil && !c.Force {
			return s, err
		}
		for _, node := range r.Flashing() {
			s = s.leaveToPerson(r, node, "firmware update not finished", a)
		}
		s = s.halt(&r, c.State, "", a)
	}
	return s.storeRollout(r, a.rev, action), nil
}

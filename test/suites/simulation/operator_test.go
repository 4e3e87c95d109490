package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

// The operator has two names, so that a BMC can tell plain commands from operations.
const (
	operatorName  = "operator/mia"
	plainOperator = "operator/ben"
)

// command runs do in the process of any controller, as a request to its API does. It blocks, and repeats do elsewhere
// until that succeeds.
func (w *world) command(do func(*process) error) {
	for succeeded := false; !succeeded; w.sleep(time.Second) {
		if p := pick(w, w.controllers).process; p != nil {
			w.await(softTimeout+30*time.Second, func(done func()) {
				w.start(&p.tasks, func() {
					succeeded = do(p) == nil
					done()
				})
			})
		}
	}
}

// switchNodes is samara power.
func (w *world) switchNodes(a power.Action, machines []*machine) {
	ctx := api.WithAuthor(context.Background(), plainOperator)
	w.command(func(p *process) error {
		w.plainTasks[w.running] = true
		w.announce(a, machines)
		_, err := p.power.Do(ctx, api.PowerRequest{Nodes: namesOf(machines), Action: a}, func(api.Progress) {})
		return err
	})
}

func namesOf(machines []*machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.name)
	}
	return names
}

// change is submit for a command without conditions.
func (w *world) change(build func(*process) (fleet.Command, error)) {
	w.submit(func(p *process) (fleet.Entry, error) {
		c, err := build(p)
		return fleet.Entry{Command: c}, err
	})
}

// submit proposes an entry until its outcome is known. Like the real client, it repeats one request with one id.
func (w *world) submit(build func(*process) (fleet.Entry, error)) {
	id := fmt.Sprintf("%016x%016x", w.rand.Uint64(), w.rand.Uint64())
	w.command(func(p *process) error {
		e, err := build(p)
		if err == nil {
			e.ID, e.At, e.Author = id, p.clock.now().UTC(), operatorName
			_, err = replica{process: p}.Propose(context.Background(), e)
		}
		if errors.Is(err, fleet.ErrNotLeader) || errors.Is(err, fleet.ErrUncertain) {
			return err
		}
		if err != nil {
			w.logf("%s refuses a change: %v", p.name, err)
		}
		return nil
	})
}

// operate is the work of a day: a cold start, and then a rollout, or several operations at once.
func (w *world) operate() {
	switch {
	case w.chance(0.2):
		for _, m := range w.machines {
			m.reset("the power is back", fleet.ImageRef{})
		}
	case w.scenario.operated && w.chance(0.4):
		w.startOperation(rollout.OperationRequest{Purpose: fleet.PurposePowerOn}, w.machines)
	default:
		w.switchNodes(power.On, w.machines)
	}
	w.sleep(w.between(20*time.Second, 2*time.Minute) + w.scenario.firmware)
	if !w.scenario.operated {
		w.rollOut()
		return
	}
	chores := []func(){w.rollOut, w.maintain, w.maintain, w.powerDown, w.reboot, w.burnIn, w.stopCluster}
	chores = append(chores, pick(w, []func(){w.updateBIOS, w.updateFirmware}))
	chores = append(chores, pick(w, []func(){w.move, w.move, func() { w.wipe(w.someMachines()) }}))
	if w.scenario.quiet {
		chores = []func(){pick(w, chores)}
	}
	for _, chore := range someOf(w, chores) {
		w.start(&w.operator, func() {
			w.sleep(w.between(0, w.scenario.faultsFor/2))
			chore()
		})
	}
}

func (w *world) rollOut() {
	q := rollout.RolloutRequest{
		Name:       "upgrade",
		Image:      newImage(),
		Method:     pick(w, []fleet.Method{fleet.MethodReboot, fleet.MethodReboot, fleet.MethodKexec, fleet.MethodPower}),
		Rollback:   w.chance(0.25),
		NoPrefetch: true,
	}
	if w.chance(0.25) {
		q.Name, q.Image, q.Rollback = "reboot", fleet.ImageRef{}, false
	}
	w.startRollout(q, w.machines)
}

// startRollout starts a rollout on some machines, and may interfere with it.
func (w *world) startRollout(q rollout.RolloutRequest, machines []*machine) {
	q.WaveSize, q.MaxFailures = pick(w, []int{8, 20}), pick(w, []string{"0", "2", "50%"})
	q.Timeout = w.scenario.firmware + w.between(3*time.Minute, 5*time.Minute)
	w.change(func(p *process) (fleet.Command, error) {
		plan, err := p.cluster().Plan(q, func(string) ([]string, error) { return namesOf(machines), nil })
		return w.accepting(p, plan), err
	})
	w.interfere(q.Name)
}

// accepting returns the start of a plan, with --end-jobs, or with a yes to the question about its harm. It also starts
// some plans that controllers would refuse, since users may come a moment later, or an earlier release has started
// them.
func (w *world) accepting(p *process, plan fleet.Rollout) fleet.Command {
	var accepts harm.Acceptance
	switch harms, _ := p.cluster().JobHarms(plan, nil); {
	case w.calm || w.chance(0.15):
		accepts = harm.Acceptance{string(fleet.HarmEndJobs)}
	case len(harms) > 0 && w.chance(0.5):
		accepts = harm.Acceptance{harms[0].ID}
	}
	_, plan.MayEndJobs = p.cluster().JobHarms(plan, accepts)
	return fleet.StartRollout{Rollout: plan}
}

// interfere sometimes pauses and resumes an operation, or aborts it.
func (w *world) interfere(name string) {
	var states []fleet.RolloutState
	if w.chance(0.2) {
		states = []fleet.RolloutState{fleet.RolloutPaused, fleet.RolloutRunning}
	}
	if w.scenario.operated && w.chance(0.15) {
		states = append(states, fleet.RolloutAborted)
	}
	for _, state := range states {
		w.sleep(w.between(0, time.Minute))
		w.setRollout(name, state)
	}
}

func (w *world) setRollout(name string, state fleet.RolloutState) {
	w.change(func(p *process) (fleet.Command, error) {
		set := fleet.SetRollout{Name: name, State: state, Force: w.calm && state == fleet.RolloutAborted}
		if r, _ := p.state.Rollout(name); r.Purpose.IsClusterWide() && state == fleet.RolloutRunning {
			set.Epoch = p.epoch.Name()
		}
		if r, _ := rollout.Find(p.state, name); state == fleet.RolloutRunning && w.chance(0.3) {
			_, set.MayEndJobs = p.cluster().JobHarms(r, harm.Acceptance{string(fleet.HarmEndJobs)})
		}
		return set, nil
	})
}

// startOperation starts an operation on some machines, and returns its name.
func (w *world) startOperation(q rollout.OperationRequest, machines []*machine) string {
	w.operations++
	name := fmt.Sprintf("%s-%d", q.Purpose, w.operations)
	q.Timeout = w.scenario.firmware + w.between(3*time.Minute, 5*time.Minute)
	w.change(func(p *process) (fleet.Command, error) {
		plan, _, err := p.cluster().PlanOperation(q, func(string) ([]string, error) { return namesOf(machines), nil })
		plan.Name = name
		return w.accepting(p, plan), err
	})
	return name
}

// carryOut starts an operation, and mostly waits for some minutes until it has ended. It resumes one that has paused.
func (w *world) carryOut(q rollout.OperationRequest, machines []*machine) {
	name := w.startOperation(q, machines)
	w.interfere(name)
	for end := w.now + w.between(0, 10*time.Minute); w.now < end; w.sleep(w.between(0, 20*time.Second)) {
		switch r, exists := rollout.Find(w.log.committed.State(), name); {
		case !exists || r.State.Ended():
			return
		case r.State == fleet.RolloutPaused && w.chance(0.2):
			w.setRollout(name, fleet.RolloutRunning)
		}
	}
}

// someMachines returns a rack, one or two machines, the storage, or many.
func (w *world) someMachines() []*machine {
	two := slices.Compact([]*machine{pick(w, w.machines), pick(w, w.machines)})
	servers := someOf(w, w.machines[:storageMachines])
	return pick(w, [][]*machine{w.someRack(), two, two[:1], servers, someOf(w, w.machines)})
}

func (w *world) maintain() {
	some := w.someMachines()
	q := rollout.OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "new fans"}
	q.Power = pick(w, []power.Action{"", power.Off})
	q.Schedule = w.someSchedule(q.Power != "")
	if w.carryOut(q, some); w.chance(0.8) {
		w.sleep(w.between(0, 2*time.Minute))
		end := rollout.OperationRequest{Purpose: fleet.PurposeMaintenanceEnd, BurnIn: w.chance(0.3)}
		end.NoReboot = !end.BurnIn && w.chance(0.2)
		w.carryOut(end, some)
	}
}

func (w *world) powerDown() {
	some, how := w.someMachines(), pick(w, []power.Action{power.Soft, power.Off})
	if w.carryOut(rollout.OperationRequest{Purpose: fleet.PurposePowerOff, Power: how}, some); w.chance(0.8) {
		w.carryOut(rollout.OperationRequest{Purpose: fleet.PurposePowerOn}, some)
	}
}

func (w *world) reboot() {
	how := pick(w, []power.Action{"", power.Cycle, power.Reset})
	w.carryOut(rollout.OperationRequest{Purpose: fleet.PurposeReboot, Power: how}, w.someMachines())
}

func (w *world) burnIn() {
	w.carryOut(rollout.OperationRequest{Purpose: fleet.PurposeBurnIn, WaveSize: 4}, w.someMachines())
}

// stopCluster stops and starts the cluster, often with the controllers, and resumes what the stop has paused.
func (w *world) stopCluster() {
	if !w.calm && w.chance(0.3) {
		w.after(w.between(0, 3*time.Minute), func() {
			if w.now < w.scenario.faultsFor-2*time.Second {
				w.inject(allKilled)
				w.restart(w.processes()...)
			}
		})
	}
	stop := rollout.OperationRequest{Purpose: fleet.PurposeClusterStop, NoDrain: w.chance(0.2)}
	if stop.Schedule = w.someSchedule(true); stop.NoDrain {
		stop.Deadline, stop.EndJobs = 0, false
	}
	if w.chance(0.15) { // as a UPS does
		stop.Deadline, stop.EndJobs = rollout.AtOnce, true
	}
	w.carryOut(stop, nil)
	w.carryOut(rollout.OperationRequest{Purpose: fleet.PurposeClusterStart}, nil)
	for r := range w.log.committed.State().Operations() {
		if strings.HasPrefix(r.Reason, "paused by operation") && w.chance(0.7) {
			w.setRollout(r.Name, fleet.RolloutRunning)
		}
	}
}

// switchOffOnPurpose switches a machine off, and perhaps on again.
func (w *world) switchOffOnPurpose() {
	one := []*machine{pick(w, w.machines)}
	w.start(&w.operator, func() {
		if w.switchNodes(power.Off, one); w.chance(0.5) {
			w.sleep(w.between(0, 2*time.Minute))
			w.switchNodes(power.On, one)
		}
	})
}

// repair removes the cause of every problem.
func (w *world) repair() {
	w.logf("the operator repairs everything")
	for _, c := range w.controllers {
		w.setClock(c, 0)
	}
	for _, r := range outage.WithOperations(w.log.committed.State()) {
		if !r.State.Ended() {
			w.setRollout(r.Name, fleet.RolloutAborted)
		}
	}
	w.cancelWipes(w.machines) // a restore may have brought some back
	rebooted := w.repairParts()
	broken := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool {
		return m.lacksOnlyParts() && !slices.Contains(rebooted, m)
	})
	for _, m := range w.machines {
		m.unfit, m.defective, m.broken, m.firmware = false, false, false, min(m.firmware, 30*time.Second)
	}
	if len(broken) > 0 {
		w.switchNodes(power.Cycle, broken)
	}
	if _, stopped := w.log.committed.State().Stopped(); stopped {
		w.startOperation(rollout.OperationRequest{Purpose: fleet.PurposeClusterStart, NoPower: true}, nil)
	}
	if len(w.machinesWith(func(m *machine) bool { return m.maintained > 0 })) > 0 {
		w.startOperation(rollout.OperationRequest{Purpose: fleet.PurposeMaintenanceEnd}, w.machines)
	}
}

// isIdle reports whether the operator has nothing more to do.
func (w *world) isIdle() bool {
	return !slices.ContainsFunc(w.operator.tasks, func(t *task) bool { return !t.ended })
}

package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

const (
	bmcSilent = "no answer from its BMC"

	// softTimeout is how long a request for a shutdown waits until the power is off.
	softTimeout = time.Minute
)

// switchMachines implements machines.Environment.Switch. BMCs are on a network of their own, which stays whole.
func (p *process) switchMachines(
	ctx context.Context, machines []bmc.Machine, a power.Action, finished func(power.Result),
) (results []power.Result) {
	w, state := p.world, p.state
	if finished == nil {
		finished = func(power.Result) {}
	}
	for _, one := range machines {
		m, result := w.machine(one.Node), power.Result{Node: one.Node}
		if a == power.Soft && !w.calm && !m.bmcDown && w.injects(bmcLostInStop, 0.04) {
			m.loseBMC()
		}
		switch w.sleep(w.between(0, 100*time.Millisecond)); {
		case ctx.Err() != nil:
			result.Error = ctx.Err().Error()
		case m.bmcDown, !m.isKnownTo(state):
			result.Error = bmcSilent
		case one.Veto != nil && one.Veto() != nil:
			w.inject(requestWithdrawn)
			result.Error = rollout.ErrWithdrawn.Error()
		case one.OnlyIfOn && !m.powered:
			w.inject(restartRefused)
			result.Error = power.ErrFoundOff.Error()
		case api.EventOf(ctx, events.KindPower).User == plainOperator || a == power.Status:
			result.State = p.switchMachine(ctx, one, a, nil)
		default:
			result.State = p.switchMachine(ctx, one, a, m.orderIn(state))
		}
		p.wakePeers()
		results = append(results, result)
		if result.Error != "" || result.State == power.StateOff || a == power.Status {
			finished(result)
		}
	}
	if a == power.Soft {
		p.awaitShutdowns(ctx, machines, results, finished)
	} else if len(machines) > 0 && a != power.Status {
		w.sleep(w.between(0, 4*time.Second)) // until the BMCs show the new state
	}
	return results
}

// switchMachine is what a BMC does, and what the process records of it. o is nil for a plain command.
func (p *process) switchMachine(ctx context.Context, one bmc.Machine, a power.Action, o *order) power.State {
	w := p.world
	m, cause := w.machine(one.Node), fmt.Sprintf("power %s through %s", a, p.name)
	if o != nil {
		w.checkResumed(m, o)
	}
	if powerplan.SwitchesOff(a) {
		m.noteOffOrder(o)
	}
	switch {
	case a == power.Status && !m.powered:
		p.power.Finished(ctx, one, a, power.StateOff)
	case a == power.Status, a == power.On && m.powered:
	case a == power.Off, a == power.Soft && !m.powered:
		w.logf("%s: %s", m.name, cause)
		if o == nil {
			w.checkNotFlashing(m, nil)
			w.expectDown(m, offWithin, nodestate.DownOff)
			m.noteLoss(true, loss{sudden: true})
			m.trouble("is switched off")
		} else {
			m.stopFor(o)
		}
		if m.powered {
			p.power.Stopping(ctx, one)
		}
		m.switchOff()
		m.present().switchedOffBy = p
		p.power.Finished(ctx, one, a, power.StateOff)
	case a == power.Soft:
		w.logf("%s: %s", m.name, cause)
		m.pressButton(o)
		p.power.Stopping(ctx, one)
	default:
		if o == nil {
			m.stopFor(nil)
			m.reset(cause, fleet.ImageRef{}).ordered = true
		} else {
			p.restartFor(m, o, a, cause)
		}
		m.present().heard = w.now
		p.power.Started(one, p.clock.now(), "")
	}
	if m.powered {
		return power.StateOn
	}
	return power.StateOff
}

// noteOffOrder is called when the machine obeys an order to switch it off. o is nil for a plain command.
func (m *machine) noteOffOrder(o *order) {
	m.offOrder.obeyed, m.offOrder.by, m.offOrder.boot = m.world.now, o, m.lastBoot()
	if o != nil {
		m.offOrder.asked = max(m.offOrder.asked, 1)
	}
}

// restartFor switches a machine on, resets it or cycles its power for an operation.
func (p *process) restartFor(m *machine, o *order, a power.Action, cause string) {
	w := p.world
	if o.Purpose == fleet.PurposeRepair {
		w.note(o.Rollout, "power cut")
		w.checkRepair(p, m, o)
	}
	w.checkStaysOff(m, o)
	if a != power.On {
		w.checkReboot(m, o, "a power cycle by "+p.name)
	}
	m.stopFor(o)
	m.startFor(o, cause, fleet.ImageRef{})
}

func (m *machine) switchOff() {
	m.halt()
	m.powered, m.switchedOff = false, m.world.now
}

// pressButton has the operating system shut down, if that runs. The agent goes on reporting for some of that time.
func (m *machine) pressButton(o *order) {
	w, b := m.world, m.present()
	b.askedOff = true
	if !m.runs() {
		return
	}
	m.stopFor(o)
	hangs := !w.calm && w.injects(shutdownHangs, 0.005)
	b.powersOff = true
	b.notify()
	takes := w.between(0, 20*time.Second)
	if !w.calm && !m.oldAgent && w.injects(shutdownSlow, 0.01) {
		takes = w.between(2*time.Minute, 3*time.Minute)
	}
	w.after(takes, func() {
		if b.dead {
			return
		}
		if m.halt(); hangs {
			m.trouble("hangs in its shutdown")
			return
		}
		w.after(w.between(0, 10*time.Second), func() {
			if m.present() == b {
				w.logf("%s is off", m.name)
				m.switchOff()
			}
		})
	})
}

// awaitShutdowns asks BMCs until their machines are off, and completes the results.
func (p *process) awaitShutdowns(
	ctx context.Context, machines []bmc.Machine, results []power.Result, finished func(power.Result),
) {
	w := p.world
	isOn := func(r power.Result) bool { return r.State == power.StateOn }
	for end := w.now + softTimeout; w.now < end && ctx.Err() == nil && slices.ContainsFunc(results, isOn); {
		w.sleep(2 * time.Second)
		for i, r := range results {
			if m := w.machine(r.Node); isOn(r) && !m.powered && !m.bmcDown {
				results[i].State, m.present().switchedOffBy = power.StateOff, p
				p.power.Finished(ctx, machines[i], power.Soft, power.StateOff)
				finished(results[i])
				p.wakePeers()
			}
		}
	}
	for i, r := range results {
		if isOn(r) {
			results[i].Error = "it is still on after the request"
		}
	}
}

// Package machines acts on the machines of nodes: it switches and reboots them, holds their consoles, carries out
// rollouts, reads their hardware, and hands out wipe orders. The rules are in bmc, change/rollout, node/inventory and
// disk/wipeorder.
package machines

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// powerPrograms has the site's programs for machines that no protocol can switch.
const powerPrograms = "/etc/samara/power"

// An Environment is the clock of a Power, and its ways to reach machines. The simulation has its own.
type Environment struct {
	Now    func() time.Time
	Sleep  func(context.Context, time.Duration) error
	Wake   func(fleet.State, []fleet.Boot, fleet.WakeUp) error // as agentreport.Wake, for each boot
	Switch func(ctx context.Context, all []bmc.Machine, a power.Action, finished func(power.Result)) []power.Result
}

// wakeByUDP is the real Environment.Wake.
func (m *Power) wakeByUDP(state fleet.State, boots []fleet.Boot, w fleet.WakeUp) error {
	conn, err := agentreport.OpenSocket(m.Source)
	if err != nil {
		return fmt.Errorf("reach nodes: %w", err)
	}
	defer conn.Close()
	for _, b := range boots {
		agentreport.Wake(conn, state, b, w)
	}
	return nil
}

// Power switches the machines of nodes on and off, and reboots nodes.
type Power struct {
	Source agentreport.Source // of wake-ups
	Logins bmc.LoginLog       // may be nil

	env        Environment
	state      func() fleet.State
	journal    *observe.Journal
	record     *recorder
	switches   *power.Switch
	pacer      *redfish.Pacer
	started    time.Time // when this controller did
	loaderURL  func(fleet.BootPlan) string
	switchedOn chan switchedOn // for Run

	overrule func(ctx context.Context, nodes []string, user string) map[string]string // of Rollouts; nil without any
}

// NewPower returns a Power that records its actions in log. loaderURL is netboot.Server.LoaderURL.
func NewPower(
	state func() fleet.State, journal *observe.Journal, log *events.Log, loaderURL func(fleet.BootPlan) string,
) *Power {
	m := &Power{
		state:      state,
		journal:    journal,
		record:     &recorder{log: log, state: state},
		switches:   power.NewSwitch(powerPrograms),
		loaderURL:  loaderURL,
		switchedOn: make(chan switchedOn, 1024),
	}
	m.pacer = m.switches.NewPacer()
	m.SetEnvironment(Environment{Now: time.Now, Sleep: retry.Sleep, Wake: m.wakeByUDP, Switch: m.switches.Do})
	m.switches.Started, m.switches.Stopping, m.switches.Finished = m.Started, m.Stopping, m.Finished
	return m
}

// SetEnvironment replaces the environment of a Power that has not been used yet.
func (m *Power) SetEnvironment(e Environment) { m.env, m.started = e, e.Now() }

func (m *Power) since(t time.Time) time.Duration { return m.env.Now().Sub(t) }

// Do performs an action on the machines of nodes, and records it.
func (m *Power) Do(ctx context.Context, r api.PowerRequest, progress func(api.Progress)) ([]power.Result, error) {
	switch {
	case powerplan.Restarts(r.Action):
		return m.restartOnce(ctx, r, progress)
	case r.Boots != "":
		return nil, fmt.Errorf("%w boots: only reboot, cycle and reset take them; leave them out", fleet.ErrInvalid)
	}
	return m.record.power(m.power)(ctx, r, progress)
}

// Routes implements api.Handler.
func (m *Power) Routes() []api.Route {
	return []api.Route{
		api.PowerNodes.Bind(m.Do),
		api.CheckPower.Bind(m.check),
		api.RecordBMCs.Bind(m.recordAnswers),
		api.ReadSensors.Bind(m.sensors),
	}
}

// confirmed returns the present boots that a decision may rest on. Until all nodes have reported to a controller that has just started, it
// omits records from before: they come from controllers that the node may have left long ago.
func (m *Power) confirmed() map[string]fleet.Boot { return m.onlyConfirmed(m.journal.Latest()) }

// onlyConfirmed deletes the boots that confirmed omits, and returns the rest.
func (m *Power) onlyConfirmed(latest map[string]fleet.Boot) map[string]fleet.Boot {
	if m.since(m.started) < fleet.ReportsWithin {
		maps.DeleteFunc(latest, func(_ string, b fleet.Boot) bool { return b.LastSeen.Before(m.started) })
	}
	return latest
}

// unprotected returns those of some nodes that may be switched or rebooted, and a result for each other one.
func (m *Power) unprotected(state fleet.State, nodes []string) (allowed []string, refusals []power.Result) {
	for _, node := range nodes {
		if why := rollout.WhyProtected(state, node, m.journal.Present(node), m.env.Now()); why != "" {
			refusals = append(refusals, power.Result{Node: node, Error: why, Cause: why})
		} else {
			allowed = append(allowed, node)
		}
	}
	return allowed, refusals
}

// power performs an action on the machines of nodes, apart from those that it must not interrupt.
func (m *Power) power(ctx context.Context, r api.PowerRequest, progress func(api.Progress)) ([]power.Result, error) {
	all, byNode := r.Nodes, map[string]power.Result{}
	protect := func() {
		if powerplan.Switches(r.Action) && !r.Force {
			var refusals []power.Result
			r.Nodes, refusals = m.unprotected(m.state(), r.Nodes)
			for _, result := range refusals {
				byNode[result.Node] = result
			}
		}
	}
	protect()
	warnings := m.announce(ctx, r)
	protect() // the state may have moved on meanwhile
	results, err := m.perform(ctx, r, progress)
	if err != nil {
		return results, err
	}
	for _, result := range results {
		if warning := warnings[result.Node]; warning != "" {
			result.Warning = strings.TrimSuffix(warning+"; "+result.Warning, "; ")
		}
		byNode[result.Node] = result
	}
	results = make([]power.Result, len(all))
	for i, node := range all {
		results[i] = byNode[node]
	}
	return results, nil
}

// announce tells the operations of an order to switch machines off, and returns warnings about that by node.
func (m *Power) announce(ctx context.Context, r api.PowerRequest) map[string]string {
	if !powerplan.SwitchesOff(r.Action) || m.overrule == nil {
		return nil
	}
	state, user := m.state(), api.EventOf(ctx, events.KindPower).Who()
	for _, node := range r.Nodes {
		if _, exists := state.Node(node); exists {
			m.journal.RecordOrder(node, firstMAC(state, node), user)
		}
	}
	return m.overrule(ctx, r.Nodes, user)
}

// perform performs an action on the machines of nodes.
func (m *Power) perform(ctx context.Context, r api.PowerRequest, progress func(api.Progress)) ([]power.Result, error) {
	state := m.state()
	once := guards{veto: m.vetoOf(r), spare: func(string) bool { return false }}
	if r.Action == api.PowerReboot {
		if err := m.waitForReports(ctx, r.Nodes, progress); err != nil {
			return nil, err
		}
		return m.reboot(ctx, state, r.Nodes, m.journal.Latest(), once, progress)
	}
	if !slices.Contains(power.Actions(), r.Action) {
		return nil, fmt.Errorf("%w action %.20q", fleet.ErrInvalid, r.Action)
	}
	return m.act(ctx, once.apply(m.machinesOf(state, r.Nodes)), r.Action, progress), ctx.Err()
}

func (m *Power) act(
	ctx context.Context, machines []bmc.Machine, a power.Action, progress func(api.Progress),
) []power.Result {
	return m.env.Switch(ctx, machines, a, countMachines[power.Result](string(a), len(machines), progress))
}

func (m *Power) machinesOf(state fleet.State, nodes []string) []bmc.Machine {
	var all []bmc.Machine
	for _, name := range nodes {
		machine := bmc.MachineToBoot(state, name, m.journal.BootMode(name), m.journal.LastImage, m.loaderURL)
		machine.Logins = m.Logins
		all = append(all, machine)
	}
	return all
}

// unattended returns the machine of a node for a request that no person has asked for.
func (m *Power) unattended(node string) bmc.Machine {
	machine := bmc.MachineOf(m.state(), node)
	machine.Logins, machine.Unattended = m.Logins, true
	return machine
}

// rebootTimeout is how long a running node has to say that it reboots, after the last other one did. Then its BMC does it.
const rebootTimeout = 20 * time.Second

// confirmTimeout is the end of rebootTimeout in which nodes are not asked any more. A node that obeyed so late would be
// power cycled before its report arrives.
const confirmTimeout = 5 * time.Second

// wake makes nodes report now, if the datagrams reach them.
func (m *Power) wake(state fleet.State, nodes []string) {
	var boots []fleet.Boot
	for _, node := range nodes {
		boots = append(boots, m.journal.Present(node))
	}
	_ = m.env.Wake(state, boots, fleet.WakeUpReport) // else they report within half a minute
}

// waitForReports waits until nodes have reported to a controller that has just started, or had the time to.
func (m *Power) waitForReports(ctx context.Context, nodes []string, progress func(api.Progress)) error {
	for m.since(m.started) < fleet.ReportsWithin {
		latest := m.confirmed()
		if !slices.ContainsFunc(nodes, func(node string) bool { return latest[node].Node == "" }) {
			break
		}
		progress(api.Progress{Step: "wait", Note: "for reports of nodes: this controller has just started"})
		if err := m.env.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// reboot ends the boots that nodes have in before. It asks those that run, and the BMCs of the others. A running node
// that does not confirm is left to its BMC too, unless g spares it.
func (m *Power) reboot(
	ctx context.Context, state fleet.State, nodes []string, before map[string]fleet.Boot,
	g guards, progress func(api.Progress),
) ([]power.Result, error) {
	results := map[string]power.Result{}
	waiting := map[string]bool{}
	for _, name := range nodes {
		if nodestate.HasAgent(before[name], m.env.Now()) {
			waiting[name] = true
		}
	}
	asked := len(waiting)
	for progressed, round := m.env.Now(), 0; len(waiting) > 0 && m.since(progressed) < rebootTimeout; round++ {
		var running []fleet.Boot
		for _, name := range nodes {
			if !waiting[name] {
				continue
			}
			now := m.journal.Present(name)
			if now.Rebooting || now.ID != before[name].ID {
				results[name] = power.Result{Node: name, State: powerplan.StateRebooting}
				delete(waiting, name)
				progressed = m.env.Now()
			} else if round%8 == 0 && m.since(progressed) < rebootTimeout-confirmTimeout && g.veto(name) == nil {
				running = append(running, now)
			}
		}
		if len(running) > 0 {
			if err := m.env.Wake(state, running, fleet.WakeUpReboot); err != nil {
				return nil, err
			}
		}
		progress(api.Progress{Step: "reboot", Note: fmt.Sprintf("%d of %d running nodes", asked-len(waiting), asked)})
		if err := m.env.Sleep(ctx, time.Second/4); err != nil {
			return nil, err
		}
	}
	var silent []string
	for _, name := range nodes {
		if results[name].Node != "" {
			continue
		}
		result, cycles := powerplan.Unconfirmed(state, name, waiting[name] && g.spare(name))
		if results[name] = result; cycles {
			silent = append(silent, name)
		}
	}
	for _, r := range m.act(ctx, g.apply(m.machinesOf(state, silent)), power.Cycle, progress) {
		results[r.Node] = r
	}
	all := make([]power.Result, 0, len(nodes))
	for _, name := range nodes {
		all = append(all, results[name])
	}
	return all, ctx.Err()
}

// check asks the BMCs of nodes what they offer.
func (m *Power) check(
	ctx context.Context, r api.PowerCheckRequest, progress func(api.Progress),
) ([]power.Check, error) {
	machines := m.machinesOf(m.state(), r.Nodes)
	return m.switches.Check(ctx, machines, countMachines[power.Check]("check", len(machines), progress)), ctx.Err()
}

// recordAnswers returns what the BMCs of nodes answer.
func (m *Power) recordAnswers(
	ctx context.Context, r api.RecordRequest, progress func(api.Progress),
) ([]power.Recording, error) {
	if len(r.Nodes) > api.MaxRecordedNodes {
		return nil, fmt.Errorf("%w request for %d nodes: ask for at most %d at a time",
			fleet.ErrInvalid, len(r.Nodes), api.MaxRecordedNodes)
	}
	machines := m.machinesOf(m.state(), r.Nodes)
	return m.switches.Record(ctx, machines, countMachines[power.Recording]("record", len(machines), progress)), ctx.Err()
}

// sensors reads the sensors and event logs of nodes.
func (m *Power) sensors(
	ctx context.Context, r api.SensorsRequest, progress func(api.Progress),
) ([]sensors.Sensors, error) {
	if r.Events < 0 || r.Events > sensors.MaxEvents {
		return nil, fmt.Errorf("%w number of events %d: want 0 to %d", fleet.ErrInvalid, r.Events, sensors.MaxEvents)
	}
	if len(r.Nodes) > api.MaxSensorNodes {
		return nil, fmt.Errorf("%w request for %d nodes: ask for at most %d at a time",
			fleet.ErrInvalid, len(r.Nodes), api.MaxSensorNodes)
	}
	machines := m.machinesOf(m.state(), r.Nodes)
	count := countMachines[sensors.Sensors]("sensors", len(machines), progress)
	return m.switches.Sensors(ctx, machines, r.Events, count), ctx.Err()
}

// countMachines returns a function that reports how many machines are done.
func countMachines[T any](step string, total int, progress func(api.Progress)) func(T) {
	done := 0
	return func(T) {
		done++
		progress(api.Progress{Step: step, Note: fmt.Sprintf("%d of %d machines", done, total)})
	}
}

package machines

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// This file sends the requests of operations to agents and BMCs, and tells operations of the orders of people.

// overruleTimeout is how long an order to switch machines off waits for the log, before it goes on without it.
const overruleTimeout = 3 * time.Second

// act reboots or switches nodes of an operation, unless that ends meanwhile. latest has the boots to end.
func (r *Rollouts) act(w *run, of fleet.Rollout, a power.Action, due rollout.Actions, latest map[string]fleet.Boot) {
	ctx, nodes, began := w.ctx, due.Switch[a], r.now()
	if a == power.Soft || a == power.Off {
		ctx = api.WithAuthor(ctx, of.Author) // the machines are then off on purpose
	}
	// Each result counts as soon as it is known, so that a slow BMC holds up no other machine.
	known := map[string]bool{}
	finished := func(result power.Result) {
		if !known[result.Node] {
			known[result.Node] = true
			result.Error = withoutPassword(r.log.State(), result) // viewers read why a node failed
			w.Switched(a, result, r.now())
		}
	}
	veto := func(node string) error { return w.Veto(of, node, r.clusterOf(node)) }
	if of.Update != nil && r.Hardware.Update(ctx, of, a, nodes, veto, finished) {
		return
	}
	nodes, refusals := r.machines.unprotected(r.log.State(), nodes)
	for _, result := range refusals {
		finished(result)
	}
	if len(nodes) == 0 {
		return
	}
	g := guards{veto: veto, onlyIfOn: due.OnlyIfOn, unattended: due.IsUnattended}
	g.spare = func(node string) bool { return due.Spares(node, r.MayHaveMissed(began)) }
	results, err := r.machines.record.rollout(ctx, of, a, nodes, func() ([]power.Result, error) {
		if a != api.PowerReboot {
			return r.machines.env.Switch(ctx, g.apply(r.machines.machinesOf(r.log.State(), nodes)), a, finished), nil
		}
		return r.machines.reboot(ctx, r.log.State(), nodes, latest, g, func(api.Progress) {})
	})
	if err != nil {
		results = nil
		for _, node := range nodes {
			results = append(results, power.Result{Node: node, Error: err.Error()})
		}
	}
	for _, result := range results {
		finished(result)
	}
}

// guards are what can stop the request for a node at the last moment.
type guards struct {
	veto     func(node string) error // is asked before each request
	spare    func(node string) bool  // see rollout.Actions.Spares
	onlyIfOn map[string]bool         // see bmc.Machine.OnlyIfOn

	unattended func(node string) bool // see bmc.Machine.Unattended; nil is false
}

// apply gives the guards to machines, and returns those.
func (g guards) apply(machines []bmc.Machine) []bmc.Machine {
	for i, m := range machines {
		machines[i].Veto = func() error { return g.veto(m.Node) }
		machines[i].OnlyIfOn = g.onlyIfOn[m.Node]
		machines[i].Unattended = g.unattended != nil && g.unattended(m.Node)
	}
	return machines
}

// look asks the BMCs of nodes for an operation whether their machines are on.
func (r *Rollouts) look(w *run, nodes []string) {
	looked := func(result power.Result) { w.Looked(result, r.now()) }
	var machines []bmc.Machine
	for _, node := range nodes {
		machines = append(machines, r.machines.unattended(node))
	}
	r.machines.env.Switch(w.ctx, machines, power.Status, looked)
}

// powerOffByAgents carries out the actions PowerOff and PoweringOff of an operation. latest has the boots to end.
func (r *Rollouts) powerOffByAgents(w *run, of fleet.Rollout, due rollout.Actions, latest map[string]fleet.Boot) {
	state := r.log.State()
	allowed, _ := r.machines.unprotected(state, due.PowerOff)
	for _, node := range allowed {
		if w.Veto(of, node, r.clusterOf(node)) == nil {
			_ = r.machines.env.Wake(state, []fleet.Boot{latest[node]}, fleet.WakeUpPowerOff) // it is asked again
		}
	}
	for _, node := range due.PoweringOff {
		r.machines.journal.RecordShutdown(latest[node].MAC, of.Author)
	}
	if len(due.PoweringOff) > 0 {
		e := rolloutEvent(of, events.KindPower, "shutdown without the BMC")
		e.Nodes, e.Code, e.Data = events.Fold(due.PoweringOff), string(power.Soft), events.Observed
		r.machines.record.log.Record(e)
	}
}

// clusterOf returns the present state, with all that is known of some nodes.
func (r *Rollouts) clusterOf(nodes ...string) rollout.Cluster {
	return r.view.OperationsWith(r.log.State(), r.view.LatestOf(nodes...))
}

// overrule takes nodes that a user is about to switch off out of the operations that would start them. It returns a
// warning for each of those nodes. The journal has the order already, and the leader obeys that as soon as it arrives
// there. The entry in the log also covers the time until then, and a controller that fails meanwhile.
func (r *Rollouts) overrule(ctx context.Context, nodes []string, user string) (warnings map[string]string) {
	c := r.clusterOf(nodes...)
	skip := fleet.SkipNodes{Nodes: c.Overruled(nodes), Reason: phrase.Cut("switched off by "+user, fleet.MaxWhy)}
	caveat := ""
	if len(skip.Nodes) > 0 && c.State.CanSkip() {
		ctx, cancel := context.WithTimeout(ctx, overruleTimeout)
		defer cancel()
		entry := fleet.Entry{Command: skip, ID: identity.NewRequestID(), At: r.now().UTC(), Author: user}
		if _, err := r.log.Propose(ctx, entry); err != nil {
			caveat = "; no majority of the controllers has confirmed that, and any that are cut off from this one " +
				"learn of it only when they reach it again"
		}
	}
	names := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(skip.Nodes)) {
		for _, node := range skip.Nodes[name] {
			names[node] = append(names[node], name)
		}
	}
	warnings = map[string]string{}
	for node, operations := range names {
		warnings[node] = "no longer part of " + strings.Join(operations, " and ") + caveat
	}
	return warnings
}

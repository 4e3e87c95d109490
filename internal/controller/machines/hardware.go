package machines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// This file reads the hardware of machines into the inventory, and writes their BIOS settings.

const (
	maxReaders   = 32 // BMCs at a time, for one scope, request or rollout
	pollInterval = 2 * time.Second

	// A reading of everything takes hundreds of requests. It waits until it has been due for surveyDelay, since a person
	// may still be setting up the BMC, and two of them begin at least surveyGap apart.
	surveyDelay = 30 * time.Second
	surveyGap   = 200 * time.Millisecond

	// partsPatience is how long a rollout waits for the parts of a node that is ready. Another controller may have them.
	partsPatience = 5 * time.Second

	// A new leader checks no BMC for checkDelay, so that it has the logins of the other controllers, and so that a
	// person has time to set up a new cluster.
	checkDelay = 15 * time.Minute
	maxChecks  = 8 // at a time

	maxChangeEvents = 8 // for one reading; a new board changes every part
)

// Hardware fills an inventory with what agents send and BMCs answer.
type Hardware struct {
	Inventory *inventory.Store
	Power     *Power
	Store     Store

	// AskLeader has the leader read BMCs, and returns once Inventory has its readings. It fails if no other controller
	// leads. It may be nil.
	AskLeader func(context.Context, api.RefreshHardwareRequest, func(api.Progress)) ([]power.Result, error)

	registries bios.RegistryCache
	readable   memo.Last[fleet.Revision, bool]
}

// Routes implements api.Handler.
func (h *Hardware) Routes() []api.Route {
	return []api.Route{
		api.AgentParts.Bind(func(_ context.Context, r *api.Request, sent fleet.Parts) (api.None, error) {
			h.record(r.Name, h.Inventory.RecordAgent(r.Name, sent))
			return api.None{}, nil
		}),
		api.RefreshHardware.Bind(h.refreshOnLeader),
		api.PeerRefreshHardware.Bind(h.refresh),
	}
}

// record adds events for the changes of a machine.
func (h *Hardware) record(node string, changes []inventory.Change) {
	for i, c := range changes[:min(len(changes), maxChangeEvents)] {
		if more := len(changes) - maxChangeEvents; i == maxChangeEvents-1 && more > 0 {
			c.Text += fmt.Sprintf("; and %d more changes", more)
		}
		e := events.Event{Kind: events.KindHardware, Nodes: events.Fold([]string{node}), Code: c.Code, Text: c.Text}
		h.Power.record.log.Record(e)
	}
}

// read asks the BMC of a node, and stores the result. The error says why it has not read everything that the BMC
// offers, or why it has read nothing.
func (h *Hardware) read(ctx context.Context, node string, scope hwinventory.Scope) error {
	return h.readMachine(ctx, h.Power.unattended(node), scope)
}

// readMachine is read for a machine that may be attended.
func (h *Hardware) readMachine(ctx context.Context, m bmc.Machine, scope hwinventory.Scope) error {
	node := m.Node
	n, err := h.Store.State().Resolve(node)
	if err != nil {
		return err
	}
	n.BMC = m.BMC // the state may have changed since
	if !inventory.IsReadable(n.BMC) {
		return errNotReadable
	}
	q := inventory.NewRequest(n, h.Inventory.Machine(node), h.Power.journal.Present(node), scope)
	found, err := hwinventory.Read(ctx, h.Power.pacer, &h.registries, m, scope)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	h.record(node, h.Inventory.RecordBMC(q, found, err))
	if failure := h.Inventory.Machine(node).BMC.Attempt.Failure; failure != "" && !found.Withheld {
		return errors.New(failure)
	}
	return nil
}

var errNotReadable = errors.New("only a BMC with the driver redfish has an inventory")

// forEachNode calls do for a limited number of nodes at a time, and finished with one result at a time.
func forEachNode(nodes []string, do func(node string) power.Result, finished func(power.Result)) []power.Result {
	return power.ForEach(nodes, maxReaders, finished, do)
}

func resultOf(node string, state power.State, err error) power.Result {
	r := power.Result{Node: node, State: state}
	if err != nil {
		r.Error = err.Error()
	}
	return r
}

// refreshOnLeader prefers the leader, which may be reading the same BMCs: only one controller can ask each serially.
func (h *Hardware) refreshOnLeader(
	ctx context.Context, r api.RefreshHardwareRequest, progress func(api.Progress),
) ([]power.Result, error) {
	if h.AskLeader != nil {
		if results, err := h.AskLeader(ctx, r, progress); err == nil || ctx.Err() != nil {
			return results, err
		}
	}
	return h.refresh(ctx, r, progress)
}

// refresh reads the BMCs of nodes now.
func (h *Hardware) refresh(
	ctx context.Context, r api.RefreshHardwareRequest, progress func(api.Progress),
) ([]power.Result, error) {
	read := func(node string) power.Result {
		m := h.Power.unattended(node)
		m.Unattended = false
		return resultOf(node, "", h.readMachine(ctx, m, hwinventory.Everything))
	}
	return forEachNode(r.Nodes, read, countMachines[power.Result]("read", len(r.Nodes), progress)), ctx.Err()
}

// Run reads the BMCs that are due until ctx ends. Only the leader does that, so each BMC is asked once. The BIOS
// settings of a node that boots do not queue behind the long readings of everything.
func (h *Hardware) Run(ctx context.Context) error {
	return WhileLeading(ctx, h.Store, func(term context.Context) {
		var polling sync.WaitGroup
		polling.Go(func() { h.poll(term, hwinventory.BIOSOnly, 0, 0) })
		polling.Go(func() { h.poll(term, hwinventory.Everything, surveyDelay, surveyGap) })
		polling.Go(func() { h.checkBMCs(term, h.Power.switches.LogIn) })
		polling.Wait()
	})
}

// checkBMCs logs in to the BMCs whose checks are due, one after the other. The inventory gets the results.
func (h *Hardware) checkBMCs(ctx context.Context, logIn func(context.Context, bmc.Machine)) {
	var checking errgroup.Group
	defer func() { _ = checking.Wait() }() // no check returns an error
	checking.SetLimit(maxChecks)
	var asked sync.Map // the nodes that are being checked
	isBusy := func(node string) bool {
		_, isAsked := asked.Load(node)
		return isAsked || rollout.WhyProtected(h.Store.State(), node, h.Power.journal.Present(node), time.Now()) != ""
	}
	for node, gap := "", checkDelay; retry.Sleep(ctx, gap) == nil; {
		if node, gap = h.Inventory.NextCheck(isBusy); node == "" {
			continue
		}
		m := h.Power.unattended(node)
		asked.Store(m.Node, true)
		checking.Go(func() error {
			defer asked.Delete(m.Node)
			logIn(ctx, m)
			return nil
		})
	}
}

// poll reads with a scope the BMCs that have been due for a delay, and leaves a gap between two of them.
func (h *Hardware) poll(ctx context.Context, scope hwinventory.Scope, delay, gap time.Duration) {
	var reading errgroup.Group
	defer func() { _ = reading.Wait() }() // the inventory has the errors
	reading.SetLimit(maxReaders)
	var busy sync.Map // the nodes that are being read
	isDue := func(n fleet.Node) bool {
		_, isBusy := busy.Load(n.Name)
		isBusy = isBusy || h.Store.State().FlashedBy(n.Name) != "" // The update may be that of the BMC itself.
		return !isBusy && h.Inventory.Machine(n.Name).IsDue(n, h.Power.journal.Present, scope, time.Now())
	}
	for since := map[string]time.Time{}; retry.Sleep(ctx, max(pollInterval, delay/3)) == nil; {
		if scope == hwinventory.BIOSOnly && h.Inventory.Assess().IsEmpty() {
			continue // Without baselines, an idle leader need not look at every node.
		}
		before := since
		since = map[string]time.Time{}
		state := h.Store.State()
		if !h.hasReadableBMC(state) {
			continue
		}
		for n := range state.ResolveAll() {
			if !isDue(n) {
				continue
			}
			since[n.Name] = cmp.Or(before[n.Name], time.Now())
			if time.Since(since[n.Name]) < delay || retry.Sleep(ctx, gap) != nil {
				continue
			}
			busy.Store(n.Name, true)
			reading.Go(func() error {
				defer busy.Delete(n.Name)
				return h.read(ctx, n.Name, scope)
			})
		}
	}
}

// hasReadableBMC reports whether the BMC of any node has an inventory.
func (h *Hardware) hasReadableBMC(state fleet.State) bool {
	return h.readable.Get(state.Revision(), func() bool {
		for n := range state.ResolveAll() {
			if inventory.IsReadable(n.BMC) {
				return true
			}
		}
		return false
	})
}

// Machine returns what the inventory has of a node.
func (h *Hardware) Machine(node string) inventory.Machine { return h.Inventory.Machine(node) }

// Update carries out an action for nodes of a rollout. It returns false, and does nothing, if the action is one that
// switches machines.
func (h *Hardware) Update(
	ctx context.Context, one fleet.Rollout, a power.Action, nodes []string,
	veto func(node string) error, finished func(power.Result),
) bool {
	switch a {
	case rollout.ReadBack:
		forEachNode(nodes, func(node string) power.Result { return h.readBack(ctx, node, one.Update) }, finished)
	case rollout.CheckPending:
		forEachNode(nodes, func(node string) power.Result { return h.checkPending(ctx, node) }, finished)
	case rollout.WriteBIOS:
		write := func(node string) power.Result {
			if err := veto(node); err != nil {
				return resultOf(node, "", err)
			}
			return h.writeBIOS(ctx, node, one.Update.ChangeOf(node))
		}
		e := rolloutEvent(one, events.KindHardware, "write BIOS settings")
		e.Code = string(a)
		// The error could only be that of the function, which has none.
		_, _ = h.Power.record.switching(ctx, e, nodes, func() ([]power.Result, error) {
			return forEachNode(nodes, write, finished), nil
		})
	default:
		return false
	}
	return true
}

func (h *Hardware) writeBIOS(ctx context.Context, node string, c fleet.UpdateChange) power.Result {
	needsReboot, err := bios.Write(ctx, h.Power.pacer, &h.registries, h.Power.unattended(node), c.From, c.To)
	// The inventory must show what is pending now, in case the reboot never comes. It also gets the cause of a refusal.
	_ = h.read(ctx, node, hwinventory.BIOSOnly)
	switch {
	case errors.Is(err, bios.ErrRefused):
		return resultOf(node, rollout.Refused, err)
	case err == nil && !needsReboot:
		return resultOf(node, rollout.Unchanged, nil)
	}
	return resultOf(node, "", err)
}

// checkPending passes a node whose BMC is known to withhold its BIOS settings, since the plan has warned of that.
func (h *Hardware) checkPending(ctx context.Context, node string) power.Result {
	if err := h.read(ctx, node, hwinventory.BIOSOnly); err != nil && !h.Inventory.Machine(node).BMC.Attempt.Withheld {
		return resultOf(node, "", fmt.Errorf("it is not known whether BIOS settings are pending: %w; if the BMC never "+
			"shows them, abort the rollout, run samara node hardware %s --refresh, and start again", err, node))
	}
	if pending := h.Inventory.Machine(node).BMC.Pending; len(pending) > 0 {
		return resultOf(node, rollout.Refused, fmt.Errorf("its reboot would apply pending BIOS settings: %s; "+
			"discard them in the BMC, or reboot the node first if they are wanted", inventory.DescribePending(pending)))
	}
	return resultOf(node, "", nil)
}

// readBack compares a machine that has rebooted with its change.
func (h *Hardware) readBack(ctx context.Context, node string, u *fleet.Update) power.Result {
	compare := h.compareBIOS
	if u.IsFirmware() {
		compare = h.compareFirmware
	}
	lacking, err := compare(ctx, node, u.ChangeOf(node).To)
	switch {
	case err != nil:
		return resultOf(node, "", fmt.Errorf("the change cannot be read back: %w", err))
	case len(lacking) > 0:
		return resultOf(node, rollout.Differs, fmt.Errorf("after the reboot, %s", lacking))
	}
	return resultOf(node, "", nil)
}

func (h *Hardware) compareBIOS(
	ctx context.Context, node string, want map[string]string,
) (inventory.Differences, error) {
	err := h.read(ctx, node, hwinventory.BIOSOnly)
	return h.Inventory.Machine(node).CheckBIOS(want, true), err
}

// compareFirmware asks the BMC only if what the agent has found in this boot does not suffice.
func (h *Hardware) compareFirmware(
	ctx context.Context, node string, want map[string]string,
) (inventory.Differences, error) {
	limited, cancel := context.WithTimeout(ctx, partsPatience)
	defer cancel()
	for h.Inventory.Machine(node).Agent.PartsID != h.Power.journal.Present(node).Health.Parts {
		if retry.Sleep(limited, partsPatience/20) != nil {
			return nil, errors.New("its agent has not sent its parts")
		}
	}
	if len(h.Inventory.Machine(node).CheckFirmware(want)) == 0 {
		return nil, nil
	}
	err := h.read(ctx, node, hwinventory.Everything)
	lacking := h.Inventory.Machine(node).CheckFirmware(want)
	if len(lacking) == 0 || errors.Is(err, errNotReadable) {
		return lacking, nil
	}
	return lacking, err
}

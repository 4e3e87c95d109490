package machines

// This file makes a reboot, a power cycle or a reset act once, however often it is sent, and needs no quorum for that.
// A request names the boots that it ends by a reading of the journals' logical clock, which covers machines whose boot
// has no id. A request without that name gets the one that the event log has for its first attempt. An attempt that
// neither log knows of has not happened, so nothing here can stop a new order.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/lib/jsonhash"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/observe"
)

var errBootEnded = errors.New("left alone, since it has restarted after this order was given; for another restart, " +
	"give a new order")

// restartOnce performs r for those of its nodes whose boots have not ended since it was first given.
func (m *Power) restartOnce(
	ctx context.Context, r api.PowerRequest, progress func(api.Progress),
) ([]power.Result, error) {
	r.Boots = cmp.Or(r.Boots, m.journal.Clock().Name())
	if _, err := strconv.ParseUint(r.Boots, 10, 63); err != nil {
		return nil, fmt.Errorf("%w boots %.40q: want those of the action's plan", fleet.ErrInvalid, r.Boots)
	}
	done := map[string]bool{} // the journal has nothing of a machine without a MAC
	if r.ID != "" {
		r.ID = jsonhash.Of([]any{api.EventOf(ctx, "").User, r.ID, r.Action, r.Nodes}, 16)
		earlier, _ := m.record.log.OfKinds([]events.Kind{events.KindPower, events.KindReboot})
		for _, e := range slices.Backward(earlier) {
			if boots, isAttempt := strings.CutPrefix(e.Data, r.ID+" "); isAttempt {
				r.Boots = boots
				for _, node := range e.Nodes.Names() {
					done[node] = done[node] || e.Outcome == events.Done
				}
			}
		}
	}
	all, veto := r.Nodes, m.vetoOf(r)
	r.Nodes = slices.DeleteFunc(slices.Clone(all), func(node string) bool { return done[node] || veto(node) != nil })
	acted, err := m.record.power(m.power)(ctx, r, progress)
	if err != nil {
		return nil, err
	}
	results := make([]power.Result, len(all))
	for i, node := range all {
		results[i] = power.Result{Node: node, State: powerplan.StateRestarted, Warning: errBootEnded.Error()}
		if len(acted) > 0 && acted[0].Node == node {
			if acted[0].Cause != errBootEnded.Error() { // else another attempt was faster
				results[i] = acted[0]
			}
			acted = acted[1:]
		}
	}
	return results, nil
}

// vetoOf returns a function that gives errBootEnded for a node whose boot, as r names it, has ended.
func (m *Power) vetoOf(r api.PowerRequest) func(node string) error {
	given, _ := strconv.ParseInt(r.Boots, 10, 64) // 0 if r names no boots
	return func(node string) error {
		// A machine that hangs while it shuts down still needs its power cycle.
		restarted, rebooting := m.journal.RestartedSince(node, observe.Stamp(given))
		if given != 0 && (restarted || rebooting && r.Action == api.PowerReboot) {
			return errBootEnded
		}
		return nil
	}
}

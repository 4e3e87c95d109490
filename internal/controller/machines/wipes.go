package machines

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/observe"
)

const (
	wipeInterval   = time.Second     // between reads from the leader, while a wipe is pending
	finishInterval = 5 * time.Second // between entries with results, so that one has those of many nodes
	maxFinished    = 100             // nodes in one entry
)

// Wipes gives nodes their orders to erase disks, and commits the results. A boot never waits for the leader, so the
// controller finds out in the background whether its state is current.
type Wipes struct {
	store   Store
	present func(node string) fleet.Boot // see observe.Journal.Present
	record  func(events.Event)
	self    string
	logger  *slog.Logger
	now     func() time.Time

	confirmed atomic.Pointer[wipestatus.Confirmation] // nil unless the last read from the leader has succeeded
}

// NewWipes returns the Wipes of the controller self.
func NewWipes(
	store Store, journal *observe.Journal, log *events.Log, self string, logger *slog.Logger, now func() time.Time,
) *Wipes {
	return &Wipes{store: store, present: journal.Present, record: log.Record, self: self, logger: logger, now: now}
}

// Order returns fleet.Manifest.Wipe of a node.
func (x *Wipes) Order(state fleet.State, node string) *fleet.WipeOrder {
	w, ok := state.Wipe(node)
	if !ok {
		return nil
	}
	current := x.confirmed.Load().Covers(state, x.now())
	return wipestatus.Order(w, x.present(node), current)
}

// AcceptWipe removes from a report what is not about the node's wipe order.
func AcceptWipe(x *agentreport.Exchange) {
	ordered, _ := x.State.Wipe(x.Node.Name)
	x.Report.Wipe = wipestatus.Accept(ordered, x.Report.Wipe)
}

// KeepConfirmed calls Confirm at intervals and after each change, until ctx ends.
func (x *Wipes) KeepConfirmed(ctx context.Context) error {
	for ctx.Err() == nil {
		state := x.store.State()
		x.Confirm(ctx, state)
		pause, cancel := context.WithTimeout(ctx, wipeInterval)
		if _, err := x.store.Wait(pause, state.Revision()); err != nil {
			<-pause.Done()
		}
		cancel()
	}
	return nil
}

// Confirm asks the leader for the revision that a quorum confirms, if a state has a pending wipe.
func (x *Wipes) Confirm(ctx context.Context, state fleet.State) {
	ctx, cancel := context.WithTimeout(ctx, wipestatus.CurrentFor)
	defer cancel()
	var c *wipestatus.Confirmation
	for w := range state.Wipes() {
		if w.IsOpen() && w.Result == nil {
			at := x.now()
			if newest, err := x.store.Read(ctx, fleet.Linearizable); err == nil {
				c = &wipestatus.Confirmation{Revision: newest.Revision(), At: at}
			}
			break
		}
	}
	x.confirmed.Store(c)
}

// Run commits results while this controller leads, until ctx ends.
func (x *Wipes) Run(ctx context.Context) error {
	return WhileLeading(ctx, x.store, func(term context.Context) {
		for retry.Sleep(term, finishInterval) == nil {
			if err := x.Finish(term); err != nil {
				x.logger.Warn("cannot record the results of wipes, retrying", "err", err)
			}
		}
	})
}

// Finish commits the results that were observed. Failures get entries of their own, so that the history names them.
func (x *Wipes) Finish(ctx context.Context) error {
	byFailure := map[bool][]fleet.Wipe{}
	for w := range x.store.State().Wipes() {
		if w.Result != nil {
			continue
		}
		if w = wipestatus.Observed(w, x.present(w.Node)); w.Result != nil {
			failed := w.Result.Failure() != ""
			byFailure[failed] = append(byFailure[failed], w)
		}
	}
	for _, all := range byFailure {
		for some := range slices.Chunk(all, maxFinished) {
			if err := x.commit(ctx, some); err != nil {
				return err
			}
		}
	}
	return nil
}

func (x *Wipes) commit(ctx context.Context, finished []fleet.Wipe) error {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	var c fleet.FinishWipe
	for _, w := range finished {
		c.Results = append(c.Results, fleet.NodeWipeResult{Node: w.Node, ID: w.ID, Result: *w.Result})
	}
	entry := fleet.Entry{Command: c, ID: identity.NewRequestID(), At: x.now().UTC(), Author: "controller/" + x.self}
	if _, err := x.store.Propose(ctx, entry); err != nil {
		return err
	}
	for _, w := range finished {
		x.record(wipeEvent(w))
	}
	return nil
}

// wipeEvent returns the event with the result of each disk, which outlasts the next order and the node.
func wipeEvent(w fleet.Wipe) events.Event {
	var disks []string
	for _, d := range w.Result.Disks {
		disks = append(disks, d.Serial+" "+cmp.Or(d.Method, "failed: "+d.Failure))
	}
	for _, skipped := range w.Result.Skipped {
		disks = append(disks, "left out "+skipped)
	}
	e := events.Event{
		Kind:    events.KindWipe,
		User:    w.Author,
		Nodes:   events.Fold([]string{w.Node}),
		Text:    "wipe: " + strings.Join(disks, "; "),
		Outcome: events.Done,
	}
	if w.Result.Failure() != "" {
		e.Outcome = events.Failed
	}
	return e
}

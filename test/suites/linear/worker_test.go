//go:build system

package linear

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// How long clients wait for one operation: the patient until its outcome is known, as a rule; the others leave with it
// unknown when a fault is in the way.
const (
	patientLimit   = 10 * time.Second
	impatientLimit = 700 * time.Millisecond
)

// A worker is one client with what it knows.
type worker struct {
	*run
	id     int
	writes int
	random *rand.Rand
	client *api.Client
	known  map[string]fleet.Revision // of nodes, by what it was told last
}

// step performs and records one operation on a node: half of them reads, the rest writes, most of which are conditional.
func (w *worker) step(node string) {
	limit := patientLimit
	if w.id%2 == 1 {
		limit = impatientLimit
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	op := operation{node: node}
	switch w.random.IntN(8) {
	case 0:
		op.write = true
	case 1, 2, 3:
		op.write, op.when = true, w.known[node] // 0 if it knows nothing
	}
	asked := w.history.now()
	out, err := w.perform(ctx, &op)
	if err != nil {
		w.history.refuse()
		if !isExpected(err) {
			w.fault(fmt.Errorf("client %d at %s: %w", w.id, node, err))
		}
		return
	}
	if out.revision != 0 {
		w.known[node] = out.revision
	}
	w.history.add(w.id, asked, op, out)
}

// perform performs an operation. An error means that it certainly had no effect.
func (w *worker) perform(ctx context.Context, op *operation) (outcome, error) {
	if !op.write {
		n, err := w.client.Node(ctx, op.node)
		return outcome{rack: n.Rack, revision: n.Revision}, err
	}
	w.writes++
	op.rack = fmt.Sprintf("c%d-%d", w.id, w.writes)
	var o api.ChangeOptions
	if op.when != 0 {
		o.If = []fleet.Condition{{Kind: "node", Name: op.node, Revision: op.when}}
	}
	made, err := w.client.Edit(ctx, fleet.Put(fleet.Node{Name: op.node, Settings: fleet.Settings{Rack: op.rack}}), o)
	switch {
	case err == nil:
		return outcome{rack: op.rack, revision: made.Revision}, nil
	case errors.Is(err, fleet.ErrConflict) && op.when != 0:
		return outcome{conflict: true}, nil
	case errors.Is(err, fleet.ErrUncertain):
		return outcome{unknown: true}, nil
	}
	return outcome{}, err
}

// isExpected reports whether an injected fault can cause err.
func isExpected(err error) bool {
	for _, e := range []error{
		fleet.ErrUnavailable, fleet.ErrNotLeader, fleet.ErrNoAnswer, context.DeadlineExceeded,
		fleet.ErrBusy, // edits that wait for a quorum keep their slots
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

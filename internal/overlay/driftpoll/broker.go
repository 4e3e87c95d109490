// Package driftpoll asks the agents of many nodes for their drift, through any controller, and folds the results.
// It is apart from package drift, since the agent does not need it.
package driftpoll

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

// A Poll asks a controller to pass an inspection on to those of the nodes that report to it, and for their results.
// It replaces the last poll with that id: a node that is no longer named has answered, or is not waited for.
type Poll struct {
	fleet.Inspection
	Nodes []string `json:"nodes"`
}

const (
	pollTimeout = 15 * time.Second // after the last poll, an inspection is forgotten
	maxHeld     = 32 << 20         // bytes of results of one inspection that wait for a poll
)

// A Broker holds inspections until agents report, and their results until they are polled. Nobody knows which
// controller an agent will report to, so each has a Broker, and the one that a person asks polls them all.
// The zero value is ready, and the methods are safe for concurrent use.
type Broker struct {
	mu   sync.Mutex
	open map[string]*inspection // by id
}

type inspection struct {
	fleet.Inspection
	nodes   map[string]bool
	results map[string]heldResult // by node
	size    int
	polled  time.Time
}

type heldResult struct {
	drift.Result
	size int
}

// Poll opens or renews an inspection, and returns the results that have arrived, by node.
func (b *Broker) Poll(p Poll) map[string]drift.Result {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open = map[string]*inspection{}
	}
	next := &inspection{
		Inspection: p.Inspection,
		nodes:      map[string]bool{},
		results:    map[string]heldResult{},
		polled:     time.Now(),
	}
	last, results := cmp.Or(b.open[p.ID], next), map[string]drift.Result{}
	for _, node := range p.Nodes {
		next.nodes[node] = true
		if r, ok := last.results[node]; ok {
			next.results[node], results[node] = r, r.Result
			next.size += r.size
		}
	}
	b.open[p.ID] = next
	return results
}

// Pending returns the inspections that a node has not answered here.
func (b *Broker) Pending(node string) []fleet.Inspection {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.open, func(_ string, i *inspection) bool { return time.Since(i.polled) > pollTimeout })
	var all []fleet.Inspection
	for _, i := range b.open {
		if _, answered := i.results[node]; i.nodes[node] && !answered {
			all = append(all, i.Inspection)
		}
	}
	slices.SortFunc(all, func(a, b fleet.Inspection) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// Deliver keeps a node's result for the next poll. After fleet.ErrBusy the node may send it again.
func (b *Broker) Deliver(node string, r drift.Result) error {
	size := len(encode(r))
	b.mu.Lock()
	defer b.mu.Unlock()
	i := b.open[r.ID]
	if i == nil || !i.nodes[node] {
		return fmt.Errorf("inspection %.40q of node %s: %w: nobody waits for it", r.ID, node, fleet.ErrNotFound)
	}
	total := i.size - i.results[node].size + size
	if total > maxHeld {
		return fmt.Errorf("%w: the results of other nodes have not been collected yet", fleet.ErrBusy)
	}
	i.results[node], i.size = heldResult{r, size}, total
	return nil
}

// maxFolded bounds the differences in a Fold, in bytes of JSON.
const maxFolded = 16 << 20

// A Fold collects the differences of many nodes, and keeps each one once. The zero value is empty.
type Fold struct {
	shared map[string]*drift.Shared
	size   int
}

// Add adds the differences of a node. It returns false if some were left out for lack of room.
func (f *Fold) Add(node string, all []drift.Difference) (complete bool) {
	if f.shared == nil {
		f.shared = map[string]*drift.Shared{}
	}
	complete = true
	for _, d := range all {
		key := string(encode(d))
		s, size := f.shared[key], len(node)+len(`"",`)
		if s == nil {
			s, size = &drift.Shared{Difference: d}, size+len(key)
		}
		if f.size+size > maxFolded {
			complete = false
			continue
		}
		s.Nodes = append(s.Nodes, node)
		f.shared[key], f.size = s, f.size+size
	}
	return complete
}

// All returns the differences by path, each with its nodes by name.
func (f *Fold) All() []drift.Shared {
	all := []drift.Shared{}
	for s := range maps.Values(f.shared) {
		slices.Sort(s.Nodes)
		all = append(all, *s)
	}
	slices.SortFunc(all, func(a, b drift.Shared) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), slices.Compare(a.Nodes, b.Nodes), cmp.Compare(a.Kind, b.Kind))
	})
	return all
}

func encode(v any) []byte {
	b, _ := json.Marshal(v) // strings and numbers always encode
	return b
}

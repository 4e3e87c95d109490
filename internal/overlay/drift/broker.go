package drift

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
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
	Result
	size int
}

// Poll opens or renews an inspection, and returns the results that have arrived, by node.
func (b *Broker) Poll(p Poll) map[string]Result {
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
	last, results := cmp.Or(b.open[p.ID], next), map[string]Result{}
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
func (b *Broker) Deliver(node string, r Result) error {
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

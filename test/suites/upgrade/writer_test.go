//go:build system && long

package upgrade

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// A writer adds nodes without an address, at each controller in turn. No file of another node names them.
type writer struct {
	paused sync.Mutex // held during a write, and by who needs a state that does not change

	mu           sync.Mutex
	acknowledged []string
	by           map[*lab.Controller]int // how many each controller has acknowledged
	lastErr      error
}

const (
	writeInterval = 200 * time.Millisecond
	writeTimeout  = 5 * time.Second // after which the outcome of a write is unknown, and the next one begins
)

func startWriter(t *testing.T, controllers []*lab.Controller) *writer {
	ctx := t.Context()
	var running sync.WaitGroup
	w := &writer{by: map[*lab.Controller]int{}}
	t.Cleanup(running.Wait)
	running.Go(func() {
		tick := time.Tick(writeInterval)
		for i := 0; ; i++ {
			select {
			case <-tick:
				w.write(ctx, controllers[i%len(controllers)], fmt.Sprint("w", i))
			case <-ctx.Done():
				return
			}
		}
	})
	return w
}

func (w *writer) write(ctx context.Context, c *lab.Controller, name string) {
	w.paused.Lock()
	defer w.paused.Unlock()
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	client := c.Client()
	defer client.Close()
	_, err := api.PatchConfig.Send(ctx, client, api.Patch{Kind: fleet.ObjectNode, Select: name, Create: true},
		api.ChangeOptions{})
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.lastErr = err
		return
	}
	w.acknowledged = append(w.acknowledged, name)
	w.by[c]++
}

// pause stops writing until resume is called.
func (w *writer) pause() (resume func()) {
	w.paused.Lock()
	return w.paused.Unlock
}

// check waits until each controller has acknowledged another write, and has all that were acknowledged so far.
func (w *writer) check(t *testing.T, controllers []*lab.Controller) {
	t.Helper()
	w.mu.Lock()
	before := maps.Clone(w.by)
	w.mu.Unlock()
	var acknowledged []string
	eventually(t, func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, c := range controllers {
			if w.by[c] == before[c] {
				return fmt.Errorf("%s acknowledges no write; the last error: %w", c.Host.ID, w.lastErr)
			}
		}
		acknowledged = slices.Clone(w.acknowledged)
		return nil
	})
	for _, c := range controllers {
		var nodes []string
		eventually(t, func(ctx context.Context) error { // a consistent read fails during an election
			out, err := c.Run(ctx, "node", "list", "--consistency", "linearizable", "-o", "name")
			nodes = strings.Fields(out)
			return err
		})
		for _, name := range acknowledged {
			if !slices.Contains(nodes, name) {
				t.Fatalf("%s lacks node %s, one of %d acknowledged writes", c.Host.ID, name, len(acknowledged))
			}
		}
	}
	t.Logf("all controllers have the %d acknowledged writes", len(acknowledged))
}

package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/internal/client"
)

// noteInterval is the time between two notes of a request that takes long. It is well below client.Config.Stagger.
const noteInterval = time.Second

// WithProgress runs a step of a request without requestTimeout, for as long as the client waits. A client that has sent
// client.ProgressHeader gets interim answers meanwhile, which say how many nodes are done.
func (r *Request) WithProgress(step string, do func(ctx context.Context, progress func(done, total int)) error) error {
	c := http.NewResponseController(r.out)
	// The body has been read. When the deadline for reading passes, the server takes the client for gone.
	if err := errors.Join(c.SetReadDeadline(time.Time{}), c.SetWriteDeadline(time.Time{})); err != nil {
		return fmt.Errorf("set deadlines: %w", err)
	}
	var note atomic.Value
	note.Store(step)
	ended := make(chan error, 1)
	go func() {
		ended <- do(r.Context(), func(done, total int) { note.Store(fmt.Sprintf("%s  %d of %d nodes", step, done, total)) })
	}()
	tick := time.NewTicker(noteInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-ended:
			return errors.Join(c.SetWriteDeadline(time.Now().Add(2*requestTimeout)), err)
		case <-tick.C:
		}
		if r.Header.Get(client.ProgressHeader) != "" && c.SetWriteDeadline(time.Now().Add(lineTimeout)) == nil {
			r.out.Header().Set(client.ProgressHeader, note.Load().(string))
			r.out.WriteHeader(http.StatusProcessing)
			r.out.Header().Del(client.ProgressHeader)
			_ = c.SetWriteDeadline(time.Time{}) // it has just worked
		}
	}
}

// renewed returns a context with a new requestTimeout, for the steps of a request that follow WithProgress.
func (r *Request) renewed() (context.Context, context.CancelFunc) {
	return context.WithTimeout(r.Context(), requestTimeout)
}

package controller

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
)

// A component is a named service of a controller that runs until its context ends.
type component struct {
	name string
	run  func(context.Context) error
}

// runAll runs independent components until ctx ends or one of them fails. The error names that component.
func runAll(ctx context.Context, components []component) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, p := range components {
		g.Go(func() error { return p.runUntil(ctx) })
	}
	return g.Wait()
}

// runInOrder runs components of which each needs those before it, until ctx ends or one of them fails. They end in reverse order, so that no
// component outlives one that it needs. The error is that of the component that failed first.
func runInOrder(ctx context.Context, components []component) error {
	base, above := components[0], components[1:]
	if len(above) == 0 {
		return base.runUntil(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	below, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	failed := make(chan error, 1)
	go func() {
		defer cancel()
		failed <- base.runUntil(below)
	}()
	err := runInOrder(ctx, above)
	end()
	if failure := <-failed; failure != nil {
		return failure
	}
	return err
}

// runUntil runs p until ctx ends. It is an error if p returns earlier.
func (p component) runUntil(ctx context.Context) error {
	err := p.run(ctx)
	if err == nil && ctx.Err() == nil {
		err = errors.New("stopped unexpectedly")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	return nil
}

// A stateStore is the replicated state: a *raftstore.Store.
type stateStore interface {
	State() fleet.State
	Wait(ctx context.Context, after fleet.Revision) (fleet.State, error)
	Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error)
	Leading(ctx context.Context) (context.Context, error)
}

// A waitFunc returns the state once it is newer than a revision.
type waitFunc = func(ctx context.Context, after fleet.Revision) (fleet.State, error)

// eachState calls do with the state, at once and after changes, until ctx ends or do fails. If do is slow, it skips states.
func eachState(ctx context.Context, wait waitFunc, do func(fleet.State) error) error {
	for seen := fleet.Revision(0); ; {
		state, err := wait(ctx, seen)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		seen = state.Revision()
		if err := do(state); err != nil {
			return err
		}
	}
}

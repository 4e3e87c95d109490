package overlays

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
)

// overlayChecker finds what is wrong with the files of nodes: now, and after a change. It is a precheck.FileChecker.
type overlayChecker struct {
	*nodefiles.Cache
	checker *overlay.Checker
	due     chan struct{} // asks run for a survey

	mu     sync.Mutex
	last   survey        // that has ended
	ended  chan struct{} // closed when the survey that is due ends; nil if none is
	waitTo time.Time     // until when callers wait for it
}

// A survey is the result of a check of all nodes.
type survey struct {
	change   fleet.Revision // the last one that it includes; 0 if it could not be made
	absent   int            // contents of overlays that the controller lacked
	at       time.Time
	findings []overlay.Finding
}

const (
	surveyWait  = 5 * time.Second // that the status waits for a survey
	surveyRetry = 2 * time.Second // after which a survey is repeated that could not read something
)

// run makes the surveys that Findings asks for, until ctx ends.
func (c *overlayChecker) run(ctx context.Context) {
	defer c.checker.Close()
	for {
		select {
		case <-c.due:
		case <-ctx.Done():
			return
		}
		result := survey{absent: c.absentContents()}
		var failures []*overlay.Failure
		change := c.State().LastChange()
		site, err := c.Current()
		if err == nil {
			result.change = change
			failures, err = c.checker.CheckAll(ctx, site, func(int, int) {})
		}
		if err != nil {
			failures = []*overlay.Failure{{Reason: "the files of nodes cannot be checked: " + err.Error(), Unavailable: true}}
		}
		result.findings, result.at = overlay.Findings(failures), time.Now()
		c.mu.Lock()
		close(c.ended)
		c.last, c.ended = result, nil
		c.mu.Unlock()
	}
}

// Findings implements precheck.FileChecker. A cluster whose status nobody asks for is not surveyed.
func (c *overlayChecker) Findings(ctx context.Context) (findings []overlay.Finding, current bool) {
	change := c.State().LastChange()
	if _, err := c.Current(); err != nil {
		return nil, true // there is no cluster yet, or no key: the status has that
	}
	absent := c.absentContents()
	for asked := time.Now(); ; {
		c.mu.Lock()
		last := c.last
		unavailable := slices.ContainsFunc(last.findings, func(f overlay.Finding) bool { return f.Unavailable })
		current = last.change != 0 && last.change >= change && last.absent == absent
		if current && (!unavailable || asked.Sub(last.at) < surveyRetry) {
			c.mu.Unlock()
			return last.findings, true
		}
		if c.ended == nil {
			c.ended, c.waitTo = make(chan struct{}), asked.Add(surveyWait)
			retry.Wake(c.due)
		}
		ended, waitTo := c.ended, c.waitTo
		c.mu.Unlock()
		select {
		case <-ended:
			absent = c.absentContents()
			if time.Now().Before(waitTo) {
				continue
			}
		case <-time.After(time.Until(waitTo)):
		case <-ctx.Done():
		}
		return last.findings, false
	}
}

// absentContents counts the contents of overlays that this controller lacks.
func (c *overlayChecker) absentContents() (n int) {
	for o := range c.State().Overlays() {
		for _, f := range o.Files {
			if f.Size > 0 && !c.Blobs.Has(f.Digest) {
				n++
			}
		}
	}
	return n
}

// checkAll answers api.CheckOverlays. Warnings are lines of progress: to a client, each item of the result is an error.
func (c *overlayChecker) checkAll(ctx context.Context, _ api.None, progress func(api.Progress)) (
	[]*overlay.Failure, error,
) {
	s, err := c.Current()
	if err != nil {
		return nil, err
	}
	stored := make(chan []*overlay.Failure, 1) // while the other process renders
	go func() { stored <- rules.Failures(s.State, overlay.NodeNames(s.State)) }()
	failures, err := c.checker.CheckAll(ctx, s, func(done, total int) {
		progress(api.Progress{Step: "render", Note: fmt.Sprintf("%d of %d nodes", done, total)})
	})
	if failures = rules.Join(failures, <-stored); err != nil {
		return nil, err
	}
	for _, f := range overlay.Findings(failures) {
		if f.Level == overlay.Warning {
			progress(api.Progress{Warning: f.String()})
		}
	}
	isWarning := func(f *overlay.Failure) bool { return f.Level == overlay.Warning }
	return append([]*overlay.Failure{}, slices.DeleteFunc(failures, isWarning)...), nil
}

// CheckNode implements precheck.FileChecker.
func (c *overlayChecker) CheckNode(ctx context.Context, node string) ([]*overlay.Failure, error) {
	s, err := c.Current()
	if err != nil {
		return nil, err
	}
	failures, err := c.Worker.Check(ctx, s, []string{node}, func(int) {})
	return rules.Join(failures, rules.Failures(s.State, []string{node})), err
}

// Prove implements precheck.FileChecker.
func (c *overlayChecker) Prove(ctx context.Context, change rules.Change, contents map[fleet.Digest][]byte,
	progress func(done, total int),
) ([]*overlay.Failure, error) {
	before, after, err := c.sites(change)
	if err != nil {
		return nil, err
	}
	after.Holds = func(d fleet.Digest) bool { return contents[d] != nil || c.Blobs.Has(d) }
	after.Content = func(d fleet.Digest) ([]byte, error) {
		if content, ok := contents[d]; ok {
			return content, nil
		}
		return c.Content(d)
	}
	proof := overlay.Proof{Before: before, After: after, Nodes: change.Nodes, ChangesNodes: change.ChangesNodes()}
	return c.checker.Prove(ctx, proof, progress)
}

// Parse implements precheck.FileChecker.
func (c *overlayChecker) Parse(ctx context.Context, sources []overlay.Source) error {
	return c.checker.Parse(ctx, sources)
}

// Compare implements precheck.FileChecker.
func (c *overlayChecker) Compare(ctx context.Context, change rules.Change, progress func(done, total int)) (
	[]overlay.FileChange, error,
) {
	before, after, err := c.sites(change)
	if err != nil {
		return nil, err
	}
	return c.checker.Compare(ctx, before, after, change.Nodes, progress)
}

func (c *overlayChecker) sites(change rules.Change) (before, after *overlay.Site, err error) {
	if before, err = c.SiteOf(change.Before); err != nil {
		return nil, nil, err
	}
	after, err = c.SiteOf(change.After)
	return before, after, err
}

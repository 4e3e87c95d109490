package overlay

import "context"

// A Checker finds what is wrong with the files of many nodes. It has processes of its own, so that booting nodes do not
// wait for it. Its methods are safe for concurrent use, and their errors are those of ctx or of a process.
type Checker struct {
	few, many queue // a change of a few nodes does not wait for a check of all
}

// fewNodes is the most nodes that a job of Checker.few has.
const fewNodes = 200

// A queue gives a Worker one job at a time. To change between the sites of two jobs takes longer than the jobs.
type queue struct {
	*Worker
	turn chan struct{}
}

// wait returns when the caller has the worker. The caller then calls done.
func (q queue) wait(ctx context.Context) (done func(), err error) {
	select {
	case q.turn <- struct{}{}:
		return func() { <-q.turn }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// NewChecker returns a Checker that starts a program as NewWorker does.
func NewChecker(program string) *Checker {
	return &Checker{queue{NewWorker(program), make(chan struct{}, 1)}, queue{NewWorker(program), make(chan struct{}, 1)}}
}

// Close ends the processes.
func (c *Checker) Close() {
	c.few.Close()
	c.many.Close()
}

// CheckAll is Worker.Check for all nodes. It calls progress with the number of nodes that are done, and that of all.
func (c *Checker) CheckAll(ctx context.Context, s *Site, progress func(done, total int)) ([]*Failure, error) {
	done, err := c.many.wait(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	nodes := NodeNames(s.State)
	return c.many.Check(ctx, s, nodes, func(done int) { progress(done, len(nodes)) })
}

// Prove returns what is wrong with the files of nodes after a change, and was not before it. It calls progress as
// CheckAll does.
func (c *Checker) Prove(ctx context.Context, p Proof, progress func(done, total int)) ([]*Failure, error) {
	q, readers := c.few, readersOfAllNodes(p.After)
	if len(p.Nodes) > fewNodes || len(readers) > 0 {
		q = c.many
	}
	done, err := q.wait(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	return q.prove(ctx, p, readers, progress)
}

// Compare returns the files of some nodes that differ between two sites, by path. Nodes that have no files in one of
// them are left out. It calls progress as CheckAll does.
func (c *Checker) Compare(ctx context.Context, before, after *Site, nodes []string, progress func(done, total int)) (
	[]FileChange, error,
) {
	done, err := c.many.wait(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	second := NewWorker(c.many.program)
	defer second.Close()
	return compare(ctx, [...]*Worker{second, c.many.Worker}, [...]*Site{before, after}, nodes,
		func(done int) { progress(done, len(nodes)) })
}

package swarmlab

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// seed is the seed of all images.
const seed = 4

// lookEvery is the interval of measurements during a run.
const lookEvery = 500 * time.Millisecond

// Tools are the programs that runs need.
type Tools struct {
	Samara string // path of the samara binary
	Peer   string // becomes a peer if its first argument is peer.Word
	Prefix string // of network and directory names
}

// A source is the image of a system on a site's heads.
type source interface {
	image() fleet.Blob
	config(ctx context.Context, node int) (peer.Config, error) // configuration of a node's peer
	sent(ctx context.Context) []int64                          // payload bytes by head; nil if unknown
	kill(count int) ([]*lab.Host, error)                       // kills heads and returns them
}

// A run is the execution of a plan.
type run struct {
	Plan
	tools  Tools
	site   *Site
	group  *PeerGroup
	source source
	nodes  []*Peer

	mu     sync.Mutex
	base   passed
	looks  []passed
	killed map[*lab.Host]bool
}

// passed counts the bytes on the links at a time.
type passed struct {
	at     time.Time
	heads  []int64 // out of each
	uplink int64   // into all racks
	rss    float64 // the highest RssAnon of a node, in MiB
}

// Run executes a plan and cleans up.
func (t Tools) Run(ctx context.Context, p Plan) (result Result, err error) {
	r := &run{Plan: p, tools: t, killed: map[*lab.Host]bool{}}
	if r.site, err = OpenSite(t.Prefix, p.Layout); err != nil {
		return Result{}, err
	}
	r.group = NewPeerGroup(r.site, t.Peer)
	defer func() {
		r.group.Close()
		err = errors.Join(err, r.site.Close())
	}()
	if err := r.prepare(ctx); err != nil {
		return Result{}, fmt.Errorf("%s: prepare: %w", p, err)
	}
	processors, err := r.carryOut(ctx)
	if err != nil {
		return Result{}, fmt.Errorf("%s: %w", p, err)
	}
	return r.result(ctx, processors)
}

// prepare puts the image on the heads, starts a process on every node, and limits the links.
func (r *run) prepare(ctx context.Context) (err error) {
	if r.System == Ours {
		r.source, err = serveSamara(ctx, r.site, r.tools.Samara, r.Size)
	} else {
		r.source, err = serveBaseline(ctx, r.group, r.System, r.Size)
	}
	if err != nil {
		return err
	}
	for i, h := range r.site.Nodes {
		c, err := r.source.config(ctx, i)
		if err != nil {
			return err
		}
		p, err := r.group.Start(h, c)
		if err != nil {
			return err
		}
		r.nodes = append(r.nodes, p)
	}
	if err := r.group.WaitReady(ctx); err != nil {
		return err
	}
	if err := r.site.Limit(); err != nil {
		return err
	}
	r.base, err = r.look()
	return err
}

// carryOut starts the nodes, injects the faults, and returns once all nodes that can have the image have it.
func (r *run) carryOut(ctx context.Context) (CPUUsage, error) {
	mark, err := MarkCPU()
	if err != nil {
		return CPUUsage{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.startNodes(ctx) })
	for _, f := range r.Faults {
		g.Go(func() error { return r.injectFault(ctx, f) })
	}
	watching, enough := context.WithCancel(ctx)
	g.Go(func() error { return r.watch(watching) })
	var processors CPUUsage
	g.Go(func() (err error) {
		defer enough()
		if err := r.group.WaitWhole(ctx, r.nodes); err != nil {
			return err
		}
		if processors, err = mark.Since(); err != nil {
			return err
		}
		return r.group.WaitProved(ctx, r.nodes)
	})
	return processors, g.Wait()
}

// startNodes starts the nodes as planned.
func (r *run) startNodes(ctx context.Context) error {
	if r.Waves {
		return r.startWaves(ctx)
	}
	first := r.nodes[:len(r.nodes)-r.Late]
	for i, p := range first {
		if i > 0 && r.Stagger > 0 {
			select {
			case <-time.After(r.Stagger):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := p.Begin(); err != nil {
			return err
		}
	}
	if r.Late == 0 {
		return nil
	}
	err := r.group.Wait(ctx, "a first node to have the image", func() bool {
		for _, p := range first {
			if !p.whole.IsZero() {
				return true
			}
		}
		return false
	})
	if err != nil {
		return err
	}
	for _, p := range r.nodes[len(first):] {
		if err := p.Begin(); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) startWaves(ctx context.Context) error {
	for _, wave := range r.waves() {
		peers := r.nodes[wave[0]:][:len(wave)]
		for _, p := range peers {
			if err := p.Begin(); err != nil {
				return err
			}
		}
		if err := r.group.WaitWhole(ctx, peers); err != nil {
			return err
		}
	}
	return nil
}

// injectFault waits until a fault is due and injects it.
func (r *run) injectFault(ctx context.Context, f Fault) error {
	size := float64(r.source.image().Size)
	err := r.group.Wait(ctx, fmt.Sprintf("%.0f %% of the image", 100*f.At), func() bool {
		var sum float64
		for _, p := range r.nodes {
			sum += float64(p.latest.Have)
		}
		return sum/float64(len(r.nodes)) >= f.At*size
	})
	if err != nil {
		return err
	}
	if f.Action == KillHead {
		heads, err := r.source.kill(f.Count)
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, h := range heads {
			r.killed[h] = true
		}
		return err
	}
	for i := range f.Count { // evenly over the racks
		if err := r.nodes[(i+1)*len(r.nodes)/(f.Count+1)].Hurt(f.Action); err != nil {
			return err
		}
	}
	return nil
}

// watch measures the links until ctx ends.
func (r *run) watch(ctx context.Context) error {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		l, err := r.look()
		if err != nil {
			return err
		}
		r.looks = append(r.looks, l)
		r.source.sent(ctx) // remembers the count, for after a controller's death
	}
}

// look reads the counters of the links.
func (r *run) look() (passed, error) {
	l := passed{at: time.Now()}
	for _, h := range r.site.Heads {
		t, err := h.Link.Traffic()
		if err != nil {
			return l, err
		}
		l.heads = append(l.heads, t.Out)
	}
	for _, p := range r.nodes { // not the kernel's peak, which counts the image while it is mapped
		l.rss = max(l.rss, lab.AnonymousMiB(p.PID()))
	}
	for _, k := range r.site.Racks {
		t, err := k.Uplink.Traffic()
		if err != nil {
			return l, err
		}
		l.uplink += t.In
	}
	return l, nil
}

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// A transfer is the processes of one run.
type transfer struct {
	group    *swarmlab.PeerGroup
	nodes    []*swarmlab.Peer // that download; they wait for Begin
	uploader *swarmlab.Peer   // a node that has the image; may be nil
	server   int              // process of the controller or the HTTP server
	scrub    time.Time        // when the controller's scrub begins at the earliest; zero for HTTP
}

// peers returns the nodes and the uploader.
func (t transfer) peers() []*swarmlab.Peer {
	if t.uploader == nil {
		return t.nodes
	}
	return append(slices.Clone(t.nodes), t.uploader)
}

// record runs a transfer, checks what the nodes received, and adds r with its figures to b.runs.
func (b *bench) record(ctx context.Context, r run, t transfer) error {
	r.Image = b.cluster.Image.Root.Size
	if err := b.measure(ctx, &r, t); err != nil {
		return fmt.Errorf("%s: %w", r, err)
	}
	harness.Logf("%s: %.2f s, %.0f MB/s a node, %.2f CPU-seconds per GB", r, r.Seconds, r.Rate, r.CPU[machine])
	b.runs = append(b.runs, r)
	return nil
}

func (b *bench) measure(ctx context.Context, r *run, t transfer) error {
	if err := t.group.WaitReady(ctx); err != nil {
		return err
	}
	sentBefore, err := b.originBytes(ctx, r.System)
	if err != nil {
		return err
	}
	if err := cacheFile(b.blob); err != nil {
		return err
	}
	r.IdleRSS = lab.AnonymousMiB(t.nodes[0].PID())
	if r.Purpose == profiled {
		err = b.downloadWithProfiles(ctx, r, t)
	} else {
		err = t.download(ctx, r)
	}
	if err != nil {
		return err
	}
	sent, err := b.originBytes(ctx, r.System)
	if err != nil {
		return err
	}
	if err := t.countOrigin(r, sent-sentBefore); err != nil {
		return err
	}
	var proofs errgroup.Group
	for _, p := range t.nodes {
		proofs.Go(func() error { return compareFiles(p.ImageFile(), b.blob) })
	}
	return proofs.Wait()
}

// originBytes returns the controller's count of what it has sent to the swarm. The HTTP server has none.
func (b *bench) originBytes(ctx context.Context, s swarmlab.System) (int64, error) {
	if s == swarmlab.HTTP {
		return 0, nil
	}
	return b.controller.OriginBytes(ctx)
}

// countOrigin sets r.Origin from the origin's count or that of the nodes, whichever is higher.
func (t transfer) countOrigin(r *run, sent int64) error {
	var received, fallback int64
	for _, p := range t.nodes {
		e := p.Latest()
		received, fallback = received+e.FromOrigin, fallback+e.FromControl
	}
	sent = max(sent, received) + fallback
	if t.uploader != nil && sent > 0 {
		return fmt.Errorf("the controller sent %d bytes, so this was no download from a node: see its tracker", sent)
	}
	r.Origin = float64(sent) / float64(r.Image)
	return nil
}

// download starts the nodes, and measures from the start of the first download to the end of the last.
func (t transfer) download(ctx context.Context, r *run) error {
	warm := int64(r.Nodes) * r.Image
	if r.Purpose == large { // only its memory counts
		warm = 0
	}
	pool, err := openWarmPool(warm)
	if err != nil {
		return err
	}
	defer pool.Close()
	stop := sampleEvery(20*time.Millisecond, func() {
		var used int64
		for _, p := range t.nodes {
			used += allocated(p.ImageFile())
		}
		pool.freeFor(used)
		for _, p := range t.peers() {
			r.RSS = max(r.RSS, lab.AnonymousMiB(p.PID()))
		}
	})
	defer stop()
	for _, p := range t.nodes {
		if err := p.Begin(); err != nil {
			return err
		}
	}
	if err := t.group.WaitStarted(ctx, t.nodes); err != nil {
		return err
	}
	mark, err := swarmlab.MarkCPU()
	if err != nil {
		return err
	}
	before, err := t.cpuByRole(r.System)
	if err != nil {
		return err
	}
	if err := t.group.WaitWhole(ctx, t.nodes); err != nil {
		return err
	}
	usage, err := mark.Since()
	if err != nil {
		return err
	}
	after, err := t.cpuByRole(r.System)
	if err != nil {
		return err
	}
	r.CPU = map[string]float64{machine: (usage.Busy - usage.Stolen).Seconds() / r.gigabytes()}
	for role := range after {
		r.CPU[role] = (after[role] - before[role]).Seconds() / r.gigabytes()
	}
	r.Stolen = usage.Stolen.Seconds()
	if r.Scenario != fromNode {
		r.ControllerBefore = before[controller].Seconds()
	}
	t.setTimes(r)
	return nil
}

// cpuByRole returns the CPU time that the processes of each role have used since they started.
func (t transfer) cpuByRole(s swarmlab.System) (map[string]time.Duration, error) {
	server, client := controller, downloadingNode
	if s == swarmlab.HTTP {
		server, client = httpServer, httpClient
	}
	roles := map[int]string{t.server: server}
	for _, p := range t.nodes {
		roles[p.PID()] = client
	}
	if t.uploader != nil {
		roles[t.uploader.PID()] = uploadingNode
	}
	used := map[string]time.Duration{}
	for pid, role := range roles {
		d, err := lab.ProcessorTime(pid)
		if err != nil {
			return nil, err
		}
		used[role] += d
	}
	return used, nil
}

// setTimes sets the times of r from the timestamps that the nodes took themselves.
func (t transfer) setTimes(r *run) {
	var began, started, whole []time.Time
	for _, p := range t.nodes {
		b, s, w := p.Times()
		began, started, whole = append(began, b), append(started, s), append(whole, w)
		if first := p.Latest().FirstPiece; !first.IsZero() {
			r.FirstPiece = max(r.FirstPiece, first.Sub(s).Seconds())
		}
	}
	end := slices.MaxFunc(whole, time.Time.Compare)
	r.Seconds = end.Sub(slices.MinFunc(started, time.Time.Compare)).Seconds()
	if r.Scenario == overHTTPS { // until its first piece, the node waits for the swarm
		r.Seconds -= r.FirstPiece
	}
	r.SinceBegin = end.Sub(slices.MinFunc(began, time.Time.Compare)).Seconds()
	r.Rate = float64(r.Image) / 1e6 / r.Seconds
	r.Scrubbed = !t.scrub.IsZero() && end.After(t.scrub)
}

// downloadWithProfiles is download with a CPU profile of every node, from which it sets r.Stages.
func (b *bench) downloadWithProfiles(ctx context.Context, r *run, t transfer) error {
	peers := t.peers()
	before := make([]time.Duration, len(peers))
	for i, p := range peers {
		name := p.Host.ID
		if p == t.uploader {
			name = "uploader"
		}
		r.Profiles = append(r.Profiles, filepath.Join(b.out, fmt.Sprintf("bench-rate-%s-%s.pprof", r.Scenario, name)))
		var err error
		if before[i], err = lab.ProcessorTime(p.PID()); err != nil {
			return err
		}
		if err := p.StartProfile(r.Profiles[i]); err != nil {
			return err
		}
	}
	if err := t.download(ctx, r); err != nil {
		return err
	}
	r.Stages = map[string]float64{}
	for i, p := range peers {
		after, err := lab.ProcessorTime(p.PID())
		if err != nil {
			return err
		}
		if err := p.StopProfile(ctx); err != nil {
			return err
		}
		samples, err := loadSamples(r.Profiles[i])
		if err != nil {
			return err
		}
		// Each node has received or sent one image. The kernel may deliver fewer samples than were asked for, so
		// they only divide the CPU time that it has counted.
		cost := (after - before[i]).Seconds() / (float64(r.Image) / 1e9)
		for stage, share := range stageShares(samples) {
			r.Stages[stage] = max(r.Stages[stage], share*cost)
		}
	}
	return nil
}

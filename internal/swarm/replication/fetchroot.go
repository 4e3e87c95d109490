package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/swarm/delta"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

const (
	watchInterval = 500 * time.Millisecond // between looks at the progress of a download
	peersInterval = 2 * time.Second        // between updates of its peers: it forgets those that refused
)

// A rootProgress receives the progress of a root that is being fetched.
type rootProgress func(seeder.Progress)

// fetchRoot fetches a root from the swarm: from peers and from nodes that hold it. What another root of this controller
// has of it is not fetched. This controller must hold its torrent.
func (m *Manager) fetchRoot(ctx context.Context, root ImageBlob, peers func() []Peer, report rootProgress) error {
	ctx, stop := m.Blobs.WithReserve(ctx)
	defer stop()
	info, err := m.Blobs.ReadSmall(root.Torrent)
	if err != nil {
		return fmt.Errorf("fetch blob %s: torrent: %w", root.Digest.Short(), err)
	}
	tmp, err := m.Blobs.TempDir()
	if err != nil {
		return err
	}
	defer func() { _ = tmp.Remove() }() // what cannot be removed now is removed at the next start
	replacesCorrupt := m.Blobs.Has(root.Digest)
	sums := m.fetchSums(ctx, root.Blob, info, peers())
	var reuse delta.Map
	if sums != nil { // without them, only SHA-1 would tell the pieces that must be fetched
		reuse = m.bestMap(ctx, root, peers())
	}
	f, err := m.createRoot(ctx, tmp, root.Blob, reuse)
	if err != nil {
		return fmt.Errorf("fetch blob %s: %w", root.Digest.Short(), err)
	}
	defer func() { _ = f.Close() }() // its adoption has synced it

	w := downloadWatch{m: m, root: root.Digest, peers: peers, report: report, needsPeers: make(chan struct{}, 1)}
	c := download.Config{
		Blob:         root.Blob,
		Torrent:      info,
		MaxRequest:   m.MaxRequest(),
		Logger:       slog.New(slog.DiscardHandler), // its lines are for the console of a boot
		Resume:       f.prefilled,
		DoubtSums:    true,
		OnNeedPeers:  func() { retry.Wake(w.needsPeers) },
		OnFirstPiece: func(time.Time) {},
		OnLastPiece:  func(string) {},
		OnStall:      func(string) {},
	}
	if sums != nil {
		c.Sums = sums.Pieces(allowedAlgorithm(m.Store.State(), piecesum.Fastest()))
	}
	d := download.New(c)
	if err = w.run(ctx, d, f); errors.Is(err, download.ErrSums) {
		m.Logger.Warn("another controller sent wrong piece sums, verifying the image by its digest",
			"image", root.Image, "blob", root.Digest.Short(), "err", err)
		sums, err = nil, w.run(ctx, d, f)
	}
	if err != nil {
		return err
	}
	defer d.Leave(m.Swarm) // it goes on seeding the file while that is adopted

	if sums == nil || replacesCorrupt { // wrong sums may be why that file was accepted
		err = m.Blobs.AdoptAs(ctx, f.Name(), root.Blob)
	} else {
		err = m.Blobs.AdoptVerified(f.Name(), sums)
	}
	if err == nil {
		m.sumsTried.Delete(root.Digest)
	}
	return err
}

// A downloadWatch gives the download of a root its peers, and reports its progress.
type downloadWatch struct {
	m          *Manager
	root       fleet.Digest
	peers      func() []Peer
	report     rootProgress
	needsPeers chan struct{}
}

// run runs a download. It fails once that has stood still for the stall timeout.
func (w downloadWatch) run(ctx context.Context, d *download.Download, f seeder.File) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { cancel(w.watch(ctx, d)) })
	_, err := d.Run(ctx, w.m.Swarm, f)
	cancel(nil)
	watching.Wait()
	last, _ := d.Progress()
	w.report(last)
	return err
}

// watch returns errStalled, or nil when ctx ends.
func (w downloadWatch) watch(ctx context.Context, d *download.Download) error {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	var work int64
	var controllers, nodes []netip.AddrPort
	var updated time.Time
	for moved := time.Now(); time.Since(moved) < w.m.stallTimeout; {
		select {
		case <-tick.C:
		case <-w.needsPeers:
			updated = time.Time{}
		case <-ctx.Done():
			return nil
		}
		p, _ := d.Progress()
		if now := p.Have + d.Checked(); now != work {
			work, moved = now, time.Now()
			w.report(p)
		}
		if time.Since(updated) >= peersInterval {
			controllers, nodes, updated = swarmAddresses(w.peers()), w.m.Nodes(w.root), time.Now()
			d.SetPeers(nodes, controllers)
		}
	}
	return fmt.Errorf("%w from these peers: %v", errStalled, slices.Concat(controllers, nodes))
}

// swarmAddresses returns where controllers seed.
func swarmAddresses(peers []Peer) (all []netip.AddrPort) {
	for _, p := range peers {
		all = append(all, netip.AddrPortFrom(p.Address, p.Ports.Swarm))
	}
	return all
}

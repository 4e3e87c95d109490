package virtualswarm

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/seeder/origin"
)

// A node is the part of an agent that takes part in a swarm.
type node struct {
	fleet.Node
	machine     *Machine
	cluster     *cluster
	controllers []*controller // in the order in which it asks them
	reports     reportloop.Loop
	download    *download.Download
	done        chan struct{} // closed when it has the image, or has stopped

	// The goroutine of run sets these before it closes done.
	client          *seeder.Client
	began, finished time.Time
	err             error

	affected bool // by the fault
}

// prepare makes the node's download.
func (n *node) prepare() {
	for _, c := range fleet.RendezvousOrder(n.Interfaces[0].MAC, n.cluster.liveControllers()) {
		n.controllers = append(n.controllers, n.cluster.controller(c.ID))
	}
	n.reports, n.done = reportloop.New(), make(chan struct{})
	n.download = download.New(download.Config{
		Blob:         n.cluster.blob,
		Torrent:      n.cluster.torrent,
		Controllers:  n,
		LinkSpeed:    int64(n.machine.Link),
		MaxRequest:   origin.MaxLongBlock,
		Logger:       slog.New(slog.DiscardHandler),
		OnNeedPeers:  n.reports.NotifyNow,
		OnFirstPiece: func(time.Time) { n.reports.Notify() },
		OnLastPiece:  func(string) { n.reports.NotifyNow() },
		OnStall:      func(string) {},
	})
}

// run downloads the image, and then seeds it until the node stops.
func (n *node) run(s Seeder) {
	ctx := n.machine.running
	var origins []netip.Addr
	for _, c := range n.controllers {
		origins = append(origins, c.Address)
	}
	n.began = time.Now()
	listen := netip.AddrPortFrom(n.machine.Addr, fleet.DefaultPorts.Swarm)
	if n.client, n.err = s.Open(seeder.Config{Listen: listen, Origins: origins}, n.machine); n.err != nil {
		close(n.done)
		return
	}
	var running sync.WaitGroup
	running.Go(func() { _ = n.client.Run(ctx) })
	running.Go(func() { n.reports.Run(ctx, n.report) })
	_, n.err = n.download.Run(ctx, n.client, &file{})
	n.finished = time.Now()
	close(n.done)
	running.Wait()
}

// report sends a report, and connects to the peers of the answer.
func (n *node) report() (wait time.Duration, received bool) {
	r := fleet.Report{BootID: n.Name}
	if p, ok := n.download.Progress(); ok {
		r.Swarm = fleet.SwarmReport{Blob: n.cluster.blob.Digest, Have: p.Have, Complete: p.Complete, Peers: p.Peers}
	}
	r.Swarm.MaxRequest = origin.MaxLongBlock
	var answer fleet.ReportResponse
	err := n.request(n.machine.running, func(c *controller) int {
		n.cluster.reports.Add(1)
		answer = c.answer(n.Node, r)
		return 0
	})
	if err != nil {
		return retry.Jitter(time.Second), false
	}
	n.download.SetPeers(answer.Peers, answer.Origin)
	return reportloop.Wait(answer.Interval), true
}

// request sends a request to the first controller that answers.
func (n *node) request(ctx context.Context, serve func(*controller) (bytes int)) (err error) {
	for _, c := range n.controllers {
		if err = n.machine.Request(ctx, c.machine.Host, func() int { return serve(c) }); err == nil {
			break
		}
	}
	return err
}

// Addresses implements download.Controllers.
func (n *node) Addresses() (ids []string) {
	for _, c := range n.controllers {
		ids = append(ids, c.ID)
	}
	return ids
}

// ReadRange implements download.Controllers.
func (n *node) ReadRange(ctx context.Context, controller string, _ fleet.Digest, _ int64, p []byte) error {
	for block := range slices.Chunk(p, shortestBlock) {
		block[0] = intact
	}
	return n.machine.Request(ctx, n.cluster.controller(controller).machine.Host, func() int { return len(p) })
}

// PieceSums implements download.Controllers. It returns the sums even if no controller has answered, because a real
// node would go on without them, and a virtual one has no bytes for the SHA-256 of the whole image.
func (n *node) PieceSums(ctx context.Context, _ fleet.Digest, _ piecesum.Algorithm) ([]byte, error) {
	_ = n.request(ctx, func(*controller) int {
		n.cluster.sumsSent.Add(int64(len(n.cluster.sums)))
		return len(n.cluster.sums)
	})
	return n.cluster.sums, nil
}

// ImageMap implements download.Controllers.
func (n *node) ImageMap(context.Context, fleet.Digest, fleet.Digest) ([]byte, error) {
	return nil, errors.New("a virtual node has no other image")
}

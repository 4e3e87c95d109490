package peer

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/lab"
)

const (
	reportPause = time.Second // controllers forget downloading nodes after a few seconds
	dialBound   = 2 * time.Second
)

// A rogue is a known node that misbehaves towards its peers.
type rogue struct {
	Config
	play
	controllers *client.Client
	boot        fleet.Manifest
	info        seeder.Info
	hash        seeder.Hash
	blob        *os.File

	mu     sync.Mutex
	calls  map[netip.AddrPort]bool // addresses it is connected to
	active sync.WaitGroup
}

// runRogue enrolls like a node, reports that it has data, accepts connections, and connects to the peers that
// controllers name. Every successful report is a Progress event.
func runRogue(ctx context.Context, c Config, events *eventWriter) error {
	play, known := plays[c.Play]
	if !known {
		return fmt.Errorf("configuration: no play %q", c.Play)
	}
	if err := events.ready(ctx); err != nil {
		return err
	}
	r := &rogue{Config: c, play: play, calls: map[netip.AddrPort]bool{}}
	var err error
	r.boot, r.controllers, err = bootagent.EnrollPeer(ctx, slog.New(slog.NewTextHandler(os.Stderr, nil)), bootagent.PeerConfig{CommandLine: c.Boot, Interface: lab.Port, Dir: c.Dir})
	if err != nil {
		return fmt.Errorf("enroll: %w", err)
	}
	defer r.controllers.Close()
	r.hash = seeder.InfoHash(r.boot.Torrent)
	if r.info, err = seeder.ParseInfo(r.boot.Torrent); err != nil {
		return err
	}
	if r.blob, err = os.Open(c.Blob); err != nil {
		return err
	}
	defer r.blob.Close()
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp4", netip.AddrPortFrom(c.Address, r.boot.SwarmPort).String())
	if err != nil {
		return err
	}
	defer r.active.Wait()
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	r.active.Go(func() { r.answerCalls(ctx, l) })
	have := r.have()
	return every(ctx, reportPause, func() {
		if answer, err := r.report(ctx, have); err == nil {
			events.write(Event{Kind: Progress, Have: have})
			r.call(ctx, append(answer.Peers, answer.Origin...))
		}
	})
}

// answerCalls serves incoming connections until the port is closed.
func (r *rogue) answerCalls(ctx context.Context, l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		r.active.Go(func() { r.perform(ctx, conn) })
	}
}

// have returns how many bytes the rogue claims to have.
func (r *rogue) have() int64 {
	if r.whole {
		return r.boot.Root.Size
	}
	return r.boot.Root.Size / 2
}

// report sends a report with that many bytes.
func (r *rogue) report(ctx context.Context, have int64) (fleet.ReportResponse, error) {
	var answer fleet.ReportResponse
	request := client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Idempotent: true}
	request.Body = fleet.Report{
		BootID: r.boot.BootID,
		Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}, {Phase: fleet.PhaseManifest}},
		Swarm:  fleet.SwarmReport{Blob: r.boot.Root.Digest, Have: have, Complete: r.whole, Peers: 1, Allowlist: r.boot.Allowlist.ID},
	}
	err := r.controllers.Call(ctx, request, &answer)
	return answer, err
}

// call connects to peers to which it is not connected.
func (r *rogue) call(ctx context.Context, peers []netip.AddrPort) {
	for _, a := range peers {
		r.mu.Lock()
		on := r.calls[a]
		r.calls[a] = true
		r.mu.Unlock()
		if on {
			continue
		}
		r.active.Go(func() {
			if r.floods {
				r.flood(ctx, a)
			} else if conn, err := dialFrom(ctx, r.Address, a); err == nil {
				r.perform(ctx, conn)
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.calls, a)
		})
	}
}

// dialFrom connects from an address of this machine.
func dialFrom(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	d := net.Dialer{Timeout: dialBound, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
	return d.DialContext(ctx, "tcp4", to.String())
}

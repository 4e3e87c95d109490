package bootagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/seeder"
)

// A PeerConfig configures RunPeer.
type PeerConfig struct {
	CommandLine string // of the kernel, from the node's boot script
	Interface   string // with the node's MAC address, which has the node's address already
	Dir         string // for the image file, named by its SHA-256, and the enrollment

	// Machine is a directory with the files proc and sys of a made-up machine. If it is set, the peer reads its parts
	// there, checks its health, and becomes ready or quarantined.
	Machine string

	LowPriority bool // limit the memory of the whole process, and give it idle priority once it has the image

	OnEnrolled func()                // called when the node has its manifest, before the download; may be nil
	OnProgress func(seeder.Progress) // called every 250 ms during the download and afterwards; may be nil
	OnComplete func(seeder.Progress) // called once the image is verified; may be nil
}

// RunPeer runs the agent of a node without booting one, for tests: it enrolls, downloads and verifies the image, and then seeds and
// reports until ctx ends, when it returns nil. It changes nothing but Dir and, with LowPriority, its own process. It requires root and
// a clock that is right.
func RunPeer(ctx context.Context, log *slog.Logger, c PeerConfig) error {
	return newAgent(log, c.Dir, stage1.NewRoot).runPeer(ctx, c)
}

// EnrollPeer enrolls as RunPeer does, and returns the node's manifest, and a client with the node's certificate, which the caller closes.
func EnrollPeer(ctx context.Context, log *slog.Logger, c PeerConfig) (fleet.Manifest, *client.Client, error) {
	a := newAgent(log, c.Dir, stage1.NewRoot)
	if err := a.actAs(c); err != nil {
		return fleet.Manifest{}, nil, err
	}
	if err := a.runner.Run(ctx, a.leaseStep(), a.enrollStep()); err != nil {
		a.session.client.Close()
		return fleet.Manifest{}, nil, err
	}
	return a.manifest, a.session.client, nil
}

// actAs takes the identity of a peer.
func (a *agent) actAs(c PeerConfig) (err error) {
	if a.cmdline, err = cmdline.Parse(c.CommandLine); err != nil {
		return fmt.Errorf("run a peer: %w", err)
	}
	a.cmdline.HTTP = netip.AddrPort{}
	a.iface.Name, a.image.ownsProcess = c.Interface, c.LowPriority
	a.session.trust(a.cmdline.Controllers, a.cmdline.Pin)
	if c.Machine != "" {
		a.machine.root, a.checker.healthyFile = c.Machine, filepath.Join(c.Dir, "healthy")
	}
	return nil
}

func (a *agent) leaseStep() step.Step {
	return step.Step{Name: "request an address", Timeout: time.Minute, Do: a.network}
}

func (a *agent) runPeer(ctx context.Context, c PeerConfig) error {
	if err := a.actAs(c); err != nil {
		return err
	}
	ctx = a.start(ctx)
	defer a.close()
	if c.OnProgress != nil {
		a.goroutines.Go(func() { a.watchProgress(ctx, c.OnProgress) })
	}
	a.timeline.reach(fleet.PhaseAgent, "")
	runner := a.runner
	runner.OnDone = func(phase fleet.Phase, detail string) {
		a.timeline.stepDone(phase, detail)
		if phase == fleet.PhaseManifest && c.OnEnrolled != nil {
			c.OnEnrolled()
		}
	}
	if err := runner.Run(ctx, append([]step.Step{a.leaseStep()}, a.fetchSteps()...)...); err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Cause(ctx)) {
			return nil
		}
		return err
	}
	if c.Machine == "" {
		a.parts.set(nil) // the machine is not a peer's own
	} else {
		a.timeline.reach(fleet.PhaseBooted, "")
		a.goroutines.Go(func() {
			if runner.Run(ctx, a.readySteps()[1:]...) == nil { // it has no init to wait for
				a.startFeatures(ctx, afterReady)
			}
		})
	}
	if c.OnComplete != nil {
		p, _ := a.image.progress()
		c.OnComplete(p)
	}
	a.runResident(ctx, c.LowPriority)
	return nil
}

// watchProgress calls f with the download's progress until ctx ends.
func (a *agent) watchProgress(ctx context.Context, f func(seeder.Progress)) {
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if p, ok := a.image.progress(); ok {
				f(p)
			}
		}
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// troubled is how many nodes have a problem while the status is measured.
const troubled = 1000

// status measures the status of a cluster whose nodes have all booted, and the list of those nodes beside it.
func (b bench) status(ctx context.Context, r *result) (err error) {
	b.controller.Kill()
	if err := b.rememberBoots(); err != nil {
		return err
	}
	if err := b.controller.Serve(ctx); err != nil {
		return err
	}
	var nodes int
	if err := b.controller.WaitStatus(ctx, func(s api.Status) bool {
		nodes = 0
		for _, p := range s.Problems {
			nodes += len(p.Nodes)
		}
		return s.Quorum && !s.CheckingFiles
	}); err != nil || nodes != troubled {
		return errors.Join(err, fmt.Errorf("%d nodes have a problem, want %d", nodes, troubled))
	}
	if r.Status, err = b.timeOf(ctx, "node-degraded", "status"); err != nil {
		return err
	}
	r.BootedList, err = b.timeOf(ctx, "degraded", "node", "list")
	return err
}

// rememberBoots gives the stopped controller a boot of each node. Every tenth lacks a mount, is quarantined for a
// reason of its own, or is silent.
func (b bench) rememberBoots() error {
	now := time.Now()
	at := now
	journal := observe.New(nil, func() time.Time { return at })
	for i, n := range site(many, "").Nodes {
		r := fleet.Report{BootID: n.Name, Health: fleet.HealthReport{Compared: true}}
		for _, phase := range fleet.Phases() {
			r.Phases = append(r.Phases, fleet.PhaseReport{Phase: phase, Age: time.Minute})
		}
		switch at = now; i % (4 * many / troubled) {
		case 0, 10:
			r.Faults = []fleet.Fault{{Kind: fleet.FaultMount, Name: "/home", Reason: "not mounted"}}
		case 20:
			r.Health.Failure = fmt.Sprintf("health check memory fails: %d errors", i)
		case 30:
			at = now.Add(-time.Hour)
		}
		journal.RecordReport(n.Name, n.Interfaces[0].MAC, r)
	}
	at = now
	return b.controller.Remember(journal, 0)
}

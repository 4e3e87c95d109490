package controller

import (
	"context"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// openKubernetes creates what talks to the site's API server.
func (s *services) openKubernetes(fleet.Cluster) error {
	s.kube = kubernetes.New(s.state, s.keys.sealKey)
	s.run("probes of Kubernetes", s.kube.Run)
	s.run("labels in Kubernetes", func(ctx context.Context) error {
		return machines.WhileLeading(ctx, s.store, func(term context.Context) { s.kube.KeepLabels(term, s.Logger) })
	})
	return nil
}

// clocks returns the time of each voter, by its last heartbeat.
func (s *services) clocks() (clocks rollout.Clocks) {
	times := map[string]time.Time{s.me.ID: time.Now()}
	for _, c := range s.peers.alive() {
		times[c.ID] = c.Heartbeat.Time
	}
	for _, member := range s.store.Members() {
		if member.Voter {
			clocks = append(clocks, times[member.ID])
		}
	}
	return clocks
}

// schedulerWaits returns what the leader has learned from schedulers about the nodes that operations wait for.
func (s *services) schedulerWaits() []scheduler.Wait {
	waits := s.rollouts.Scheduled().Waits
	for _, c := range s.peers.alive() {
		waits = slices.Concat(c.Heartbeat.Waits, waits)
	}
	return waits
}

// schedulerJobs returns the jobs that the leader has found on the nodes that operations are draining.
func (s *services) schedulerJobs() scheduler.JobReport {
	report := s.rollouts.Scheduled().Report
	for _, c := range s.peers.alive() {
		if report.Round == 0 {
			report = c.Heartbeat.Jobs
		}
	}
	return report
}

// schedulerStatuses returns what keeps the leader from draining nodes.
func (s *services) schedulerStatuses() scheduler.Statuses {
	statuses := s.rollouts.Scheduled().Statuses
	for _, c := range s.peers.alive() {
		if statuses == nil {
			statuses = c.Heartbeat.Schedulers
		}
	}
	return statuses
}

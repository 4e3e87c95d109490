// Package scheduler lets controllers take nodes out of a workload manager and return them. Unlike the commands of the
// settings drain and undrain, that also works for a node that is dead.
package scheduler

import (
	"context"

	"github.com/samara-hpc/samara/fleet"
)

// A Scheduler is a workload manager such as Slurm or Kubernetes. An error means that nothing is known: it never stands
// for "no jobs".
type Scheduler interface {
	// Nodes returns what the scheduler sees of each node that it knows, by name. No job starts on a node between the
	// moments at which Drained and Busy are read.
	Nodes(ctx context.Context) (map[string]Node, error)
	// Drain keeps new jobs away from nodes, also across their reboots. A node that somebody else has taken out of
	// service keeps their reason, and so is never returned by Samara. Other nodes get this one.
	Drain(ctx context.Context, nodes []string, reason string) error
	// Return lets nodes take jobs again. It leaves alone those that Drain has not given its reason. It may leave
	// a node for a later call without an error, as while the scheduler is switching it off.
	Return(ctx context.Context, nodes []string) error
}

// A Node is what a scheduler sees of one node.
type Node struct {
	Drained bool   // it gets no new jobs, not even after a reboot
	Own     bool   // Samara has drained it, and may return it
	Reason  string // why it is out of service, without what the scheduler has added; if Own, as given to Drain

	Busy   bool // it has a job that runs, is suspended or has not finished ending
	Lost   bool // its daemon does not answer the scheduler
	Mounts bool // it has mounted volumes that other nodes cannot use meanwhile
	Asleep bool // the scheduler has switched it off to save power, or is doing so
	Waking bool // the scheduler has asked for its power-on, for a job that a drain would requeue

	// Daemon changes when the scheduler registers another start of the node's daemon. It has no other meaning.
	Daemon string
	// Unready is set by a scheduler for whose daemon an operation waits, even if Samara has not drained the node. It
	// describes what is missing. A View has it only until the daemon of the node's present boot is registered.
	Unready string
}

// IsUsed reports whether any node has a scheduler.
func IsUsed(state fleet.State, name fleet.Scheduler) bool {
	for n := range state.Nodes() {
		if state.SchedulerOf(n) == name {
			return true
		}
	}
	return false
}

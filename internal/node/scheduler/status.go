package scheduler

import (
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// maxFailure bounds Status.Failure, in bytes.
const maxFailure = 500

// A Status is what keeps the leader from draining nodes in one scheduler. Other controllers get it with each heartbeat,
// so its nodes are host lists. They are those of the scheduler's last answer. The zero value means that all is well.
type Status struct {
	Unknown string `json:"unknown,omitempty"` // the nodes that the scheduler does not know
	Failure string `json:"failure,omitempty"` // why the last two rounds have failed
	Drained string `json:"drained,omitempty"` // with a Failure: the nodes that get no jobs
}

// Statuses lack the schedulers about which the leader knows nothing yet.
type Statuses map[fleet.Scheduler]Status

// UnknownNodes returns the nodes of Unknown as a set.
func (s Status) UnknownNodes() map[string]bool { return nodeSet(s.Unknown) }

// DrainedNodes returns the nodes of Drained as a set.
func (s Status) DrainedNodes() map[string]bool { return nodeSet(s.Drained) }

func nodeSet(list string) map[string]bool {
	set := map[string]bool{}
	names, _ := hostlist.Expand(list) // only the empty list fails
	for _, name := range names {
		set[name] = true
	}
	return set
}

// AdviceForUnknown returns how to make a scheduler know a node.
func AdviceForUnknown(name fleet.Scheduler) string {
	if name == fleet.SchedulerKubernetes {
		return "let each kubelet register under the name of its node, without a domain (--hostname-override)"
	}
	return "give each node exactly one entry in slurm.conf, with its name as NodeHostName or its address as NodeAddr, " +
		"and restart slurmctld"
}

// statuses returns View.Statuses for the view of a round in which the schedulers had these nodes. One failed round
// changes nothing, so that a restart of a scheduler is no problem.
func (r *Reconciler) statuses(view View, nodes map[fleet.Scheduler][]string) Statuses {
	all, last := Statuses{}, r.View()
	maps.Copy(all, last.Statuses)
	for name := range r.Schedulers {
		failure := view.Failures[name]
		if failure != "" && last.Failures[name] == "" {
			continue
		}
		seen, hasAnswered := r.answers[name]
		foldNodes := func(is func(n Node, known bool) bool) string {
			return hostlist.Fold(slices.DeleteFunc(slices.Clone(nodes[name]), func(node string) bool {
				n, known := seen[node]
				return !is(n, known)
			}))
		}
		all[name] = Status{
			Unknown: foldNodes(func(_ Node, known bool) bool { return hasAnswered && !known }),
			Failure: phrase.Shorten(phrase.OneLine(failure), maxFailure, "…"),
			Drained: foldNodes(func(n Node, _ bool) bool { return failure != "" && n.Drained }),
		}
	}
	return all
}

package scheduler

// This file names the jobs that keep nodes from being empty.

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A JobLister is a Scheduler that can name the jobs of a node.
type JobLister interface {
	// Jobs returns the jobs that the last call of Nodes or Evict has found on a node. It does no I/O.
	Jobs(node string) []Job
}

// A Job is a job of Slurm, or a pod. It has no list of nodes, since a user may be allowed to see only one of them.
type Job struct {
	ID    string    `json:"id"`              // as squeue shows it, such as 4711, 4711_3 or 4711+1; NAMESPACE/NAME of a pod
	Owner string    `json:"owner,omitempty"` // its user, or the controller of a pod, such as "ReplicaSet web-5d9c"
	State string    `json:"state,omitempty"` // such as running, suspended or completing; of a pod, "eviction refused"
	Ends  time.Time `json:"ends,omitzero"`   // when it reaches its time limit, by Slurm's clock; zero if it has none
	Pod   bool      `json:"pod,omitempty"`
}

// The values of Job.State that change how a job is shown.
const (
	jobRunning    = "running"
	jobCompleting = "completing" // it has ended, but its processes or its epilog have not
)

const (
	maxNamedJobs = 3   // in a text, and for each node in a heartbeat
	maxJobField  = 100 // in bytes
)

// String returns a text such as "job 4711 of mia (until 2027-01-05 14:05 UTC)".
func (j Job) String() string {
	text := "job " + j.ID
	if j.Pod {
		text = "pod " + j.ID
	}
	if j.Owner != "" {
		text += " of " + j.Owner
	}
	switch {
	case !j.Ends.IsZero():
		return text + " (until " + j.Ends.UTC().Format("2006-01-02 15:04 MST") + ")"
	case j.State == jobRunning:
		return text + " (no time limit)"
	case j.State != "":
		return text + " (" + j.State + ")"
	}
	return text
}

// cleaned returns the job with short and printable texts.
func (j Job) cleaned() Job {
	for _, text := range []*string{&j.ID, &j.Owner, &j.State} {
		*text = phrase.Shorten(phrase.OneLine(*text), maxJobField, "…")
	}
	return j
}

// longestFirst orders jobs by how long they may still take: those without a known end, those with one from the latest
// on, and those that are completing or being evicted.
func longestFirst(a, b Job) int {
	rank := func(j Job) int {
		switch {
		case j.State == jobCompleting, j.Pod && j.State == "":
			return 2
		case j.Ends.IsZero():
			return 0
		}
		return 1
	}
	return cmp.Or(rank(a)-rank(b), b.Ends.Compare(a.Ends), len(a.ID)-len(b.ID), cmp.Compare(a.ID, b.ID))
}

// DescribeJobs names the three jobs that may take longest, each once, and counts the others. It returns "" for none.
func DescribeJobs(jobs []Job) string {
	jobs = slices.SortedFunc(slices.Values(jobs), longestFirst)
	jobs = slices.CompactFunc(jobs, func(a, b Job) bool { return a.ID == b.ID })
	texts := make([]string, len(jobs))
	for i, j := range jobs[:min(len(jobs), maxNamedJobs)] {
		texts[i] = j.cleaned().String()
	}
	return phrase.List(texts, maxNamedJobs)
}

// addJobs fills View.Jobs for those of some nodes that are to be empty.
func (v *View) addJobs(from JobLister, nodes []string, turns map[string]Turn) {
	for _, name := range nodes {
		if t := turns[name]; !v.Nodes[name].Busy || !t.Empties && !t.KeepsEmpty && !t.Watched {
			continue
		}
		for _, j := range slices.SortedFunc(slices.Values(from.Jobs(name)), longestFirst) {
			v.Jobs[name] = append(v.Jobs[name], j.cleaned())
		}
	}
}

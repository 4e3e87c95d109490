package scheduler

// This file brings the jobs of draining nodes from the leader to all controllers.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// maxNamedGroups bounds a JobReport: 200 groups with one job each take about 30 kB.
const maxNamedGroups = 200

// A JobList is the jobs of one node.
type JobList struct {
	Jobs     []Job `json:"jobs,omitempty"`      // at most three, the longest first; none beyond the bound of a JobReport
	JobCount int   `json:"job_count,omitempty"` // of all its jobs
}

// DescribeJobs is like the function of that name. If the list names no job, it returns a text such as "2 jobs".
func (l JobList) DescribeJobs() string {
	switch more := l.JobCount - len(l.Jobs); {
	case more <= 0:
		return DescribeJobs(l.Jobs)
	case len(l.Jobs) == 0:
		return phrase.Count(more, "job")
	default:
		return fmt.Sprintf("%s and %d more", DescribeJobs(l.Jobs), more)
	}
}

// overrun is how long Slurm may take to end a job at its time limit, with the default KillWait.
const overrun = 2 * time.Minute

// TimeLeft returns how long the jobs may still take by their time limits, or why that is not known.
func (l JobList) TimeLeft(now time.Time) (left time.Duration, unknown string) {
	if len(l.Jobs) == 0 {
		return 0, "too many nodes have jobs to follow them all"
	}
	switch j := l.Jobs[0]; {
	case j.Pod:
		return 0, "pods have no time limit"
	case j.State == jobCompleting:
		return 0, ""
	case j.Ends.IsZero() && j.State == jobRunning:
		return 0, "a job has no time limit"
	case j.Ends.IsZero():
		return 0, "a job is " + j.State
	case now.Sub(j.Ends) > overrun: // as OverTimeLimit allows, or a clock is wrong
		return 0, "a job has passed its time limit"
	default:
		return max(j.Ends.Sub(now), 0), ""
	}
}

// NodeJobs has the jobs of the nodes that operations are draining, by node. The list is empty for a node that is
// drained and has no job. If a node is missing, nothing is known of it.
type NodeJobs map[string]JobList

// A JobGroup is nodes that have the same jobs.
type JobGroup struct {
	Nodes string `json:"nodes"` // a host list
	JobList
}

// Groups returns the jobs of some nodes, with those first that may take longest. It leaves out unknown nodes.
func (all NodeJobs) Groups(nodes []string) (groups []JobGroup) {
	alike := map[string][]string{}
	for _, node := range nodes {
		if list, known := all[node]; known {
			key := fmt.Sprint(list.JobCount, list.Jobs)
			alike[key] = append(alike[key], node)
		}
	}
	for _, names := range alike {
		groups = append(groups, JobGroup{hostlist.Fold(names), all[names[0]]})
	}
	slices.SortFunc(groups, func(a, b JobGroup) int {
		if len(a.Jobs) == 0 || len(b.Jobs) == 0 {
			return cmp.Or(len(b.Jobs)-len(a.Jobs), b.JobCount-a.JobCount)
		}
		return cmp.Or(longestFirst(a.Jobs[0], b.Jobs[0]), strings.Compare(a.Nodes, b.Nodes))
	})
	return groups
}

// ByNode undoes NodeJobs.Groups.
func ByNode(groups []JobGroup) NodeJobs {
	all := NodeJobs{}
	for _, g := range groups {
		for node := range nodeSet(g.Nodes) {
			all[node] = g.JobList
		}
	}
	return all
}

// A JobReport is NodeJobs in the form that other controllers get with each heartbeat. Only the groups whose jobs may
// take longest name them. The others only count them.
type JobReport struct {
	Round  int64      `json:"round"` // differs between the reports of two rounds
	Groups []JobGroup `json:"groups,omitempty"`
}

// jobReport returns View.Report.
func (v *View) jobReport(turns map[string]Turn) JobReport {
	all := NodeJobs{}
	for name, t := range turns {
		n, jobs := v.Nodes[name], v.Jobs[name]
		if len(jobs) > 0 || t.Empties && n.Drained && !n.Busy {
			all[name] = JobList{jobs[:min(len(jobs), maxNamedJobs)], len(jobs)}
		}
	}
	if len(all) == 0 {
		return JobReport{}
	}
	nodes := slices.Collect(maps.Keys(all))
	groups := all.Groups(nodes)
	for node, list := range ByNode(groups[min(len(groups), maxNamedGroups):]) {
		all[node] = JobList{JobCount: list.JobCount}
	}
	return JobReport{v.At.UnixNano(), all.Groups(nodes)}
}

package main

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"
)

const (
	// sampleInterval is the time between two looks at the processors. At most one job starts in it because they were
	// idle, so that the load of that job shows before the next one starts.
	sampleInterval = 300 * time.Millisecond
	// idleForJob is the idle time of all processors in one interval that makes room for another job.
	idleForJob = sampleInterval / 3
	// clockTick is the unit of times in /proc. USER_HZ is 100 on every architecture that Samara supports.
	clockTick = 10 * time.Millisecond
)

// runQueue runs the jobs that arrive from ready, and calls done with each result, until ready is closed and all have
// ended. Most suites wait for timers and machines, so it runs more jobs than there are processors while idle, the time
// that the processors have been idle so far, grows.
func (o options) runQueue(ready <-chan []job, run func(job) result, idle func() time.Duration, done func(result)) {
	var (
		waiting         []job
		running, suites int
		idleBefore      = idle()
		processors      = runtime.NumCPU()
		results         = make(chan result)
	)
	startNext := func() bool {
		i := slices.IndexFunc(waiting, func(j job) bool { return suites < o.maxSuites || !matches(o.suites, j.dir) })
		if i < 0 {
			return false
		}
		j := waiting[i]
		waiting = slices.Delete(waiting, i, i+1)
		running++
		if matches(o.suites, j.dir) {
			suites++
		}
		go func() { results <- run(j) }()
		return true
	}
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for ready != nil || running > 0 {
		select {
		case jobs, open := <-ready:
			if !open {
				ready = nil
			}
			waiting = append(waiting, jobs...)
			slices.SortStableFunc(waiting, func(a, b job) int { return o.rank(a) - o.rank(b) })
		case r := <-results:
			running--
			if matches(o.suites, r.dir) {
				suites--
			}
			done(r)
		case <-tick.C:
			now := idle()
			if now-idleBefore >= idleForJob {
				startNext()
			}
			idleBefore = now
		}
		for running <= processors && startNext() {
		}
	}
}

// rank returns the position of a job's test or package in o.first. All other jobs come after those.
func (o options) rank(j job) int {
	for _, name := range []string{j.test, j.dir} {
		if i := slices.Index(o.first, name); i >= 0 {
			return i
		}
	}
	return len(o.first)
}

// idleTime returns how long the machine's processors have been idle or waited for a disk: see proc_stat(5). Without
// that file, the machine counts as busy.
func idleTime() time.Duration {
	text, _ := os.ReadFile("/proc/stat")
	var user, nice, system, idle, iowait time.Duration
	_, _ = fmt.Sscanf(string(text), "cpu %d %d %d %d %d", &user, &nice, &system, &idle, &iowait)
	return (idle + iowait) * clockTick
}

package main

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"
)

// sampleInterval is the time between two looks at the machine's load. At most one job starts in it because of a low
// load, so that the load of that job shows before the next one starts.
const sampleInterval = 200 * time.Millisecond

// runQueue runs the jobs that arrive from ready, and calls done with each result, until ready is closed and all have
// ended. Most suites wait for timers and machines, so it runs more jobs than there are processors while load, the
// number of threads that want a processor, is low.
func (o options) runQueue(ready <-chan []job, run func(job) result, load func() int, done func(result)) {
	var (
		waiting         []job
		running, suites int
		average         float64 // the load of about the last second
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
			average += (float64(load()) - average) / 4
			if average < 1.5*float64(processors) && startNext() {
				average++
			}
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

// runnableThreads returns how many other threads of the machine run or wait for a processor: see proc_loadavg(5).
func runnableThreads() int {
	text, _ := os.ReadFile("/proc/loadavg")
	var ignored string
	runnable := 2 * runtime.NumCPU() // without the file, the machine counts as busy
	_, _ = fmt.Sscanf(string(text), "%s %s %s %d/", &ignored, &ignored, &ignored, &runnable)
	return runnable - 1
}

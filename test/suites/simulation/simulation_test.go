package simulation

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/test/fakes/randomtest"
)

var (
	seeds     = flag.Int("seeds", 50, "run so many seeds")
	first     = flag.Uint64("first", 0, "begin with this seed, and not with RAPID_SEED or a new one")
	harshness = flag.Int("harshness", 1, "inject so many times as many faults, to find rare bugs with fewer seeds")
	oneSeed   = flag.Uint64("seed", 0, "run only this seed, and print its trace")
)

// run is the story of each seed.
func (w *world) run() {
	w.beginFaults()
	for _, c := range w.controllers {
		c.start()
	}
	w.slurm.run()
	w.start(&w.operator, w.operate)
	w.pass(w.scenario.faultsFor)
	w.endFaults()
	if !w.settle() || !w.eventually(w.compare) {
		return
	}
	for _, r := range w.runningOperations() {
		w.note(r, "blocked")
	}
	if m := pick(w, w.machines); m.isUp() && w.chance(0.3) {
		m.die("loses power")
		w.pass(deadWithin)
	}
	w.start(&w.operator, w.repair)
	if w.settle() {
		w.eventually(w.compareEnds)
	}
}

// isSettled reports whether the operator is idle, no machine boots or stops, and no operation can go on by itself.
func (w *world) isSettled() bool {
	running := w.runningOperations()
	if !w.isIdle() || slices.ContainsFunc(w.machines, (*machine).isBusy) || w.awaitsOutage() ||
		len(running) > 0 && w.now-w.lastStep < knownWithin {
		return false
	}
	for r := range w.log.committed.State().Operations() {
		goesOn := func(m *machine) bool {
			switch stage := r.Progress[m.name].Stage; stage {
			case fleet.StageFlash: // after a restore, the machine gets no order again
				return m.up && m.orderIn(w.log.committed.State()).revision > w.restored
			case fleet.StageReturn:
				return !w.lacksStorage(m)
			default:
				return stage.UnderWay()
			}
		}
		if r.State == fleet.RolloutPaused && r.Obstacle == "" && slices.ContainsFunc(w.machines, goesOn) {
			return false
		}
	}
	return w.waitForPerson(running)
}

// isBusy reports whether the machine boots or stops.
func (m *machine) isBusy() bool {
	b := m.present()
	return m.up && (!m.isUp() || b.draining || b.rebooting || b.stopping)
}

// settle lets time pass until the cluster is settled. It reports false if an operation hangs: no step has been made for
// the longest job and burn-in, a timeout, and another one for a new leader.
func (w *world) settle() bool {
	for calm := w.now; !w.isSettled(); w.pass(10 * time.Second) {
		var names []string
		patience := 2 * time.Hour
		for i, r := range w.runningOperations() {
			if i == 0 {
				patience = 0
			}
			names, patience = append(names, r.Name), max(patience, 2*r.Timeout+knownWithin)
		}
		if w.scenario.operated { // a repair also waits for the scheduler, and a boot without an operation for the pace
			patience += w.scenario.longestJob + slowestBoot
		}
		if w.awaitsOutage() { // it may wait for an obstacle to pass
			patience += 2 * rollout.MaxLateness
		}
		if quiet := w.now - max(calm, w.lastStep); quiet > patience {
			w.fail(operationHangs, "%s after %s without faults and steps: the machines %s are busy; %s",
				names, quiet, w.machinesWith((*machine).isBusy), w.describeWaits())
			return false
		}
	}
	return true
}

func (w *world) describeWaits() (text string) {
	for _, v := range w.log.leader.cluster().ViewsOf(rollout.IsActive) {
		text += fmt.Sprintf("%s waits for %v, stalled by %q; ", v.Name, v.Waits, v.Stalled)
	}
	return text
}

// eventually lets time pass until compare finds nothing. A dead node with an old agent takes fleet.SilentAfter to be
// noticed, and the message about it may wait for another controller to send it. A repair may begin meanwhile.
func (w *world) eventually(compare func() violations) bool {
	for pause, since := 10*time.Second, w.now; ; pause = min(2*pause, time.Minute) {
		if w.pass(pause); !w.settle() {
			return false
		}
		found := compare()
		if len(found) == 0 {
			w.logf("all controllers agree with the truth")
			return true
		}
		w.logf("not settled yet: %v", found)
		if w.now > max(since, w.lastStep)+fleet.SilentAfter+5*time.Minute {
			for _, v := range found {
				w.fail(v.check, "%s", v.detail)
			}
			return true
		}
	}
}

// An outcome is what is left of a seed.
type outcome struct {
	violations  violations
	injected    map[fault]int
	happened    map[happening]int
	controllers int
	lasted      time.Duration
}

// simulate runs one seed. trace may be nil.
func simulate(seed uint64, trace io.Writer) (o outcome) {
	w := newWorld(seed, trace)
	defer func() {
		if reason := recover(); reason != nil {
			w.fail(panicked, "%v\n%s", reason, debug.Stack())
		}
		w.logf("the end, after %d timers; the next random number is %d", w.count, w.rand.Uint64())
		w.stop()
		o = outcome{w.violations, w.injected, w.happened, len(w.controllers), w.now}
	}()
	w.run()
	return o
}

// simulateAll runs seeds on all processors, each seed on one, and fails for their violations. trace may be nil.
func simulateAll(t *testing.T, first uint64, count int, trace io.Writer) []outcome {
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // a seed leaves much garbage, and holds next to nothing
	all := make([]outcome, count)
	var taken atomic.Int64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := taken.Add(1) - 1; i < int64(count); i = taken.Add(1) - 1 {
				all[i] = simulate(first+uint64(i), trace)
				for _, v := range all[i].violations { // at once, since a run may take hours
					t.Errorf("make simulate SEED=%d: %s: %s", first+uint64(i), v.check, v.detail)
				}
			}
		})
	}
	workers.Wait()
	return all
}

func firstSeed(t *testing.T) uint64 {
	if *first != 0 {
		return *first
	}
	return randomtest.Seed(t)
}

func TestControllersEndWithTheTruth(t *testing.T) {
	from, count, trace := firstSeed(t), *seeds, io.Writer(nil)
	if *oneSeed != 0 {
		from, count, trace = *oneSeed, 1, os.Stdout
	}
	review(t, from, simulateAll(t, from, count, trace))
}

// review logs the counts of some seeds, and returns those.
func review(t *testing.T, from uint64, all []outcome) (map[fault]int, map[happening]int) {
	failed, injected, seedsWith := map[check][]uint64{}, map[fault]int{}, map[fault]int{}
	var lasted time.Duration
	bySize, happened := map[int]int{}, map[happening]int{}
	for i, o := range all {
		seed := from + uint64(i)
		for _, v := range o.violations {
			failed[v.check] = append(failed[v.check], seed)
		}
		for f, n := range o.injected {
			injected[f] += n
			seedsWith[f]++
		}
		for h, n := range o.happened {
			happened[h] += n
		}
		lasted += o.lasted
		bySize[o.controllers]++
	}
	var report strings.Builder
	fmt.Fprintf(&report, "%d seeds from %d, %d with three controllers and %d with five, %.0f hours of virtual time\n",
		len(all), from, bySize[3], bySize[5], lasted.Hours())
	fmt.Fprintf(&report, "%-40s %10s %8s\n", "fault", "injected", "seeds")
	for _, f := range slices.Sorted(maps.Keys(injected)) {
		fmt.Fprintf(&report, "%-40s %10d %8d\n", f, injected[f], seedsWith[f])
	}
	report.WriteString(tabulate(happened))
	for _, c := range slices.Sorted(maps.Keys(failed)) {
		fmt.Fprintf(&report, "FAILED in %d seeds: %s: %v\n", len(failed[c]), c, failed[c][:min(len(failed[c]), 20)])
	}
	t.Log(report.String())
	return injected, happened
}

// tabulate returns a table with a row for each kind of operation.
func tabulate(happened map[happening]int) string {
	columns := []string{
		"started", "done", "paused", "resumed", "aborted", "blocked", "paused by an outage",
		"outage scheduled", "outage paused", "deadline", "nodes done", "nodes skipped", "nodes failed", "power cut",
		"jobs ended",
	}
	kinds := map[string]bool{}
	for h := range happened {
		kinds[h.kind] = true
	}
	var table strings.Builder
	fmt.Fprintf(&table, "%-18s  %s\n", "operation", strings.Join(columns, "  "))
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		fmt.Fprintf(&table, "%-18s", kind)
		for _, what := range columns {
			fmt.Fprintf(&table, "  %*d", len(what), happened[happening{kind, what}])
		}
		table.WriteString("\n")
	}
	return table.String()
}

func TestASeedRepeatsExactly(t *testing.T) {
	from := firstSeed(t)
	for seed := from; seed < from+3; seed++ {
		var one, two bytes.Buffer
		simulate(seed, &one)
		simulate(seed, &two)
		lines := strings.Split(two.String(), "\n")
		for i, line := range strings.Split(one.String(), "\n") {
			if line != lines[i] {
				t.Fatalf("seed %d, line %d of the trace:\nfirst run:  %s\nsecond run: %s", seed, i+1, line, lines[i])
			}
		}
	}
}

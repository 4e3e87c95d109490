package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// failures returns the tests that have failed or skipped, or were running when the program ended.
func (r result) failures() []*testResult {
	return slices.DeleteFunc(slices.Clone(r.tests), func(t *testResult) bool { return t.passed || t.paused })
}

func (r result) failed() bool { return r.err != nil || len(r.failures()) > 0 }

// print writes one line about the job, and the output of what has failed.
func (r result) print(w io.Writer) {
	verdict := "ok  "
	if r.failed() {
		verdict = "FAIL"
	}
	name := strings.TrimSpace(r.dir + " " + r.test)
	fmt.Fprintf(w, "%s %s (%.1f s, processor %.1f s)\n", verdict, name, r.wall.Seconds(), r.cpu.Seconds())
	if !r.failed() {
		return
	}
	for _, t := range r.failures() {
		fmt.Fprint(w, t.output.String())
	}
	fmt.Fprint(w, r.output)
	if r.err != nil {
		fmt.Fprintln(w, r.err)
	}
}

// A cost is the time of a package or of a test.
type cost struct {
	dir, test string
	cpu, wall time.Duration
}

// costs returns the times of all packages and of all tests, each with the most processor time first.
func costs(results []result) (packages, tests []cost) {
	for _, r := range results {
		i := slices.IndexFunc(packages, func(c cost) bool { return c.dir == r.dir })
		if i < 0 {
			i, packages = len(packages), append(packages, cost{dir: r.dir})
		}
		packages[i].cpu += r.cpu
		packages[i].wall += r.wall
		for _, t := range r.tests {
			tests = append(tests, cost{dir: r.dir, test: t.name, cpu: t.cpu, wall: t.wall})
		}
	}
	for _, list := range [][]cost{packages, tests} {
		slices.SortStableFunc(list, func(a, b cost) int { return cmp.Compare(b.cpu, a.cpu) })
	}
	return packages, tests
}

// summarize records and prints the times, and prints the command that repeats each failure. It returns an error if
// a job has failed, or if no test ran.
func (o options) summarize(results []result, w io.Writer) error {
	packages, tests := costs(results)
	if len(tests) == 0 && !slices.ContainsFunc(results, result.failed) {
		return errors.New("no test ran; check the names of the package and the test, and the stage that has them")
	}
	var total time.Duration
	for _, c := range packages {
		total += c.cpu
	}
	fmt.Fprintf(w, "\n%d tests in %d packages used %.0f s of processor time. The largest:\n",
		len(tests), len(packages), total.Seconds())
	for _, list := range [][]cost{packages, tests} {
		for _, c := range list[:min(len(list), 10)] {
			fmt.Fprintf(w, "%8.1f s  %s\n", c.cpu.Seconds(), strings.TrimSpace(c.dir+" "+c.test))
		}
		fmt.Fprintln(w)
	}
	err := o.record(slices.Concat(packages, tests))

	var commands []string
	for _, r := range results {
		for _, t := range r.failures() {
			commands = append(commands, fmt.Sprintf("%s %s %s", o.repeat, r.dir, t.name))
		}
		if r.failed() && len(r.failures()) == 0 {
			commands = append(commands, strings.TrimSpace(fmt.Sprintf("%s %s %s", o.repeat, r.dir, r.test)))
		}
	}
	if len(commands) > 0 {
		err = errors.Join(err, fmt.Errorf("tests failed; to repeat each:\n    %s", strings.Join(commands, "\n    ")))
	}
	return err
}

// record writes the times to o.times, as values that are separated by tabs.
func (o options) record(all []cost) error {
	if o.times == "" {
		return nil
	}
	var table strings.Builder
	table.WriteString("processor_s\twall_s\tpackage\ttest\n")
	for _, c := range all {
		fmt.Fprintf(&table, "%.2f\t%.2f\t%s\t%s\n", c.cpu.Seconds(), c.wall.Seconds(), c.dir, c.test)
	}
	if err := os.MkdirAll(filepath.Dir(o.times), 0o755); err != nil {
		return err
	}
	return os.WriteFile(o.times, []byte(table.String()), 0o644)
}

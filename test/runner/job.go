package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A job is one run of a test program.
type job struct {
	dir     string // the package, such as ./fleet
	test    string // the only test that runs; empty for a whole package
	program string
	args    []string
	env     []string // in addition to the runner's own
}

// A result is how a job has ended.
type result struct {
	job
	err       error
	wall, cpu time.Duration
	tests     []*testResult // in the order in which they began
	output    string        // what belongs to no test
}

// A testResult is how a top-level test has ended. Its output includes that of its subtests.
type testResult struct {
	name      string
	passed    bool // false also if the program ended first
	paused    bool // it waits for its turn as a parallel test
	wall, cpu time.Duration
	output    strings.Builder
}

// command returns the job's program with further arguments, started through the command in prefix.
func (j job) command(prefix []string, args ...string) *exec.Cmd {
	words := slices.Concat(prefix, []string{j.program}, j.args, args)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = j.dir
	cmd.Env = append(cmd.Environ(), j.env...)
	return cmd
}

// run runs the job. converter is the path of Go's test2json.
func (j job) run(prefix []string, converter string) result {
	// Waits end by themselves when nothing moves, so the timeout is only for what hangs without waiting.
	cmd := j.command(prefix, "-test.v=test2json", "-test.paniconexit0", "-test.timeout=6h")
	text, written := io.Pipe()
	cmd.Stdout, cmd.Stderr = written, written
	cmd.WaitDelay = time.Minute // a process that a test has left behind holds the pipe open
	convert := exec.Command(converter, "-t")
	convert.Stdin = text
	events, err := convert.StdoutPipe()
	if err == nil {
		err = convert.Start()
	}
	if err != nil {
		return result{job: j, err: err}
	}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return result{job: j, err: errors.Join(err, written.Close(), convert.Wait())}
	}
	ended := make(chan error, 1)
	go func() { ended <- errors.Join(cmd.Wait(), written.Close()) }()
	r := result{job: j}
	errRead := r.read(events, func() time.Duration { return processorTime(cmd.Process.Pid) })
	r.err = errors.Join(<-ended, errRead, convert.Wait())
	r.wall, r.cpu = time.Since(began), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
	if len(r.tests) == 1 {
		r.tests[0].cpu = r.cpu
	}
	return r
}

// read records the events of test2json. used returns the job's processor time so far. Tests that run at the same time
// get equal shares of it.
func (r *result) read(events io.Reader, used func() time.Duration) error {
	var (
		output  strings.Builder
		byName  = map[string]*testResult{}
		running []*testResult
		shared  time.Duration
	)
	defer func() { r.output = output.String() }()
	for decoder := json.NewDecoder(bufio.NewReader(events)); ; {
		var e struct {
			Action, Test, Output string
			Elapsed              float64 // seconds
		}
		if err := decoder.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			_, _ = io.Copy(io.Discard, events) // the test must not block on its output
			return fmt.Errorf("read the output of test2json: %w", err)
		}
		name, _, isSubtest := strings.Cut(e.Test, "/")
		if name == "" {
			output.WriteString(e.Output)
			continue
		}
		t := byName[name]
		if t == nil {
			t = &testResult{name: name}
			byName[name], r.tests = t, append(r.tests, t)
		}
		if !strings.HasPrefix(e.Output, "=== ") {
			t.output.WriteString(e.Output)
		}
		if isSubtest || !slices.Contains([]string{"run", "pause", "cont", "pass", "fail", "skip"}, e.Action) {
			continue
		}
		now := max(shared, used())
		for _, other := range running {
			other.cpu += (now - shared) / time.Duration(len(running))
		}
		shared, running = now, slices.DeleteFunc(running, func(other *testResult) bool { return other == t })
		if e.Action == "run" || e.Action == "cont" {
			running = append(running, t)
		}
		t.passed, t.paused = e.Action == "pass", e.Action == "pause"
		t.wall = time.Duration(e.Elapsed * float64(time.Second))
	}
}

// processorTime returns what a process and all its descendants have used, in user and kernel mode. It is 0 for a
// process that has ended.
func processorTime(pid int) (sum time.Duration) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	// The program's name in parentheses may contain spaces. proc_pid_stat(5) counts the field after it as the third.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) < 15 {
		return 0
	}
	for _, field := range fields[14-3 : 18-3] { // utime, stime, and those of the children that it has waited for
		ticks, _ := strconv.Atoi(field)
		sum += time.Duration(ticks) * clockTick
	}
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, thread := range threads {
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", pid, thread.Name()))
		for _, child := range strings.Fields(string(children)) {
			number, _ := strconv.Atoi(child)
			sum += processorTime(number)
		}
	}
	return sum
}

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// lazyGC is for the compiler, the linker and unit tests. They are short-lived, so they may use more memory and collect
// garbage less often.
const lazyGC = "GOGC=400"

// A cache keeps the newest test program of each package, so that go links it again only after a change. Several
// checkouts may use it at once: a run starts hard links in a directory of its own, which later builds do not change.
type cache struct {
	dir, own string
}

func openCache(dir string) (*cache, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	runs, _ := filepath.Glob(filepath.Join(dir, "run.*")) // fails only for a malformed pattern
	for _, run := range runs {
		pid, err := strconv.Atoi(strings.TrimPrefix(filepath.Ext(run), "."))
		if err == nil && (pid == os.Getpid() || errors.Is(unix.Kill(pid, 0), unix.ESRCH)) {
			_ = os.RemoveAll(run) // an interrupted run left it
		}
	}
	own := filepath.Join(dir, fmt.Sprintf("run.%d", os.Getpid()))
	return &cache{dir: dir, own: own}, os.Mkdir(own, 0o755)
}

func (c *cache) close() { _ = os.RemoveAll(c.own) }

// A batch is the packages that one go command builds. It names programs after the last element of their directories,
// so those must differ.
type batch struct {
	name string // a subdirectory of the cache
	dirs []string
}

// batches divides the packages by their top directory, so that a run of a few finds the programs of a run of all. Each
// go command takes a second to start, so the batches are few. A name that is taken goes into a further batch.
// The batches with packages in o.first come first, and then the other suites, because they take the longest.
func (o options) batches(dirs []string) []batch {
	var suites, others []batch
	taken := map[string]bool{}
	for _, dir := range dirs {
		list := &others
		name, _, _ := strings.Cut(filepath.Clean(dir), "/")
		if matches(o.suites, dir) {
			list, name = &suites, name+"-suites"
		}
		for taken[filepath.Join(name, filepath.Base(dir))] {
			name += "+"
		}
		taken[filepath.Join(name, filepath.Base(dir))] = true
		i := slices.IndexFunc(*list, func(b batch) bool { return b.name == name })
		if i < 0 {
			i, *list = len(*list), append(*list, batch{name: name})
		}
		(*list)[i].dirs = append((*list)[i].dirs, dir)
	}
	all := append(suites, others...)
	rank := func(b batch) int {
		first := len(o.first)
		for _, dir := range b.dirs {
			first = min(first, o.rank(job{dir: dir}))
		}
		return first
	}
	slices.SortStableFunc(all, func(a, b batch) int { return rank(a) - rank(b) })
	return all
}

// build returns the test programs of a batch, in its order.
func (c *cache) build(b batch, flags []string) ([]string, error) {
	shared, own := filepath.Join(c.dir, "linked", b.name), filepath.Join(c.own, b.name)
	if err := errors.Join(os.MkdirAll(shared, 0o755), os.MkdirAll(own, 0o755)); err != nil {
		return nil, err
	}
	lock, err := os.Open(shared)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return nil, fmt.Errorf("lock %s: %w", shared, err)
	}
	args := slices.Concat([]string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", shared + "/"}, flags, b.dirs)
	if _, err := goOutput(args...); err != nil {
		return nil, err
	}
	var programs []string
	for _, dir := range b.dirs {
		name := filepath.Base(dir) + ".test"
		if err := os.Link(filepath.Join(shared, name), filepath.Join(own, name)); err != nil {
			return nil, err
		}
		programs = append(programs, filepath.Join(own, name))
	}
	return programs, nil
}

// prepare builds a batch and returns its jobs.
func (o options) prepare(c *cache, b batch) ([]job, error) {
	programs, err := c.build(b, o.buildFlags)
	if err != nil {
		return nil, err
	}
	var jobs []job
	for i, dir := range b.dirs {
		whole := job{dir: dir, program: programs[i]}
		if !matches(o.suites, dir) { // the controllers of suites collect garbage as they do at a site
			whole.env = []string{lazyGC}
		}
		if o.run != nil {
			whole.args = append(whole.args, "-test.run="+o.run.String())
		}
		if o.skip != nil {
			whole.args = append(whole.args, "-test.skip="+o.skip.String())
		}
		if !matches(o.split, dir) {
			jobs = append(jobs, whole)
			continue
		}
		list, err := whole.command(o.exec, "-test.list=^(Test|Fuzz|Example)").Output()
		if err != nil {
			return nil, fmt.Errorf("list the tests of %s: %w", dir, err)
		}
		for _, test := range strings.Fields(string(list)) {
			if (o.run == nil || o.run.MatchString(test)) && !matches(o.skip, test) {
				args := []string{"-test.run=^" + test + "$"}
				jobs = append(jobs, job{dir: dir, program: programs[i], test: test, args: args})
			}
		}
	}
	return jobs, nil
}

// goOutput runs the go command and returns its output. The error has the compiler's messages.
func goOutput(args ...string) (string, error) {
	// Controllers that wait long for a processor lose their leader, so the tests that run already come first.
	cmd := exec.Command("nice", append([]string{"go"}, args...)...)
	cmd.Env = append(cmd.Environ(), lazyGC)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), nil
}

// Command runner builds the tests of some packages and runs them from one queue. test/run calls it.
//
// Unlike go test, it keeps the linked test programs for the next run, starts tests while processors are idle, and
// measures processor time. It never keeps a result: every test runs.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"strings"
)

// options are the flags of the command.
type options struct {
	cache      string   // the directory of linked test programs
	buildFlags []string // for go test -c
	exec       []string // the command that starts a test program, such as sudo
	run, skip  *regexp.Regexp
	split      *regexp.Regexp // packages that get a process for each test
	suites     *regexp.Regexp // packages whose jobs count towards maxSuites
	maxSuites  int
	first      []string // tests and packages that start first, in this order
	repeat     string   // the command that repeats a failure, without the package and the test
	times      string   // the file for the times of all packages and tests
}

func main() {
	o := options{maxSuites: min(4*runtime.NumCPU(), 24)}
	words := func(name, usage string, list *[]string) {
		flag.Func(name, usage, func(value string) error {
			*list = append(*list, value)
			return nil
		})
	}
	pattern := func(name, usage string, re **regexp.Regexp) {
		flag.Func(name, usage, func(value string) (err error) {
			*re, err = regexp.Compile(value)
			return err
		})
	}
	flag.StringVar(&o.cache, "cache", "", "`directory` that keeps the linked test programs")
	words("build", "a `flag` for go test -c; may be repeated", &o.buildFlags)
	words("exec", "a `word` of the command that starts each test program; may be repeated", &o.exec)
	pattern("run", "run only the tests that match this `regexp`", &o.run)
	pattern("skip", "leave out the tests that match this `regexp`", &o.skip)
	pattern("split", "give each test of the packages that match this `regexp` its own process", &o.split)
	pattern("suites", "apply -max-suites to the packages that match this `regexp`", &o.suites)
	flag.IntVar(&o.maxSuites, "max-suites", o.maxSuites, "the most processes of suites that run at once")
	words("first", "a test or a package `name` that starts before the others; may be repeated", &o.first)
	flag.StringVar(&o.repeat, "repeat", "", "`command` that repeats a test, given its package and name")
	flag.StringVar(&o.times, "times", "", "`file` for the times of all packages and tests")
	flag.Parse()
	if err := o.test(flag.Args(), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "runner:", err)
		os.Exit(1)
	}
}

// test builds and runs the tests of the packages, which are directories such as ./fleet.
func (o options) test(dirs []string, w io.Writer) error {
	converter, err := goOutput("tool", "-n", "test2json")
	if err != nil {
		return err
	}
	programs, err := openCache(o.cache)
	if err != nil {
		return err
	}
	defer programs.close()

	// The first tests run while the programs of the others are still being built.
	ready := make(chan []job)
	var buildErr error
	go func() {
		defer close(ready)
		for _, batch := range o.batches(dirs) {
			jobs, err := o.prepare(programs, batch)
			buildErr = errors.Join(buildErr, err)
			ready <- jobs
		}
	}()
	var results []result
	run := func(j job) result { return j.run(o.exec, strings.TrimSpace(converter)) }
	o.runQueue(ready, run, idleTime, func(r result) {
		results = append(results, r)
		r.print(w)
	})
	return errors.Join(buildErr, o.summarize(results, w))
}

// matches reports whether re is set and matches s.
func matches(re *regexp.Regexp, s string) bool { return re != nil && re.MatchString(s) }

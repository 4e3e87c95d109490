package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// sample is a package whose test TestChosen does what the variable DO says.
const sample = `package sample

import (
	"os"
	"testing"
)

func TestPasses(t *testing.T) { t.Log("output of a test that passes") }

func TestWaits(t *testing.T) { t.Parallel() }

func TestChosen(t *testing.T) {
	switch os.Getenv("DO") {
	case "fail":
		t.Run("part", func(t *testing.T) { t.Error("the reason") })
	case "skip":
		t.SkipNow()
	case "exit":
		os.Exit(3)
	case "panic":
		go panic("the reason")
		select {}
	}
}
`

// enterSample makes a module with the package ./sample, and changes into it.
func enterSample(t *testing.T) options {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("sample", 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, "go.mod", "module example\n\ngo 1.27\n")
	write(t, "sample/sample_test.go", sample)
	return options{cache: t.TempDir(), repeat: "again", times: filepath.Join("out", "times.tsv")}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestEveryWayToFailIsReported(t *testing.T) {
	o := enterSample(t)
	for do, want := range map[string]string{
		"fail": "the reason", "skip": "--- SKIP: TestChosen", "exit": "exit status 3", "panic": "panic: the reason",
	} {
		t.Setenv("DO", do)
		var out strings.Builder
		err := o.test([]string{"./sample"}, &out)
		if err == nil || !strings.HasSuffix(err.Error(), "each:\n    again ./sample TestChosen") {
			t.Errorf("%s: got %v, want only the command that repeats TestChosen", do, err)
		}
		if got := out.String(); !strings.Contains(got, want) || strings.Contains(got, "a test that passes") {
			t.Errorf("%s: want %q, and nothing of tests that pass, in:\n%s", do, want, got)
		}
	}

	t.Setenv("DO", "nothing")
	o.split, o.skip = regexp.MustCompile("sample"), regexp.MustCompile("Waits")
	var out strings.Builder
	if err := o.test([]string{"./sample"}, &out); err != nil || strings.Count(out.String(), "ok   ./sample Test") != 2 {
		t.Errorf("got %v, want a process for each of two tests:\n%s", err, &out)
	}
	times, err := os.ReadFile(o.times)
	if rows := strings.Count(string(times), "\t./sample\t"); err != nil || rows != 3 {
		t.Errorf("got %v, want the times of the package and of two tests:\n%s", err, times)
	}

	o.run = regexp.MustCompile("Misspelt")
	if err := o.test([]string{"./sample"}, &out); err == nil || !strings.Contains(err.Error(), "no test ran") {
		t.Errorf("a name that matches nothing: got %v, want an error", err)
	}

	o.run = nil
	write(t, "sample/sample_test.go", sample+"var broken int = true\n")
	if err := o.test([]string{"./sample"}, &out); err == nil || !strings.Contains(err.Error(), "sample_test.go:") {
		t.Errorf("the cache has a program from before a compile error: got %v, want that error", err)
	}
}

func TestParallelTestsShareProcessorTime(t *testing.T) {
	const events = `{"Action": "run", "Test": "A"} {"Action": "pause", "Test": "A"} {"Action": "run", "Test": "B"}
		{"Action": "run", "Test": "B/part"} {"Action": "cont", "Test": "A"} {"Action": "pass", "Test": "B"}
		{"Action": "pass", "Test": "A"}`
	readings := []time.Duration{0, 0, 0, 4, 10, 11}
	var r result
	err := r.read(strings.NewReader(events), func() (now time.Duration) {
		now, readings = readings[0], readings[1:]
		return now
	})
	if err != nil || len(r.tests) != 2 || r.tests[0].cpu != 3+1 || r.tests[1].cpu != 4+3 {
		t.Errorf("got %v and %+v, want 4 for A and 7 for B", err, r.tests)
	}
}

func TestQueueFillsIdleProcessors(t *testing.T) {
	always := runtime.NumCPU() + 1
	for name, c := range map[string]struct{ idleProcessors, maxSuites, want int }{
		"a busy machine":  {idleProcessors: 0, maxSuites: 3 * always, want: always},
		"an idle machine": {idleProcessors: 1, maxSuites: 3 * always, want: 3 * always},
		"suites alone":    {idleProcessors: 1, maxSuites: 1, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := options{suites: regexp.MustCompile("suite"), maxSuites: c.maxSuites, first: []string{"TestLongest"}}
			jobs := append(slices.Repeat([]job{{dir: "suite"}}, 4*always), job{dir: "suite", test: "TestLongest"})
			ready := make(chan []job, 1)
			ready <- jobs
			close(ready)
			var mu sync.Mutex
			var running, most, ended int
			began := time.Now()
			run := func(j job) result {
				mu.Lock()
				running++
				most = max(most, running)
				mu.Unlock()
				if j.test != "" && time.Since(began) > 0 {
					t.Errorf("%s: the longest test starts after %v", name, time.Since(began))
				}
				time.Sleep(time.Minute)
				mu.Lock()
				defer mu.Unlock()
				running--
				return result{job: j}
			}
			idle := func() time.Duration { return time.Duration(c.idleProcessors) * time.Since(began) }
			o.runQueue(ready, run, idle, func(result) { ended++ })
			if most != c.want || ended != len(jobs) {
				t.Errorf("%s: %d at once and %d in all, want %d and %d", name, most, ended, c.want, len(jobs))
			}
		})
	}
}

func TestBatchesAreFewAndHaveEachNameOnce(t *testing.T) {
	o := options{suites: regexp.MustCompile("/suites/"), first: []string{"./cmd/x"}}
	got := o.batches([]string{"./lib/a/x", "./lib/b/x", "./lib/b/y", "./cmd/x", "./test/x", "./test/suites/x"})
	want := []batch{
		{"cmd", []string{"./cmd/x"}},
		{"test-suites", []string{"./test/suites/x"}},
		{"lib", []string{"./lib/a/x", "./lib/b/y"}},
		{"lib+", []string{"./lib/b/x"}},
		{"test", []string{"./test/x"}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestIdleTimeIsRead(t *testing.T) {
	if got := idleTime(); got <= 0 {
		t.Errorf("the processors have been idle for %v since the machine booted, want more", got)
	}
}

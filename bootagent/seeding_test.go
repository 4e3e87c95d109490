package bootagent

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// A fakeNode is a swarmClient that records its calls, and a pauseChecker that answers as a test wants.
type fakeNode struct {
	limits   []int64
	pauses   []bool
	files    int // calls of fileExists
	commands int
	file     func() (bool, error)
	command  func() (bool, error)
}

func (n *fakeNode) SetUploadLimit(limit int64) { n.limits = append(n.limits, limit) }
func (n *fakeNode) SetPaused(paused bool)      { n.pauses = append(n.pauses, paused) }

func (n *fakeNode) fileExists(context.Context, string) (bool, error) {
	n.files++
	return n.file()
}

func (n *fakeNode) commandSucceeds(context.Context, string) (bool, error) {
	n.commands++
	return n.command()
}

// runSeeding runs a seeding in a bubble until stop is called.
func runSeeding(n *fakeNode) (s *seeding, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	s = &testAgent(quietLog(), "").seeding
	var running sync.WaitGroup
	running.Go(func() { s.follow(ctx, n, n) })
	synctest.Wait()
	return s, func() { cancel(); running.Wait() }
}

func TestUploadLimitFollowsThePolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &fakeNode{}
		s, stop := runSeeding(h)
		for _, limit := range []fleet.Rate{1 << 30, 1 << 30, 0} {
			s.set(fleet.Seeding{NodeUpload: limit}, "")
			synctest.Wait()
		}
		time.Sleep(time.Hour)
		stop()
		if want := []int64{0, 1 << 30, 0}; !slices.Equal(h.limits, want) || h.files+h.commands > 0 || len(h.pauses) > 0 {
			t.Errorf("limits %v, want %v; %d looks, %d runs, pauses %v without a file or a command", h.limits, want, h.files, h.commands, h.pauses)
		}
	})
}

func TestNodePausesWhileAJobRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var job, busy atomic.Bool
		h := &fakeNode{file: func() (bool, error) { return job.Load(), nil }, command: func() (bool, error) { return busy.Load(), nil }}
		s, stop := runSeeding(h)
		defer stop()
		s.set(fleet.Seeding{PauseFile: "/run/job", PauseCommand: "pgrep solver"}, "")
		synctest.Wait()
		want := func(when, why string, pauses ...bool) {
			t.Helper()
			if now := s.paused(); now != (pauseState{reason: why}) || !slices.Equal(h.pauses, pauses) {
				t.Errorf("%s: state %+v, calls %v; want %q, %v", when, now, h.pauses, why, pauses)
			}
		}
		want("at first", "")
		job.Store(true)
		time.Sleep(pauseFileInterval + time.Second)
		synctest.Wait()
		want("when the file is there", "file /run/job exists", true)
		busy.Store(true)
		time.Sleep(pauseCommandInterval)
		synctest.Wait()
		want("when the command agrees", "file /run/job exists", true)
		job.Store(false)
		time.Sleep(pauseFileInterval)
		synctest.Wait()
		want("when the file is gone", `command "pgrep solver" succeeded`, true, true)
		s.set(fleet.Seeding{}, "")
		synctest.Wait()
		want("without file and command", "", true, true, false)
		looks := h.files
		time.Sleep(time.Hour)
		synctest.Wait()
		if h.files != looks {
			t.Errorf("the file was looked at %d times after that", h.files-looks)
		}
	})
}

func TestSeedAfterBootLimitsSeeding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &fakeNode{file: func() (bool, error) { return false, nil }}
		s, stop := runSeeding(h)
		defer stop()
		want := func(when, why string, pauses ...bool) {
			t.Helper()
			synctest.Wait()
			got := slices.Clone(h.pauses)
			if now := s.paused(); now != (pauseState{why, why != ""}) || !slices.Equal(got, pauses) {
				t.Errorf("%s: state %+v, calls %v; want %q, %v", when, now, got, why, pauses)
			}
		}
		seeding := fleet.Seeding{PauseFile: "/run/job"}
		for _, ever := range []fleet.SeedAfterBoot{"", fleet.SeedAlways, fleet.SeedUntilRollout, "something of a later release"} {
			s.set(seeding, ever)
			time.Sleep(10 * time.Minute)
			want("with "+string(ever), "")
		}
		s.set(seeding, "1h")
		time.Sleep(20*time.Minute - time.Second)
		want("before an hour is over", "")
		time.Sleep(2 * time.Second)
		want("after an hour", "seed_after_boot is 1h, and the node has been up for longer", true)
		<-s.timeline.Changed
		looks := h.files
		time.Sleep(time.Hour)
		if h.files != looks {
			t.Errorf("the pause file was checked %d times after seeding ended", h.files-looks)
		}
		s.set(seeding, "3h")
		want("when it is to go on", "", true, false)
		s.set(seeding, fleet.SeedNever)
		want("when it never was to", "seed_after_boot is never", true, false, true)
		if failure := reportOf(s.timeline.addTo).Failure; failure != "" {
			t.Errorf("it reports failure %q", failure)
		}
	})
}

func TestFailedPauseCheckIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var right atomic.Bool
		h := &fakeNode{command: func() (bool, error) {
			if right.Load() {
				return false, nil
			}
			return false, errors.New("exit status 127")
		}}
		s, stop := runSeeding(h)
		defer stop()
		s.set(fleet.Seeding{PauseCommand: "pgerp solver"}, "")
		synctest.Wait()
		failure := reportOf(s.timeline.addTo).Failure
		if !strings.Contains(failure, `pause command "pgerp solver": exit status 127`) || len(h.pauses) > 0 {
			t.Errorf("reported %q, calls %v", failure, h.pauses)
		}
		<-s.timeline.Changed
		time.Sleep(10 * pauseCommandInterval)
		synctest.Wait()
		select {
		case <-s.timeline.Changed:
			t.Error("reported again and again")
		default:
		}
		right.Store(true)
		time.Sleep(pauseCommandInterval)
		synctest.Wait()
		if failure := reportOf(s.timeline.addTo).Failure; failure != "" {
			t.Errorf("after it was put right: %q", failure)
		}
	})
}

func TestPauseFileExists(t *testing.T) {
	dir := t.TempDir()
	there := filepath.Join(dir, "job")
	if err := os.WriteFile(there, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("nowhere", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	var c nodeChecks
	for file, want := range map[string]bool{there: true, dir + "/link": true, dir: true, dir + "/no": false, dir + "/no/such": false, there + "/below": false} {
		if got, err := c.fileExists(t.Context(), file); got != want || err != nil {
			t.Errorf("%s: %v, %v; want %v", file, got, err, want)
		}
	}
}

func TestPauseCommandRuns(t *testing.T) {
	var c nodeChecks
	for command, want := range map[string]struct {
		yes  bool
		fail string
	}{
		"true":                                {true, ""},
		"false":                               {false, ""},
		"exit 3":                              {false, ""},
		"echo much; echo more >&2; exit 0":    {true, ""},
		"test $(pwd) = / && [ -n \"$PATH\" ]": {true, ""},
		"no-such-program-anywhere":            {false, "exit status 127"},
		"kill -9 $$":                          {false, "signal: killed"},
		"if":                                  {false, ""}, // dash and bash say 2
	} {
		yes, err := c.commandSucceeds(t.Context(), command)
		if yes != want.yes || (err == nil) != (want.fail == "") || err != nil && !strings.Contains(err.Error(), want.fail) {
			t.Errorf("%q: %v, %v; want %v, %q", command, yes, err, want.yes, want.fail)
		}
	}
}

func TestPauseCommandIsKilledWithItsChildren(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	rest := make(chan error, 1)
	go func() {
		defer cancel()
		f, err := os.Open(pipe) // waits for the command
		if err != nil {
			rest <- err
			return
		}
		defer f.Close()
		_, err = f.Read(make([]byte, 16))
		cancel()
		_, tail := io.Copy(io.Discard, f) // ends when the last process has closed the pipe
		rest <- errors.Join(err, tail)
	}()
	var c nodeChecks
	if yes, err := c.commandSucceeds(ctx, "exec >"+pipe+"; /bin/sleep 1000 & echo begun; wait"); yes || err == nil {
		t.Errorf("got %v, %v from a command that never ends", yes, err)
	}
	if err := receive(t, rest); err != nil {
		t.Error(err)
	}
}

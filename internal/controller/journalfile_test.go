package controller

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// openJournalFile returns the loaded file at path of a cluster in which n1 has every MAC, and its log.
func openJournalFile(path string) (*journalFile, *bytes.Buffer) {
	log := new(bytes.Buffer)
	f := &journalFile{
		path:    path,
		cluster: "c1",
		journal: observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now),
		state:   func() fleet.State { return fleet.State{} },
		logger:  slog.New(slog.NewTextHandler(log, nil)),
	}
	f.load()
	return f, log
}

// saveUntil runs f until the returned function is called.
func saveUntil(t *testing.T, f *journalFile) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = f.run(ctx) })
	return func() { cancel(); running.Wait() }
}

func reportReady(f *journalFile, bootID string) fleet.Boot {
	r := fleet.Report{BootID: bootID, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}}
	return f.journal.RecordReport("n1", fleet.MAC{2}, r)
}

// savedBoot returns the boot of n1 that a controller would load, if that of f were killed.
func savedBoot(f *journalFile) fleet.Boot {
	synctest.Wait()
	next, _ := openJournalFile(f.path)
	return next.journal.Present("n1")
}

func TestNewsAreSavedAtOnceAndReportsAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := openJournalFile(filepath.Join(t.TempDir(), journalName))
		stop := saveUntil(t, f)
		for _, id := range []string{"b1", "b2"} {
			reportReady(f, id)
			time.Sleep(time.Second)
			if got := savedBoot(f).ID; got != id {
				t.Errorf("a second after its report: got the boot %q, want %q", got, id)
			}
		}
		want := reportReady(f, "b2").LastSeen
		stop()
		if got := savedBoot(f).LastSeen; !got.Equal(want) {
			t.Errorf("after the end: last seen at %s, want %s", got, want)
		}
	})
}

func TestASilentNodeStaysSilentAndTheFileSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := openJournalFile(filepath.Join(t.TempDir(), journalName))
		defer saveUntil(t, f)()
		want := reportReady(f, "b1").LastSeen
		time.Sleep(4 * time.Hour)
		if got := savedBoot(f).LastSeen; !got.Equal(want) {
			t.Errorf("last seen at %s, want %s", got, want)
		}
		if data, err := os.ReadFile(f.path); err != nil || len(data) > minJournalGrowth+10_000 {
			t.Errorf("the file has %d bytes, %v; want about %d at most", len(data), err, minJournalGrowth)
		}
	})
}

func TestSavingOutlastsDamageAndErrorsOfTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), journalName)
		must(t, os.WriteFile(path, []byte("something else"), 0o600))
		must(t, os.MkdirAll(path+".new/obstacle", 0o700))
		f, log := openJournalFile(path)
		stop := saveUntil(t, f)
		reportReady(f, "b1")
		time.Sleep(time.Minute)
		must(t, os.RemoveAll(path+".new"))
		time.Sleep(time.Minute)
		if got := savedBoot(f).ID; got != "b1" {
			t.Errorf("got the boot %q, want b1", got)
		}
		stop()
		if strings.Count(log.String(), "cannot read") != 1 || strings.Count(log.String(), "cannot save") != 1 {
			t.Errorf("want each error once in the log:\n%s", log)
		}
	})
}

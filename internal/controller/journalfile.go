package controller

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// journalName is the name of the file with the journal, in a controller's directory.
const journalName = "observations"

const (
	saveNewsInterval = 250 * time.Millisecond
	saveInterval     = 10 * time.Second // of the times of reports, and after an error
	minJournalGrowth = 1 << 20          // bytes that are appended before the file is written anew
	idlePerWork      = 20               // work on the whole journal takes no more than a twentieth of a core
)

// A journalFile keeps a journal on disk, in the background. Nothing waits for it, and no error of it ends a controller.
// Changes are appended, and the file is written anew once it has doubled.
type journalFile struct {
	path    string
	cluster string // its ID
	journal *observe.Journal
	state   func() fleet.State
	logger  *slog.Logger

	loaded fleet.Revision // that the file was about at the start
	room   int            // bytes that may still be appended; with none, the next save writes all
	failed bool           // the last save
}

// load fills the journal with what can be read of the file.
func (f *journalFile) load() {
	file, err := os.Open(f.path)
	if err == nil {
		defer file.Close()
		f.loaded, err = f.journal.Load(file, f.cluster)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.logger.Warn("cannot read all saved observations: nodes that are off may show as unseen until they boot",
			"file", f.path, "err", err)
	}
}

// run saves the journal until ctx ends, and once more then.
func (f *journalFile) run(ctx context.Context) error {
	var saved time.Time // zero while there is nothing to save
	for pause := saveNewsInterval; ; {
		ended := retry.Sleep(ctx, pause) != nil
		pause = saveNewsInterval
		if f.journal.HasNews() || !saved.IsZero() && (ended || time.Since(saved) >= saveInterval) {
			pause = max(pause, min(idlePerWork*f.save(), saveInterval))
			saved = time.Now()
		}
		if ended {
			return nil
		}
		if f.failed {
			pause = saveInterval
		}
	}
}

// save writes the journal or its changes, and returns how long it took to encode them.
func (f *journalFile) save() (took time.Duration) {
	encode, write, room := f.journal.SaveChanges, appendFile, f.room
	if f.room <= 0 {
		encode = f.journal.SaveAll
		write = func(path string, data []byte) error { return atomicfile.WriteFile(path, data, 0o600) }
	}
	var data bytes.Buffer
	began := time.Now()
	err := encode(&data, observe.Source{Cluster: f.cluster, Revision: max(f.loaded, f.state().Revision())})
	took = time.Since(began)
	if err == nil {
		err = write(f.path, data.Bytes())
	}
	switch {
	case err != nil:
		f.room = 0
	case room <= 0:
		f.room = max(data.Len(), minJournalGrowth)
	default:
		f.room -= data.Len()
	}
	if err != nil && !f.failed {
		f.logger.Warn("cannot save observations, retrying: a restart would lose the latest boots",
			"file", f.path, "err", err)
	}
	f.failed = err != nil
	return took
}

// appendFile does not sync: the data outlasts the process, and a crash of the machine loses only its last seconds.
func appendFile(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}

// reconcile makes the journal follow renamed and deleted nodes until ctx ends.
func (f *journalFile) reconcile(ctx context.Context, wait waitFunc) error {
	return eachState(ctx, wait, func(state fleet.State) error {
		if state.Revision() < f.loaded {
			return nil // the replica is catching up, and may lack nodes that exist
		}
		began := time.Now()
		f.journal.Reconcile(func(node string) bool { _, ok := f.state().Node(node); return ok })
		_ = retry.Sleep(ctx, idlePerWork*time.Since(began)) // eachState returns when ctx has ended
		return nil
	})
}

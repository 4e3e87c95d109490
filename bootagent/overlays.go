package bootagent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/containers"
	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
)

// nodeFiles are the files that overlays put into this node's root. The steps of the boot use them until the root is
// switched, and keepFiles afterwards. Other goroutines use apply, addTo and acceptManaged only.
type nodeFiles struct {
	log         *slog.Logger
	timeline    *timeline
	manifest    *fleet.Manifest
	controllers *client.Client
	containers  *containers.Storage
	faults      *faultWatch
	rescanDisks func(ctx context.Context, forced bool) <-chan struct{}

	root   *reconcile.Root
	keys   rootKeys
	orders chan fleet.ReportResponse // has the last response to a report until keepFiles takes it

	status         fleet.OverlayStatus // that publish makes known
	updateErr      error               // why the node does not have the wanted files
	commands       map[string]string   // on_change, by overlay
	systemCommands map[string]string   // those of the system overlays that the node booted with
	changed        []string            // overlays whose commands are due
	failedCommands []string            // overlays whose commands failed last time
	commandErr     error               // why the first of these did

	mu        sync.Mutex
	published fleet.OverlayStatus
}

// addTo reports which files the node has.
func (n *nodeFiles) addTo(r *fleet.Report) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r.Files = n.published
}

// publish puts the status of the files into reports, and triggers one if it has changed.
func (n *nodeFiles) publish() {
	n.status.Failure = ""
	if err := cmp.Or(n.updateErr, n.commandErr); err != nil {
		n.status.Failure = clip(err.Error())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.published != n.status {
		n.published = n.status
		n.timeline.Notify()
	}
}

// filesTimeout bounds a request for files: a controller may render them first.
const filesTimeout = time.Minute

// fetch asks for the files of the overlays.
func (n *nodeFiles) fetch(ctx context.Context) (files fleet.NodeFiles, err error) {
	late := fmt.Errorf("the node waited %s for its files (%w), and asks again", filesTimeout, context.DeadlineExceeded)
	ctx, cancel := context.WithTimeoutCause(ctx, filesTimeout, late)
	defer cancel()
	image := fleet.ImageRef{Name: n.manifest.Image, Version: n.manifest.Version}
	err = n.controllers.Call(ctx, client.Request{
		Method:     http.MethodPost,
		Path:       fleet.AgentFilesPath,
		Body:       fleet.FilesRequest{Image: image, Restores: true, Gzip: true},
		Idempotent: true,
		AskAll:     true,
		MaxAnswer:  fleet.MaxFilesResponse,
	}, &files)
	if err == nil {
		err = reconcile.Decompress(files)
	}
	return files, err
}

// refresh brings the files of runtime overlays up to date on the running node. If it cannot fetch them, or no
// controller knows which ones are wanted, the node keeps those that it has.
func (n *nodeFiles) refresh(ctx context.Context, wanted string) {
	// After a failure the root may have a part of other files, so going back to the present id is work, too.
	if wanted == "" || wanted == n.status.Runtime.ID && n.updateErr == nil {
		return
	}
	n.update(ctx)
}

// update fetches and applies the newest files.
func (n *nodeFiles) update(ctx context.Context) {
	files, err := n.fetch(ctx)
	if err == nil {
		err = n.replace(ctx, files)
	}
	n.updateErr = err
	if err != nil {
		n.log.Warn("cannot refresh the files of overlays, retrying with the next report", "err", err)
	}
}

// replace applies the difference to the present runtime files to the running root, and then runs the commands of
// the overlays whose files have changed. The files of system overlays stay until the next boot.
func (n *nodeFiles) replace(ctx context.Context, files fleet.NodeFiles) error {
	updated, err := n.root.Update(n.keys.addTo(files))
	if n.changed = append(n.changed, updated.Overlays...); err != nil {
		return err
	}
	n.status.Runtime, n.commands = fleet.FilesVersion{ID: files.RuntimeID, Revision: files.Revision}, files.OnChange
	if updated.SameSystem && files.SystemID != n.status.System.ID {
		n.status.System = fleet.FilesVersion{ID: files.SystemID, Revision: files.Revision}
	}
	if files.SystemID == n.status.System.ID {
		n.systemCommands = files.SystemOnChange
	}
	n.log.Info("refreshed the files of overlays", "revision", files.Revision)
	n.failedCommands, n.commandErr = nil, nil
	n.containers.YieldToSiteMounts("/")
	n.runOnChange(ctx)
	n.faults.compareAgain(ctx, settleTime) // A rollout's gate needs the new files and their faults in one report.
	if n.status.Drift != "" {
		n.checkDrift() // a file that had drifted may be new, or gone
	}
	return nil
}

// onChangeTimeout bounds the command of an overlay.
const onChangeTimeout = 2 * time.Minute

// runOnChange runs the commands that are due, each once.
func (n *nodeFiles) runOnChange(ctx context.Context) {
	slices.Sort(n.changed)
	for _, name := range slices.Compact(n.changed) {
		n.failedCommands = slices.DeleteFunc(n.failedCommands, func(failed string) bool { return failed == name })
		command := cmp.Or(n.commands[name], n.systemCommands[name])
		if command == "" {
			continue
		}
		if err := host.RunCommand(ctx, command, onChangeTimeout); err != nil {
			n.commandErr = fmt.Errorf("overlay %s: after its files have changed: %w", name, err)
			n.failedCommands = append(n.failedCommands, name)
			n.log.Warn("the on_change command of an overlay failed", "err", n.commandErr)
		}
	}
	if n.changed = nil; len(n.failedCommands) == 0 {
		n.commandErr = nil
	}
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
)

// exitIncomplete is the exit status of a backup that is written and can be restored, but needs attention.
const exitIncomplete = 4

// An incompleteError says what a backup lacks, or why it has another name.
type incompleteError string

func (e incompleteError) Error() string { return string(e) }

func newBackup(a *app) *cobra.Command {
	var blobs bool
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up cluster state to a file",
		Long: `Back up the cluster to a file: nodes, profiles, networks, overlays, keys, and the
image versions that are current or in use. --blobs includes all image versions,
and --blobs=false none. "-" writes to standard output. The backup is verified
before it replaces a file.

If the controller has no quorum or lacks an image, the backup is still written,
and the exit status is 4. Such a backup replaces no newer or more complete one,
and no backup replaces that of another cluster. It is then written to
FILE.extra-1 or a later number, also with the exit status 4.

The backup contains the keys of the cluster: with them, anyone can impersonate
any of its machines. The file is only readable by its owner. Keep it that way.`,
		Example: `  samara backup /srv/backup/samara.backup
  samara backup /srv/backup/samara-$(date +%F) --blobs=false
  samara backup - --blobs | ssh vault 'cat > samara.backup'`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			images := api.UsedImages
			if blobs {
				images = api.AllImages
			} else if cmd.Flags().Changed("blobs") {
				images = api.NoImages
			}
			if args[0] == "-" {
				a.ignoreFormat(cmd, "it is the backup")
				if a.isTerminal(cmd.OutOrStdout()) {
					return usagef("backup: standard output is a terminal; name a file, or use a pipe")
				}
				b, n, err := a.writeBackup(cmd, cmd.OutOrStdout(), images)
				if err != nil {
					return fmt.Errorf("backup: %w; the output is incomplete, discard it", err)
				}
				return finishBackup(cmd, b, fmt.Sprintf("wrote backup: %s\n", size(n)), "")
			}
			var b controller.Backup
			var n int64
			var name, kept string
			if err := atomicfile.ReplaceAs(args[0], 0o600, func(w io.Writer) (_ string, err error) {
				if b, n, err = a.writeBackup(cmd, w, images); err == nil {
					name, kept = b.Destination(args[0])
				}
				return name, err
			}); err != nil {
				return fmt.Errorf("backup: %w", err)
			}
			written := result{
				data: map[string]any{"file": name, "bytes": n, "blobs": images != api.NoImages, "complete": b.Gaps() == ""},
				text: fmt.Sprintf("wrote backup %s: %s\n", name, size(n)),
			}
			if err := a.print(cmd, written); err != nil {
				return err
			}
			if kept != "" {
				kept = fmt.Sprintf("%s %s, so it is kept, and this backup is in %s", args[0], kept, name)
			}
			return finishBackup(cmd, b, "", kept)
		},
	}
	cmd.Flags().BoolVar(&blobs, "blobs", false, "include all image versions, also unused ones; with --blobs=false, none")
	return cmd
}

// finishBackup prints a note about a backup that is written. It returns an incompleteError if the backup has gaps, or
// if kept says why it has not replaced a file.
func finishBackup(cmd *cobra.Command, b controller.Backup, note, kept string) error {
	_, err := fmt.Fprintln(cmd.ErrOrStderr(), note+
		"Keep it secret: it contains the keys of the cluster, with which anyone can impersonate its machines.")
	if gaps := b.Gaps(); gaps != "" {
		text := "the backup is incomplete: " + gaps + "; see samara status, or back up at another controller"
		return incompleteError(strings.TrimSuffix(text+"; "+kept, "; "))
	}
	if kept != "" {
		return incompleteError(kept + "; move the old file away, or choose another name")
	}
	return err
}

// writeBackup writes a backup and verifies it meanwhile. It also returns the number of bytes written.
func (a *app) writeBackup(cmd *cobra.Command, w io.Writer, images api.BackupImages) (controller.Backup, int64, error) {
	progress := a.newProgressBar(cmd)
	defer progress.close()
	written, copied := io.Pipe()
	counter := &countingWriter{w: io.MultiWriter(w, copied), progress: progress, step: "backup"}
	go func() {
		copied.CloseWithError(a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			return c.Backup(ctx, counter, api.BackupOptions{Images: images, Incomplete: true})
		}))
	}()
	b, unverified := controller.VerifyBackup(written, images)
	_, err := io.Copy(io.Discard, written) // waits for the request, and returns its error
	return b, counter.n, cmp.Or(err, unverified)
}

type countingWriter struct {
	w        io.Writer
	n        int64
	progress *progressBar
	step     string
	total    int64 // 0 if unknown
}

func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += int64(n)
	c.progress.update(api.Progress{Step: c.step, Done: c.n, Total: c.total})
	return n, err
}

func newRestore(a *app) *cobra.Command {
	var host hostFlags
	var o controller.RestoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a cluster from a backup, with this machine as its first controller",
		Long: `Restore a cluster from a backup, with this machine as its first controller. The
controllers in the backup are removed: join them again afterwards, each with an
empty directory. Nodes find the cluster again once a controller answers at an
address that they boot from.

Rollouts and other operations that were unfinished in the backup are paused until
you resume or abort them.

The whole backup is verified before anything is written. --dry-run also checks the
address, the directory and its free space. It restores all but the images into a
temporary directory there, and removes that again.`,
		Example: `  samara restore samara.backup --id head1 --address 10.1.0.1 --dry-run
  samara restore samara.backup --id head1 --address 10.1.0.1 --dir /var/lib/samara`,
		Args:    cobra.ExactArgs(1),
		PreRunE: a.refuseContext,
		RunE: func(cmd *cobra.Command, args []string) error {
			if host.address == "" {
				local, err := a.addresses()
				if err != nil {
					return fmt.Errorf("restore: addresses of this machine: %w", err)
				}
				return host.missingAddress(cmd, local)
			}
			address, err := parseAddress("address", host.address)
			if err != nil {
				return err
			}
			if err := host.complete(a); err != nil {
				return err
			}
			o.File, o.Dir, o.ID, o.Address, o.Ports = args[0], host.dir, host.id, address, host.ports
			progress := a.newProgressBar(cmd)
			step := "restore"
			if o.DryRun {
				step = "verify"
			}
			o.Progress = func(done, total int64) { progress.update(api.Progress{Step: step, Done: done, Total: total}) }
			plan, err := a.restore(cmd.Context(), o)
			progress.close()
			if err != nil {
				return err
			}
			if err := a.print(cmd, result{data: plan, text: formatRestore(plan, o.DryRun, time.Now())}); err != nil || o.DryRun {
				return err
			}
			_, err = fmt.Fprint(cmd.ErrOrStderr(), startHint(host.dir), joinHint)
			return err
		},
	}
	host.add(cmd)
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "try the restore and show its steps, without changing anything")
	return cmd
}

const joinHint = "To add more controllers: samara controller token\n"

func formatRestore(p controller.RestorePlan, dryRun bool, now time.Time) string {
	blobs := "-"
	switch {
	case p.Blobs > 0:
		blobs = fmt.Sprintf("%d, %s", p.Blobs, size(p.BlobBytes))
	case p.Images > 0:
		blobs = "none; import the images again, or copy the blobs directory of a controller"
	}
	removed := slices.DeleteFunc(slices.Clone(p.Controllers), func(id string) bool { return id == p.ID })
	var t table
	t.add("cluster", p.Cluster)
	t.add("backup", fmt.Sprintf("created %s (%s), revision %d", p.Made.Local().Format(time.DateTime), ago(p.Made, now), p.Revision))
	t.add("contents", fmt.Sprintf("%s, %s, %s", count(p.Nodes, "node"), count(p.Images, "image"), count(p.Networks, "network")))
	t.add("blobs", blobs)
	if len(p.MissingBlobs) > 0 && p.Blobs > 0 {
		t.add("incomplete", strings.Join(p.MissingBlobs, ", "))
	}
	t.add("controller", fmt.Sprintf("%s at %s", p.ID, p.Address))
	t.add("removed controllers", orDash(strings.Join(removed, ", ")))
	return t.String() + formatSteps(p.Steps, dryRun)
}

func formatSteps(steps []string, dryRun bool) string {
	text := "\nSteps:\n"
	if dryRun {
		text = "\nSteps (dry run, nothing was changed):\n"
	}
	for i, s := range steps {
		text += fmt.Sprintf("%3d. %s\n", i+1, printable(s))
	}
	return text
}

func newControllerRecover(a *app) *cobra.Command {
	var o controller.RecoverOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover from a permanent loss of quorum",
		Long: `Recover from a permanent loss of quorum: continue with this machine's controller
as the only one. If a majority of the controllers can still be started, start
them instead, and nothing is lost. Known nodes boot from every running
controller meanwhile.

Choose the surviving controller with the highest revision ("samara status" shows
it). Stop samara serve on all of them, and run this command there. Changes that
only the lost controllers had are gone. All other controllers, also lost ones
that return, need to join again with a token and an empty directory.`,
		Example: `  samara controller recover --dry-run
  samara controller recover --dir /var/lib/samara --yes`,
		Args:    cobra.NoArgs,
		PreRunE: a.refuseContext,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if o.Dir, err = filepath.Abs(o.Dir); err != nil {
				return err
			}
			dryRun := o.DryRun
			o.DryRun = true
			plan, err := a.recover(cmd.Context(), o)
			if err != nil {
				return err
			}
			if dryRun {
				return a.print(cmd, result{data: plan, text: formatRecovery(plan, true)})
			}
			if !yes {
				if err := printAside(cmd, formatRecovery(plan, true)); err != nil {
					return err
				}
			}
			what := "recover cluster " + plan.Cluster + " with controller " + plan.ID + " alone"
			if err := a.confirmAt(cmd, target{}, yes, what); err != nil {
				return err
			}
			kept := plan.Revision
			o.DryRun = false
			if plan, err = a.recover(cmd.Context(), o); err != nil {
				return err
			}
			data := plan
			plan.Revision = kept // the recovery itself makes a new one
			if err := a.print(cmd, result{data: data, text: formatRecovery(plan, false)}); err != nil {
				return err
			}
			_, err = fmt.Fprint(cmd.ErrOrStderr(), startHint(o.Dir), joinHint)
			return err
		},
	}
	cmd.Flags().StringVar(&o.Dir, "dir", defaultDir, "state `directory` of the controller, which must not be running")
	yesFlag(cmd, &yes)
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show what would be done, without changing anything")
	return cmd
}

func formatRecovery(p controller.RecoverPlan, dryRun bool) string {
	var t table
	t.add("cluster", p.Cluster)
	t.add("controller", p.ID)
	t.add("revision", fmt.Sprintf("%d; later changes are lost", p.Revision))
	t.add("removed controllers", orDash(strings.Join(p.Lost, ", ")))
	return t.String() + formatSteps(p.Steps, dryRun)
}

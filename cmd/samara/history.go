package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

func newHistory(a *app) *cobra.Command {
	var before string
	var limit int
	cmd := a.readCommand(&cobra.Command{
		Use:     "history [KIND/NAME]",
		Aliases: []string{"log"},
		Short:   "List past changes of the configuration, with their revisions",
		Long: `List the latest changes, newest first: revision, time, author, what was changed,
and the message given with -m. With an object, such as node/n1, profile/gpu,
image/debian, controller/head2, user/mia or cluster, list only its changes. The
cluster keeps the last thousand changes, and from format 18 on, beside them, a
thousand records of operations, holds and silences.

"samara diff" shows changes of nodes, profiles, networks and cluster settings
field by field and those of overlays line by line, and "samara revert" undoes
one.`,
		Example: `  samara history -n 5
  samara history image/debian
  samara history --before 1200 -o json`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, changedObjects),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		rev, err := parseRevision(before)
		if err != nil {
			return result{}, err
		}
		if limit < 1 || limit > fleet.MaxHistory {
			return result{}, usagef("--limit %d: want 1 to %d", limit, fleet.MaxHistory)
		}
		entries, err := c.History(ctx, api.HistoryQuery{Before: rev, Limit: limit, Object: strings.Join(args, "")})
		names := mapSlice(entries, func(e api.HistoryEntry) string { return fmt.Sprint(e.Revision) })
		return result{data: entries, table: historyTable(entries, a.output == "csv"), names: names}, err
	})
	cmd.Flags().IntVarP(&limit, "limit", "n", 20, "maximum `number` of changes")
	cmd.Flags().StringVar(&before, "before", "", "only changes before this `revision`")
	warnOfEmpty(cmd, "before")
	return cmd
}

// historyTable returns a row for each change, with all the names that it has if whole is set.
func historyTable(entries []api.HistoryEntry, whole bool) table {
	t := table{head: []string{"REVISION", "TIME", "AUTHOR", "CHANGE", "MESSAGE"}}
	for _, e := range entries {
		changes, rest := difference.DescribeRenames(e.Renamed, e.Changed)
		if undo := e.Describe(); undo != "" {
			changes = slices.Insert(changes, 0, undo)
		}
		for _, n := range rest {
			changes = append(changes, summarize(n, whole))
		}
		if e.Operation != nil {
			changes = append(changes, events.DescribeOperation(*e.Operation))
		}
		t.add(orDashes(fmt.Sprint(e.Revision), e.At.Local().Format(time.DateTime), e.Who, strings.Join(changes, "; "), e.Why)...)
	}
	return t
}

// maxNames is how many names that cannot be folded a row of the history shows.
const maxNames = 5

// summarize returns "set node n[1-6] (rack)".
func summarize(n difference.ChangedNames, whole bool) string {
	names, more := n.Names, n.More
	if !whole && n.Kind != fleet.ObjectNode && len(names) > maxNames {
		more += len(names) - maxNames
		names = names[:maxNames]
	}
	text := strings.TrimSpace(n.Action + " " + n.Kind + " " + foldNames(n.Kind, names))
	if more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text + n.DescribeFields()
}

func newDiff(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "diff REVISION [REVISION]",
		Short: "Compare two revisions of the configuration",
		Long: `Compare two revisions of the configuration field by field, or one revision with
the current configuration, including what nodes inherit from profiles. "samara
history" lists revisions.

Files of overlays are compared line by line. Their contents are hidden from
viewers, and from everybody if not every user of a node may read the file, or if
it seems to hold a key, a password or a token. Secret files are only named.`,
		Example: `  samara diff 1199 1200
  samara diff 1200`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: a.completeArgs(2, revisions),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		from, err := requireRevision(args[0])
		if err != nil {
			return result{}, err
		}
		to, err := parseRevision(strings.Join(args[1:], ""))
		if err != nil {
			return result{}, err
		}
		if len(args) > 1 && to == 0 {
			a.warnOnce("the second revision is empty, and stands for the current configuration")
		}
		d, err := c.Compare(ctx, from, to)
		text := formatDifferences(d.Changed, d.Effects, false)
		if text == "" {
			text = fmt.Sprintf("no difference between revisions %d and %d\n", d.From, d.To)
		}
		return result{data: d, text: text}, err
	})
}

func newRevert(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "revert REVISION",
		Short: "Undo one change of the configuration, and keep all later ones",
		Long: `Undo one change of nodes, profiles, networks, overlays or cluster settings, field
by field. Later changes stay, and so does what Samara wrote, such as the images
of a rollout. The revert is a new revision, and can be reverted too.

If a later change has touched one of the same fields, the command names it and
changes nothing. A revert that deletes something asks first.`,
		Example: `  samara history -n 5
  samara revert 1200 --dry-run
  samara revert 1200 -m 'wrong rack'`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, editRevisions),
		RunE: func(cmd *cobra.Command, args []string) error {
			rev, err := requireRevision(args[0])
			if err != nil {
				return err
			}
			what := fmt.Sprintf("revert revision %d and delete ", rev)
			return a.changeThatMayDelete(cmd, yes, what, o, sender(api.RevertConfig, api.RevertRequest{Revision: rev}))
		},
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	harmFlags(cmd, harm.Kinds()...)
	return cmd
}

// editRevisions returns the revisions in the history that have changed the configuration.
func editRevisions(ctx context.Context, c *api.Client) ([]string, error) {
	entries, err := c.History(ctx, api.HistoryQuery{Limit: fleet.MaxHistory})
	entries = slices.DeleteFunc(entries, func(e api.HistoryEntry) bool { return len(e.Changed) == 0 })
	return mapSlice(entries, func(e api.HistoryEntry) string { return fmt.Sprint(e.Revision) }), err
}

func newRollback(a *app) *cobra.Command {
	var o api.ChangeOptions
	var secrets, yes bool
	cmd := &cobra.Command{
		Use:   "rollback REVISION",
		Short: "Restore the configuration of an earlier revision",
		Long: `Restore nodes, profiles, networks, overlays and cluster settings of an earlier
revision, including passwords. The rollback is a new revision in the history and
can be undone in the same way. Images are not changed: "samara image promote" goes
back to an older version. The flag --rollback of a rollout is something else: it
returns the nodes of a failing rollout to what they ran. To undo only one change,
use "samara revert".

A warning names each rollout whose waves the rollback undoes. A rollout that is
still running is paused first.

A rollback that deletes something asks first.

Secret files that have changed since are named and stay as they are, because one
may have been replaced after a leak. --secrets restores them too, and deletes those
that were added since. A secret file keeps one previous content: a warning names
each file whose content of that revision is gone. The secrets that nodes have for
themselves come back with a deleted node, and otherwise stay, also with --secrets.`,
		Example: `  samara rollback 1199 --dry-run
  samara rollback 1199 --secrets
  samara rollback 1199 -m 'the new kernel does not boot'`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, revisions),
		RunE: func(cmd *cobra.Command, args []string) error {
			to, err := requireRevision(args[0])
			if err != nil {
				return err
			}
			rollback := sender(api.RollbackConfig, api.RollbackRequest{Revision: to, Secrets: secrets})
			what := fmt.Sprintf("roll back to revision %d and delete ", to)
			return a.changeThatMayDelete(cmd, yes, what, o, rollback)
		},
	}
	yesFlag(cmd, &yes)
	cmd.Flags().BoolVar(&secrets, "secrets", false, "also restore secret files")
	changeFlags(cmd, &o)
	harmFlags(cmd, harm.Kinds()...)
	return cmd
}

func newWatch(a *app) *cobra.Command {
	var after uint64
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Print changes of the configuration as they happen",
		Long: `Print changes of the configuration as they happen, each with its revision.
Changes in quick succession are combined. With --after, start with the changes
since that revision; controllers remember the last few thousand. If a controller
fails, the watch continues with another one and misses nothing. With -o json,
each line is a JSON object.`,
		Example: `  samara watch
  samara watch --after 1200 -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.checkStreamFormat("watch"); err != nil {
				return err
			}
			w := watcher{out: cmd.OutOrStdout(), stderr: cmd.ErrOrStderr(), json: a.output == "json", after: fleet.Revision(after)}
			s, err := a.fetchStatus(cmd.Context())
			if err != nil {
				return err
			}
			if after == 0 {
				w.after = s.Revision
			}
			w.watch = func(ctx context.Context, after fleet.Revision, each func(api.WatchLine) error) error {
				c, err := a.connect()
				if err != nil {
					return err
				}
				defer c.Close()
				return c.Watch(ctx, api.WatchOptions{After: after}, each)
			}
			return w.run(cmd.Context())
		},
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "start with the changes after this `revision` (0 for new changes only)")
	return cmd
}

// A watcher prints changes, and reconnects after errors.
type watcher struct {
	watch       func(ctx context.Context, after fleet.Revision, each func(api.WatchLine) error) error
	out, stderr io.Writer
	json        bool
	after       fleet.Revision // the last one printed
	failed      bool           // since the last change
}

// reconnectDelay is the time between two attempts to continue a watch.
const reconnectDelay = time.Second

// run returns when ctx ends, or when controllers no longer remember the next changes.
func (w *watcher) run(ctx context.Context) error {
	for {
		err := w.watch(ctx, w.after, w.print)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, fleet.ErrCompacted):
			return fmt.Errorf("%w; read the present state (samara node list), then watch without --after", err)
		case !isTemporary(err):
			return err
		}
		if !w.failed {
			w.failed = true
			if _, err := fmt.Fprintf(w.stderr, "samara: watch interrupted after revision %d: %s; reconnecting\n", w.after, printable(err.Error())); err != nil {
				return err
			}
		}
		if retry.Sleep(ctx, reconnectDelay) != nil {
			return ctx.Err()
		}
	}
}

// isTemporary reports whether a retry may succeed.
func isTemporary(err error) bool { return errors.Is(err, fleet.ErrNoAnswer) || isLeaderless(err) }

func (w *watcher) print(l api.WatchLine) error {
	w.failed, w.after = false, l.Revision
	if len(l.Changed) == 0 {
		return nil // a keepalive
	}
	if w.json {
		return writeJSONLine(w.out, l)
	}
	prefix := fmt.Sprintf("%d  ", l.Revision)
	for line := range strings.Lines(formatDifferences(l.Changed, nil, true)) {
		if strings.HasPrefix(line, " ") { // a field of the object above
			line = strings.Repeat(" ", len(prefix)) + line
		} else {
			line = prefix + line
		}
		if _, err := io.WriteString(w.out, line); err != nil {
			return err
		}
	}
	return nil
}

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

func newOverlayEdit(a *app) *cobra.Command {
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "edit OVERLAY PATH",
		Short: "Edit a file of an overlay in a text editor",
		Long: `Edit a file of an overlay in a text editor: $VISUAL, $EDITOR or vi. A file or an
overlay that does not exist is created. The change is rejected if the overlay
could not be rendered for a node that has it. To turn a file into a template,
edit it with .ww added to its path. It keeps its mode and owner.`,
		Example: `  samara overlay edit motd /etc/motd.ww
  samara overlay edit hosts /etc/hosts.ww -m 'names of the storage servers'`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: a.completeArgs(1, overlayNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fleet.CheckFilePath(args[1]); err != nil {
				return err
			}
			before, replaced, err := a.overlayText(cmd, args[0], args[1])
			if err != nil {
				return err
			}
			read := func(r io.Reader) (*overlaydir.Tree, error) { return overlaydir.ReadStream(r, args[1], args[1]) }
			after, err := editInFile(a, cmd, path.Base(args[1]), before, read)
			if err != nil {
				return err
			}
			if bytes.Equal(before, after.Content()) {
				return a.abortEdit(cmd)
			}
			put := putFile(args[1], after, overlaydir.Options{})
			err = a.changeOverlay(cmd, args[0], o, func(present api.OverlayView) (api.OverlayChange, []string, error) {
				if now, _ := overlaydir.Predecessor(present.Overlay, args[1]); now.Digest != replaced {
					return api.OverlayChange{}, nil, fmt.Errorf("overlay %s: %s %w while you were editing it; "+
						"edit it again", args[0], args[1], fleet.ErrConflict)
				}
				return put(present)
			})
			if errors.Is(err, fleet.ErrConflict) {
				return saveText(after.Content(), path.Ext(args[1]), err)
			}
			return err
		},
	}
	changeFlags(cmd, &o)
	return cmd
}

// overlayText returns the text with which an edit of the file at a path begins, and the digest of the file that the
// edit replaces. That is zero if there is none.
func (a *app) overlayText(cmd *cobra.Command, overlay, at string) (text []byte, replaced fleet.Digest, err error) {
	err = a.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		o, err := findOverlay(ctx, c, overlay)
		if errors.Is(err, fleet.ErrNotFound) {
			return nil
		} else if err != nil {
			return err
		}
		f, found := overlaydir.Predecessor(o.Overlay, at)
		_, isDir := overlaydir.Directory(o.Overlay, at)
		replaced = f.Digest
		switch {
		case isDir:
			return usagef("overlay %s: %s is a directory; name a file in it", overlay, at)
		case f.Type == fleet.TypeLink:
			return usagef("overlay %s: %s is a link to %s; name a file", overlay, f.Path, f.Target)
		case !found || f.Path != at && f.IsTemplate() && !isOwn(o, f.Path):
			return nil
		case f.Path != at && f.IsTemplate():
			return usagef("overlay %s: a template makes %s; edit %s", overlay, at, f.Path)
		}
		text, err = c.OverlayFile(ctx, overlay, f.Path)
		return err
	})
	return text, replaced, err
}

func newOverlayChmod(a *app) *cobra.Command {
	return a.overlayAttribute(&cobra.Command{
		Use:   "chmod OVERLAY PATH MODE",
		Short: "Change the permissions of a file of an overlay",
		Long: `Change the permissions of a file of an overlay, or of a directory above one. They
outlast an import. Such a directory has the overlay's mode and owner on nodes,
even if their image has it.`,
		Example: `  samara overlay chmod munge /etc/munge/munge.key.ww 0400`,
	}, func(f *fleet.OverlayFile, value string) (err error) {
		f.Mode, err = config.ParseMode(value)
		return err
	})
}

func newOverlayChown(a *app) *cobra.Command {
	return a.overlayAttribute(&cobra.Command{
		Use:   "chown OVERLAY PATH OWNER[:GROUP]",
		Short: "Change the owner of a file of an overlay",
		Long: `Change the owner of a file of an overlay, or of a directory above one. It outlasts
an import. Names are those of the node's image; numbers are taken as they are.`,
		Example: `  samara overlay chown munge /etc/munge/munge.key.ww munge:munge`,
	}, func(f *fleet.OverlayFile, value string) error {
		owner, group, both := strings.Cut(value, ":")
		if owner != "" || !both { // ":GROUP" leaves the owner, as with chown(1)
			f.Owner = owner
		}
		if both {
			f.Group = group
		}
		return nil
	})
}

// overlayAttribute returns a command that changes something else than the content of a file.
func (a *app) overlayAttribute(cmd *cobra.Command, set func(*fleet.OverlayFile, string) error) *cobra.Command {
	var o api.ChangeOptions
	cmd.Args = cobra.ExactArgs(3)
	cmd.ValidArgsFunction = a.completeArgs(1, overlayNames)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, at := args[0], path.Clean(args[1])
		return a.changeOverlay(cmd, name, o, func(present api.OverlayView) (api.OverlayChange, []string, error) {
			if !present.Site && !present.Shipped {
				return api.OverlayChange{}, nil, errNoOverlay(name)
			}
			f, found := overlaydir.Directory(present.Overlay, at)
			if !found {
				f, found = overlaydir.Predecessor(present.Overlay, at)
			}
			if !found {
				return api.OverlayChange{}, nil, fmt.Errorf("overlay %s: %s: %w; samara overlay show %s lists its files",
					name, at, fleet.ErrNotFound, name)
			}
			err := set(&f, args[2])
			var warnings []string
			if stored, ok := present.File(at); f.Type == fleet.TypeDirectory && (!ok || stored.Implicit) {
				warnings = append(warnings, fmt.Sprintf("overlay %s: %s has the mode %s and the owner %s:%s on nodes, "+
					"whatever their image has", name, at, overlaydir.Mode(f), f.Owner, f.Group))
			}
			return api.OverlayChange{Files: []api.OverlayContent{{OverlayFile: f}}}, warnings, err
		})
	}
	changeFlags(cmd, &o)
	return cmd
}

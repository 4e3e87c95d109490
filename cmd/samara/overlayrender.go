package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/textdiff"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

func newOverlayRender(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "render NODE [PATH]",
		Short: "List the files that a node gets from overlays, or print one of them",
		Long: `List the files that overlays put into the root of a node at its next boot, or print
one of them. Of a held node these are the files of the latest configuration.`,
		Example: `  samara overlay render n1
  samara overlay render n1 /etc/hosts`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		all, err := api.GetNodeFiles.Get(ctx, c, args[0])
		if err != nil || len(args) == 1 {
			t := table{head: []string{"PATH", "MODE", "OWNER", "SIZE", "OVERLAY"}}
			for _, f := range all.Files {
				length := size(int64(len(f.Content)))
				if f.Type != "" {
					length = strings.TrimSpace(string(f.Type) + " " + f.Target)
				}
				t.add(f.Path, f.Mode.String(), orDash(f.Owner), length, f.Overlay)
			}
			return result{data: all, table: t}, err
		}
		i := slices.IndexFunc(all.Files, func(f fleet.NodeFile) bool { return f.Path == args[1] })
		if i < 0 {
			return result{}, fmt.Errorf("%s: %w among the files of %s; samara overlay render %s lists them", args[1], fleet.ErrNotFound, args[0], args[0])
		}
		return result{data: all.Files[i], text: string(all.Files[i].Content), verbatim: true}, nil
	})
}

func newOverlayDiff(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "diff NODE",
		Short: "Show the overlay changes that a running node has not received yet",
		Long: `Show how the files that a running node has from overlays differ from the newest
ones. Those of runtime overlays change within half a minute, those of system
overlays when the node boots. Files that were changed on the node follow, as
samara node diff shows them.`,
		Example:           `  samara overlay diff n1`,
		Args:              oneName(fleet.ObjectNode),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		applied, err := api.GetAppliedFiles.Get(ctx, c, args[0])
		if err != nil {
			return result{}, err
		}
		newest, err := api.GetNodeFiles.Get(ctx, c, args[0])
		if err != nil {
			return result{}, err
		}
		found, err := api.DiffNodes.Call(ctx, c, api.DiffRequest{Nodes: args}, func(api.Progress) {})
		if errors.Is(err, fleet.ErrNoRoute) {
			found.Unchecked, err = []api.RefreshFailure{{Node: args[0], Reason: "the controller is too old for that"}}, nil
		}
		files, text := withDrift(args[0], diffFiles(applied.Files, newest.Files), found)
		return result{data: files, text: text}, err
	})
}

// withDrift returns the files that a node has not received yet, then those that have changed on it, and all as text.
func withDrift(node string, files []fileDiff, found api.NodeDiffs) ([]fileDiff, string) {
	text := strings.Join(mapSlice(files, func(f fileDiff) string { return f.Diff }), "")
	drifted := slices.DeleteFunc(found.Differences, func(d drift.Shared) bool { return d.Kind != drift.Drifted })
	for _, d := range drifted {
		files = append(files, fileDiff{d.Path, d.Overlay, d.Path + ": " + strings.Join(d.What, "; ") + "\n" + d.Diff})
	}
	if len(drifted) > 0 {
		text += differencesText(drifted) +
			fmt.Sprintf("these files have changed on the node; samara node refresh %s repairs them\n", node)
	}
	text += failuresText(found.Unchecked, "its disk was not checked: ")
	return files, cmp.Or(text, node+" has the newest files\n")
}

// A fileDiff is how a file of a node differs from the newest one.
type fileDiff struct {
	Path    string `json:"path"`
	Overlay string `json:"overlay"`
	Diff    string `json:"diff"` // unified, with a line about the mode, owner or type before it if they differ
}

func diffFiles(before, after []fleet.NodeFile) []fileDiff {
	both := overlay.ByPath(before, after)
	out := []fileDiff{}
	for _, path := range slices.Sorted(maps.Keys(both)) {
		old, next := both[path][0], both[path][1]
		about := func(f fleet.NodeFile) string {
			if f.Path == "" {
				return "absent"
			}
			return overlay.Attributes(f)
		}
		text := ""
		if was, is := about(old), about(next); was != is {
			text = fmt.Sprintf("%s: %s, now %s\n", path, was, is)
		}
		text += textdiff.Unified(path+" on the node", path+" newest", old.Content, next.Content)
		if text != "" {
			out = append(out, fileDiff{path, cmp.Or(next.Overlay, old.Overlay), text})
		}
	}
	return out
}

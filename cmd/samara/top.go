package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

func newTop(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "top",
		Short: "Show a live view of boots, rollouts and downloads",
		Long: `Watch what the cluster does: how many nodes are in each phase of their boot,
rollouts, downloads of images with their rates, slow nodes, and problems. The display
is updated every two seconds until it is interrupted. Where the terminal is too
small, lines are cut, problems are kept before the rest, and the last line names
what is not shown. With -o json, each update is a line of JSON.`,
		Example: "  samara top",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.watch(cmd, func(ctx context.Context, c *api.Client) (frame, error) {
				o, err := readActivity(ctx, c)
				return frame{o, overviewSections(o, time.Now()), "nodes " + countStates(o.Status.NodesByLabel())}, err
			})
		},
	}
}

// readActivity returns what the cluster does. Of controllers of earlier releases it leaves out the downloads.
func readActivity(ctx context.Context, c *api.Client) (api.Activity, error) {
	o, err := api.GetActivity.Get(ctx, c)
	if !errors.Is(err, fleet.ErrNoRoute) {
		return o, err
	}
	if o.Status, err = c.Status(ctx); err != nil {
		return o, err
	}
	rollouts, err := api.ListRollouts.Get(ctx, c)
	o.Rollouts = unfinishedRollouts(rollouts)
	return o, err
}

// overviewSections returns the screen of samara top. After its first line, problems matter most.
func overviewSections(o api.Activity, now time.Time) []section {
	s := o.Status
	head := fmt.Sprintf("%s  %s  revision %d  %s\n",
		orDash(s.Cluster), formatQuorum(s.Controllers), s.Revision, now.Format(time.TimeOnly))
	var rollouts, downloads, slow strings.Builder
	for _, v := range slices.Concat(o.Rollouts, o.Operations) {
		fmt.Fprintf(&rollouts, "%s %s\n", v.Noun(), rolloutSummary(v))
	}
	for _, v := range o.Swarms {
		downloads.WriteString(swarmSummary(v) + "\n")
		if len(v.Stragglers) > 0 {
			slow.WriteString(slowNodeTable(v.Stragglers).String())
		}
	}
	return []section{
		{name: "the heading", text: head, least: 1},
		{name: "states", text: stateTable(s).String(), rank: 2, least: 8},
		{name: "rollouts", text: rollouts.String(), rank: 3, least: 2},
		{name: "downloads", text: downloads.String(), rank: 4, least: 3},
		{name: "slow nodes", text: slow.String(), rank: 5},
		{name: "problems (samara status)", text: strings.TrimPrefix(formatProblems(s), "\n"), rank: 1, least: 4},
	}
}

// stateTable has a bar for each state that nodes are in.
func stateTable(s api.Status) (t table) {
	total, counts := 0, s.NodesByLabel()
	for _, n := range counts {
		total += n
	}
	for _, state := range statesInOrder(counts) {
		n := counts[state]
		bar := strings.Repeat("#", max(1, n*maxBar/total))
		if state == nodestate.StateReady && len(s.Degraded) > 0 {
			bar += fmt.Sprintf("  %d degraded", len(s.Degraded))
		}
		for _, service := range nodestate.Services() {
			if n := s.Services[state][service]; n > 0 {
				bar += fmt.Sprintf("  %d %s", n, service)
			}
		}
		t.add(state, fmt.Sprint(n), bar)
	}
	return t
}

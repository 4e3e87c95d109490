package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/release"
)

func newControllerList(a *app) *cobra.Command {
	return a.showCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List controllers and their health",
		Long: `List controllers as the connected one sees them. ROLE is leader, voter, learner
(replicates changes and has no vote yet) or joining. LAG is the number of log
entries that a controller is behind the leader. BLOBS is how many of the
required blobs it holds. Problems follow, with how to fix them.`,
		Example: `  samara controller list
  samara controller list -o json`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		s, err := c.Status(ctx)
		t := controllerTable(s.Controllers, time.Now())
		return result{data: s.Controllers, table: t, text: t.String() + formatProblems(s),
			names: mapSlice(s.Controllers, func(v api.ControllerView) string { return v.ID })}, err
	})
}

func controllerTable(all []api.ControllerView, now time.Time) table {
	t := table{head: []string{"ID", "ADDRESS", "ROLE", "LAG", "STATE", "VERSION", "BLOBS", "DISK FREE"}}
	down := "down"
	if !slices.ContainsFunc(all, func(v api.ControllerView) bool { return v.Alive && v.Role == api.RoleLeader }) {
		down = "no answer" // it may be the controller that was asked that is cut off
	}
	for _, v := range all {
		lag, state, blobs, disk := fmt.Sprint(v.Lag), "up", fmt.Sprintf("%d/%d", v.Blobs, v.Blobs+v.BlobsMissing), size(v.Disk.Free)
		if v.Role == api.RoleLeader || v.Role == api.RoleJoining || !v.Alive && v.Lag == 0 {
			lag = "-"
		}
		switch {
		case v.Alive && v.Suspended:
			state = "suspended"
		case v.Alive:
		case v.Seen.IsZero():
			state = down
		default:
			state = down + " " + span(now.Sub(v.Seen))
		}
		if !v.Alive && v.Blobs+v.BlobsMissing == 0 {
			blobs = "-"
		}
		if v.Disk.Size == 0 {
			disk = "-"
		}
		t.add(v.ID, shortAddress(v.Address), v.Role, lag, state, orDash(release.Name(v.Version)), blobs, disk)
	}
	return t
}

// shortAddress leaves out the default port.
func shortAddress(a netip.AddrPort) string {
	switch {
	case !a.IsValid():
		return "-"
	case a.Port() == fleet.DefaultPorts.Control:
		return a.Addr().String()
	}
	return a.String()
}

func newControllerToken(a *app) *cobra.Command {
	var validity time.Duration
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create a token for a new controller",
		Long: `Create a token with which one machine can join the cluster as a controller. It
can be used once. Only the token is written to standard output, the instructions
to standard error.`,
		Example: `  samara controller token
  samara controller token --for 10m | ssh head2 samara controller join 10.1.0.1 --token -`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if validity < time.Second || validity > api.MaxTokenLife {
				return usagef("--for %s: want a duration such as 1h, at most %s", validity, api.MaxTokenLife)
			}
			var t api.JoinToken
			address := "ADDRESS"
			if err := a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				var err error
				if t, err = c.AddToken(ctx, validity, o); err != nil {
					return result{}, err
				}
				if all, err := api.ListControllers.Get(ctx, c); err == nil { // without them, the token is just as good
					if at := slices.IndexFunc(all, func(v api.ControllerView) bool { return v.Self }); at >= 0 {
						address = shortAddress(all[at].Address)
					}
				}
				return result{data: t, text: t.Token + "\n"}, nil
			}); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.ErrOrStderr(), "Valid until %s, single use. On the new controller, run:\n  samara controller join %s --token -\n", t.Expires.Local().Format(time.DateTime), address)
			return err
		},
	}
	cmd.Flags().DurationVar(&validity, "for", api.DefaultTokenLife, "`duration` until the token expires")
	messageFlag(cmd, &o.Message)
	return cmd
}

func newControllerRemove(a *app) *cobra.Command {
	var o api.ChangeOptions
	var force, yes bool
	cmd := &cobra.Command{
		Use:     "remove ID",
		Aliases: []string{"rm"},
		Short:   "Remove a controller from the cluster",
		Long: `Remove a controller from the cluster, whether it is running or lost. Without
--force, this is refused if the remaining controllers would have no quorum or
lack blobs. The state directory of the removed controller is not deleted. To add
the machine again, join it with a new token and an empty directory.`,
		Example: `  samara controller remove head3 -m 'mainboard broken'
  samara controller remove head3 --dry-run`,
		Args:              oneName("controller"),
		ValidArgsFunction: a.completeArgs(1, controllerIDs),
		RunE: func(cmd *cobra.Command, args []string) error {
			var remaining string
			if err := a.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				all, err := api.ListControllers.Get(ctx, c)
				if err == nil {
					remaining, err = remainingControllers(all, args[0])
				}
				return err
			}); err != nil {
				return err
			}
			if yes || o.DryRun {
				if _, err := fmt.Fprintln(cmd.ErrOrStderr(), printable(remaining)); err != nil {
					return err
				}
			} else if err := a.confirm(cmd, false, "remove controller "+args[0]+" ("+remaining+")"); err != nil {
				return err
			}
			return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				return c.RemoveController(ctx, args[0], force, o)
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove it even if the remaining controllers have no quorum or lack blobs")
	yesFlag(cmd, &yes)
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}

// remainingControllers describes the cluster without the controller id.
func remainingControllers(all []api.ControllerView, id string) (string, error) {
	isRemoved := func(v api.ControllerView) bool { return v.ID == id }
	if !slices.ContainsFunc(all, isRemoved) {
		return "", fmt.Errorf("controller %s: %w; samara controller list", id, fleet.ErrNotFound)
	}
	rest := slices.DeleteFunc(slices.Clone(all), isRemoved)
	up, suspended := 0, 0
	for _, v := range rest {
		switch {
		case v.Alive && v.Suspended:
			suspended++
		case v.Alive:
			up++
		}
	}
	text := fmt.Sprintf("%s remaining, %d up", count(len(rest), "controller"), up)
	if suspended > 0 {
		text += fmt.Sprintf(", %d suspended", suspended)
	}
	switch {
	case len(rest) == 1:
		text += "; not highly available: without it no node boots; add two more"
	case api.QuorumOf(rest).Tolerates() < 0:
		text += "; no quorum: the configuration is read-only until a majority of the voters is up"
	case len(rest) == 2:
		text += "; not highly available: if one fails, the configuration is read-only; add a third"
	}
	return text, nil
}

func newControllerTransfer(a *app) *cobra.Command {
	return a.showCommand(&cobra.Command{
		Use:   "transfer [ID]",
		Short: "Transfer leadership to another controller",
		Long: `Transfer leadership to the controller with this ID, or to any that is up to
date. Writes are delayed by less than a second. Booting nodes are not affected.`,
		Example: `  samara controller transfer
  samara controller transfer head2`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, controllerIDs),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		to := ""
		if len(args) > 0 {
			to = args[0]
			if err := fleet.CheckName("controller", to); err != nil {
				return result{}, err
			}
		}
		before, err := c.Status(ctx)
		if err != nil {
			return result{}, err
		}
		started := time.Now()
		if err := c.TransferLeadership(ctx, to); err != nil {
			return result{}, err
		}
		leader, err := waitForLeader(ctx, c, func(id string) bool {
			return id != "" && (id == to || to == "" && id != before.Leader)
		})
		duration := time.Since(started)
		return result{
			data: map[string]any{"previous": before.Leader, "leader": leader, "duration_ns": duration},
			text: fmt.Sprintf("leader is %s, was %s; transferred in %s\n", leader, orDash(before.Leader), duration.Round(time.Millisecond)),
		}, err
	})
}

// leaderPollInterval is how often waitForLeader asks.
const leaderPollInterval = 100 * time.Millisecond

// waitForLeader returns the leader's ID once accept does.
func waitForLeader(ctx context.Context, c *api.Client, accept func(string) bool) (string, error) {
	tick := time.NewTicker(leaderPollInterval)
	defer tick.Stop()
	for {
		s, err := c.Status(ctx)
		if err != nil {
			return "", fmt.Errorf("wait for the new leader: %w", err)
		}
		if accept(s.Leader) {
			return s.Leader, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return "", fmt.Errorf("wait for the new leader: %w; samara controller list", ctx.Err())
		}
	}
}

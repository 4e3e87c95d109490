package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

func newImageSwarm(a *app) *cobra.Command {
	var read readFlags
	var watch bool
	cmd := &cobra.Command{
		Use:   "swarm IMAGE[:VERSION]",
		Short: "Show the distribution of an image to nodes",
		Long: `Show the distribution of an image to nodes: how much of it the nodes in each
rack have; how much each controller sent to nodes, in images (1.00 is each byte
once, however many nodes there are), and to other controllers (REPLICATED);
which nodes are slow and why; and which peers were banned because they sent
corrupt data. If every node has the image and nothing is wrong, this is a single
line.

With --watch, the display is updated every two seconds until it is interrupted.
If standard output is not a terminal, changes are printed as a line every ten
seconds.`,
		Example: `  samara image swarm debian
  samara image swarm debian:3 --watch
  samara image swarm debian -o json`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			ref, err := parseImage(args[0])
			if err != nil {
				return err
			}
			if watch {
				return a.watch(cmd, func(ctx context.Context, c *api.Client) (frame, error) {
					v, err := api.GetSwarm.Get(ctx, c, ref.String())
					return swarmFrame(v), err
				})
			}
			return a.read(cmd, &read, func(ctx context.Context, c *api.Client) (result, error) {
				v, err := api.GetSwarm.Get(ctx, c, ref.String())
				return result{data: v, text: formatSwarm(v)}, err
			})
		},
	}
	read.add(cmd)
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "update every two seconds until interrupted")
	return cmd
}

func swarmFrame(v tracker.SwarmView) frame { return frame{v, swarmSections(v), swarmSummary(v)} }

func formatSwarm(v tracker.SwarmView) string { return joinSections(swarmSections(v)) }

// swarmSections returns a swarm on one screen, or on one line if nothing is wrong.
func swarmSections(v tracker.SwarmView) []section {
	notSeeding := func(c replication.SwarmController) bool { return !c.Alive || !c.Seeds }
	if v.Nodes.Complete == v.Nodes.Total && len(v.Stragglers)+len(v.BannedPeers) == 0 && !slices.ContainsFunc(v.Controllers, notSeeding) {
		return []section{{text: swarmSummary(v) + "\n"}}
	}
	of := func(name string, t table, rank int) section {
		if len(t.rows) == 0 {
			return section{}
		}
		return section{name: name, text: t.String(), rank: rank, least: 4}
	}
	return []section{
		of("totals", swarmTable(v), 0),
		of("racks", rackTable(v.Racks), 4),
		of("controllers", originTable(v.Controllers), 3),
		of("slow nodes", slowNodeTable(v.Stragglers), 1),
		of("banned peers", bannedPeerTable(v.BannedPeers), 2),
	}
}

// swarmSummary returns "debian:3: nodes 309/312 complete, 3 fetching at 1.4 GB/s; controllers sent 1.03 images".
func swarmSummary(v tracker.SwarmView) string {
	rate := ""
	if v.Nodes.Fetching > 0 {
		rate = " at " + size(v.Rate) + "/s"
	}
	return fmt.Sprintf("%s: nodes %s; controllers sent %.2f images", v.Image, nodeProgress(v, rate), v.Ratio)
}

// nodeProgress counts nodes by what they do.
func nodeProgress(v tracker.SwarmView, rate string) string {
	n, incomplete := v.Nodes, v.Incomplete
	if incomplete == nil { // a controller of an earlier release
		incomplete = map[string]int{tracker.SwarmFetching: n.Fetching, nodestate.StateSilent: n.Silent}
	}
	text := fmt.Sprintf("%d/%d complete", n.Complete, n.Total)
	add := func(nodes int, what string) {
		if nodes > 0 {
			text += fmt.Sprintf(", %d %s", nodes, what)
		}
	}
	add(incomplete[tracker.SwarmFetching], tracker.SwarmFetching+rate)
	for _, state := range slices.Sorted(maps.Keys(incomplete)) {
		switch {
		case fleet.Phase(state).Order() >= 0: // the swarm misses reports sooner than a node is silent
			add(incomplete[state], state+" (report overdue)")
		case state != tracker.SwarmFetching:
			add(incomplete[state], state)
		}
	}
	add(n.Paused, "paused seeding")
	add(n.Ended, "stopped seeding")
	return text
}

func swarmTable(v tracker.SwarmView) table {
	rate := size(v.Rate) + "/s to nodes"
	if v.ETA > 0 {
		rate += ", " + span(v.ETA) + " left"
	}
	var t table
	t.add("image", fmt.Sprintf("%s, %s in %s", v.Image, size(v.Size), count(v.Pieces, "piece")))
	t.add("nodes", nodeProgress(v, ""))
	t.add("rate", rate)
	t.add("controllers", fmt.Sprintf("sent %s to nodes, %.2f images", size(v.Sent), v.Ratio))
	return t
}

// maxRows is how many unfinished racks, slow nodes and banned peers are shown.
const maxRows = 10

// rackTable has one row for all complete racks, one for those that have nothing, and one for each of the others, the slowest
// first.
func rackTable(racks []tracker.SwarmRack) table {
	t := table{head: []string{"RACK", "NODES", "COMPLETE", "PROGRESS"}}
	var complete, empty, partial []tracker.SwarmRack
	for _, r := range racks {
		switch {
		case r.Complete == r.Nodes:
			complete = append(complete, r)
		case r.Have == 0:
			empty = append(empty, r)
		default:
			partial = append(partial, r)
		}
	}
	add := func(name string, racks []tracker.SwarmRack) {
		var sum tracker.SwarmRack
		for _, r := range racks {
			sum.Nodes += r.Nodes
			sum.Complete += r.Complete
			sum.Have += r.Have * float64(r.Nodes)
		}
		if sum.Nodes > 0 {
			t.add(name, fmt.Sprint(sum.Nodes), fmt.Sprint(sum.Complete), progressText(sum.Have/float64(sum.Nodes)))
		}
	}
	slices.SortStableFunc(partial, func(a, b tracker.SwarmRack) int { return cmp.Compare(a.Have, b.Have) })
	shown, rest := splitRows(partial)
	for i := range shown {
		add(rackNames(shown[i:i+1]), shown[i:i+1])
	}
	add(count(len(rest), "more rack"), rest)
	add(rackNames(empty), empty)
	add(rackNames(complete), complete)
	return t
}

// rackNames folds the names of racks. Nodes without a rack are in the rack "-".
func rackNames(racks []tracker.SwarmRack) string {
	var names, unnamed []string
	for _, r := range racks {
		if r.Name == "" {
			unnamed = []string{"-"}
		} else {
			names = append(names, r.Name)
		}
	}
	if len(names) > 0 {
		names = []string{hostlist.Fold(names)}
	}
	return strings.Join(append(names, unnamed...), ",")
}

// progressText returns "########------------  40%" for 0.4. Only 1 is 100%.
func progressText(share float64) string {
	const width = 20
	share = min(max(share, 0), 1)
	full := int(share * width)
	return strings.Repeat("#", full) + strings.Repeat("-", width-full) + fmt.Sprintf(" %3d%%", int(share*100))
}

func originTable(all []replication.SwarmController) table {
	t := table{head: []string{"CONTROLLER", "STATE", "PEERS", "SENT", "IMAGES", "REPLICATED", "RATE", "UNSENT"}}
	for _, c := range all {
		state := "seeding"
		switch {
		case !c.Alive:
			state = "down"
		case !c.Seeds:
			state = "lacks image"
		}
		t.add(c.ID, state, fmt.Sprint(c.Peers), size(c.Sent), fmt.Sprintf("%.2f", c.Ratio), size(c.Copied), size(c.Rate)+"/s", count(c.Unsent, "piece"))
	}
	return t
}

func slowNodeTable(all []tracker.Straggler) table {
	t := table{head: []string{"SLOW NODE", "RACK", "PROGRESS", "RATE", "REASON"}}
	shown, rest := splitRows(all)
	for _, s := range shown {
		t.add(s.Node, orDash(s.Rack), progressText(s.Have), size(s.Rate)+"/s", orDash(s.Reason))
	}
	if len(rest) > 0 {
		t.add(count(len(rest), "more node"))
	}
	return t
}

func bannedPeerTable(all []problem.BannedPeer) table {
	t := table{head: []string{"BANNED PEER", "ADDRESS", "BANNED BY", "REASON"}}
	shown, rest := splitRows(all)
	for _, p := range shown {
		t.add(orDash(p.Node), p.Address.String(), count(p.BannedBy, "node"), "sent corrupt data")
	}
	if len(rest) > 0 {
		t.add(count(len(rest), "more peer"))
	}
	return t
}

// splitRows returns the rows to show and those to count. It never returns a rest of one: that takes a row either way.
func splitRows[T any](all []T) (shown, rest []T) {
	if len(all) <= maxRows+1 {
		return all, nil
	}
	return all[:maxRows], all[maxRows:]
}

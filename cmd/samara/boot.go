package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/explain"
)

func newExplain(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "explain NODE",
		Short: "Explain how a node would boot, or why it cannot",
		Long: `Explain how a node would boot now: the answer to its DHCP request, its boot
script, kernel and image, and where each setting comes from. If the node cannot
boot, show the reasons and how to fix them. Nothing is started or changed.`,
		Example:           `  samara explain n7`,
		Args:              oneName(fleet.ObjectNode),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		e, err := api.ExplainNode.Get(ctx, c, args[0])
		return result{data: e, text: formatExplanation(e)}, err
	})
}

func formatExplanation(e explain.Explanation) string {
	var t table
	t.add("node", e.Node)
	boots := map[bool]string{true: "yes", false: "no"}[e.Boots]
	if e.LocalBoot {
		boots = "its own disk"
	}
	t.add("boots", boots)
	t.addEach("obstacle", e.Obstacles)
	for _, note := range e.Notes {
		repeats := func(p api.Problem) bool {
			return strings.HasSuffix(note, strings.TrimPrefix(strings.TrimPrefix(p.What, "node "), e.Node+": "))
		}
		if !slices.ContainsFunc(e.Problems, repeats) {
			t.add("note", note)
		}
	}
	for _, p := range e.Problems {
		t.add("problem", p.What)
		t.add("  fix", p.Fix)
		t.add("  code", problemCode(p, time.Now()))
	}
	t.addIfSet("discovery", e.Discoverable)
	for _, i := range e.Interfaces {
		t.add("interface", strings.Join(orDashes(i.Name, i.MAC.String(), addressText(i.IP), i.Network), "  "))
		t.addIfSet("  dhcp", i.Answer)
		t.addEach("  script", i.Scripts)
	}
	if e.Image != nil {
		image := fmt.Sprintf("%s:%d", e.Image.Name, e.Image.Version)
		if e.Image.Current {
			image += " (current)"
		}
		t.add("image", image)
		t.add("kernel", strings.TrimSpace(e.Image.KernelRelease+" "+e.Image.Arch))
	}
	t.addEach("loader", e.Loaders)
	t.add("kernel args", orDash(strings.Join(e.Arguments, " ")))
	if len(e.Settings) == 0 {
		return t.String()
	}
	return t.String() + "\n" + provenanceTable(e.Settings).String()
}

func newNodeTimeline(a *app) *cobra.Command {
	return a.showCommand(&cobra.Command{
		Use:   "timeline NODE",
		Short: "Show the phases of a node's latest boot",
		Long: `Show the phases of a node's latest boot: when each phase was reached, how long
it took, and how much of the image came from peers. If the boot failed or is
stuck, the last line shows why and what to do. With -o json, show all recorded
boots.`,
		Example:           `  samara node timeline n1`,
		Args:              oneName(fleet.ObjectNode),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		boots, err := api.ListBoots.Get(ctx, c, args[0])
		if err != nil {
			return result{}, err
		}
		n, err := c.Node(ctx, args[0])
		return result{data: boots, text: formatTimeline(n, boots)}, err
	})
}

// formatTimeline shows the latest boot of a node, and what is wrong with the node.
func formatTimeline(n api.NodeView, boots []fleet.Boot) string {
	var b strings.Builder
	switch {
	case len(boots) > 0 && len(boots[0].Phases) > 0:
		b.WriteString(formatBoot(boots[0]))
	case n.Failure == "" && len(n.Warnings) == 0:
		fmt.Fprintf(&b, "%s has never been seen to boot; check its configuration with samara explain %s\n", n.Name, n.Name)
	default:
		fmt.Fprintf(&b, "%s has never been seen to boot\n", n.Name)
	}
	if n.Failure != "" {
		fmt.Fprintf(&b, "\n%s: %s\n", n.Label(), printable(n.Failure))
	} else if n.Down != "" {
		fmt.Fprintf(&b, "\n%s: %s\n", n.Label(), n.LivenessNote())
	}
	return b.String() + paragraphs("warning: ", n.Warnings)
}

// formatBoot shows a boot that has at least one phase.
func formatBoot(b fleet.Boot) string {
	first := b.Phases[0].At
	var longest time.Duration
	for i := 1; i < len(b.Phases); i++ {
		longest = max(longest, b.Phases[i].At.Sub(b.Phases[i-1].At))
	}
	var head table
	head.add("node", b.Node)
	head.add("boot", orDash(b.ID))
	head.add("mac", b.MAC.String())
	head.add("started", first.Format(time.RFC3339))
	head.addIfSet("root", string(b.Disks.Root))
	phases := table{head: []string{"PHASE", "AT", "DURATION", "", "DETAIL"}}
	seconds := func(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }
	for i, p := range b.Phases {
		duration, bar := "", ""
		if i > 0 {
			d := max(0, p.At.Sub(b.Phases[i-1].At))
			duration, bar = seconds(d), strings.Repeat("#", barLength(d, longest))
		}
		phases.add(string(p.Phase), seconds(p.At.Sub(first)), duration, bar, p.Detail)
	}
	text := head.String() + "\n" + phases.String()
	if s := b.Swarm; s.Have > 0 || s.FromOrigin > 0 || s.FromPeers > 0 || s.FromHTTPS > 0 {
		state := "so far"
		if s.Complete {
			state = "complete"
		}
		controllers := size(s.FromOrigin+s.FromHTTPS) + " from controllers"
		if s.FromHTTPS > 0 {
			controllers += " (" + size(s.FromHTTPS) + " by HTTPS)"
		}
		text += fmt.Sprintf("\nimage: %s %s; received %s and %s from peers; sent %s to peers\n",
			size(s.Have), state, controllers, size(s.FromPeers), size(s.Uploaded))
	}
	return text
}

// maxBar is the length of the bar for the longest phase.
const maxBar = 40

// barLength returns at least 1 for a positive duration.
func barLength(d, longest time.Duration) int {
	if d <= 0 || longest <= 0 {
		return 0
	}
	return max(1, int(maxBar*d.Seconds()/longest.Seconds()))
}

package api

// This file words what follows from a change, for the command line and the dashboard.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Consequences returns lines about the addresses that c counts up, and about when and how nodes get the change.
func (c Change) Consequences() []string {
	var lines []string
	for _, s := range c.Series {
		lines = append(lines, describeSeries(s))
	}
	add := func(what, nodes string) {
		if nodes != "" {
			lines = append(lines, what+": "+nodes)
		}
	}
	needs := c.nodeNeeds()
	add("nodes with a changed overlay", hostlist.Fold(c.OverlayNodes))
	add("reboot required", hostlist.Fold(needs[fleet.NeedsReboot.String()]))
	add("back to the settings of the last boot", fleet.FoldNames(c.AsBooted))
	add("refreshed within half a minute", hostlist.Fold(needs[fleet.NeedsRefresh.String()]))
	add("applied at the next boot", hostlist.Fold(needs[needsBoot]))
	return slices.Concat(lines, DescribeBoots(c.Boots), DescribeStored(c.Stored))
}

func describeSeries(s patch.Series) string {
	const maxSkipped = 4
	line := fmt.Sprintf("%s counts up from %s (%s) to %s (%s)", s.Field, s.First, s.FirstNode, s.Last, s.LastNode)
	if len(s.Skipped) == 0 {
		return line
	}
	skipped := make([]string, len(s.Skipped))
	for i, a := range s.Skipped {
		skipped[i] = a.String()
	}
	return line + ", without " + phrase.List(skipped, maxSkipped)
}

// DescribeBoots returns a line for each image version that nodes boot next, such as
// "12 nodes boot debian:4 next; they run debian:3".
func DescribeBoots(boots []NextBoot) (lines []string) {
	verb := func(n int, one, many string) string {
		if n == 1 {
			return one
		}
		return many
	}
	var images []fleet.ImageRef
	groups := map[fleet.ImageRef][]NextBoot{}
	for _, b := range boots {
		if groups[b.Image] == nil {
			images = append(images, b.Image)
		}
		groups[b.Image] = append(groups[b.Image], b)
	}
	for _, image := range images {
		total := 0
		var running []string
		for _, b := range groups[image] {
			n := len(b.Nodes)
			total += n
			who := fmt.Sprint(n)
			if len(groups[image]) == 1 {
				who = verb(n, "it", "they")
			}
			switch b.Running {
			case fleet.ImageRef{}:
				running = append(running, who+verb(n, " is", " are")+" not up")
			case image:
				running = append(running, who+verb(n, " runs", " run")+" it already")
			default:
				running = append(running, who+verb(n, " runs ", " run ")+b.Running.String())
			}
		}
		lines = append(lines, fmt.Sprintf("%s %s %s next; %s",
			phrase.Count(total, "node"), verb(total, "boots", "boot"), image, strings.Join(running, ", ")))
	}
	return lines
}

// needsBoot is the need of a node that does not run.
const needsBoot = "boot"

// nodeNeeds returns the nodes that a change affects, by what they need for it: a reboot, a refresh or a boot.
func (c Change) nodeNeeds() map[string][]string {
	needs := map[string]string{}
	add := func(node string, fields []Field) {
		_, asBooted := slices.BinarySearch(c.AsBooted, node)
		for _, f := range fields {
			if asBooted && f.Needs == fleet.NeedsReboot.String() {
				continue
			}
			if f.Needs != "" && needs[node] != fleet.NeedsReboot.String() {
				needs[node] = f.Needs
			}
		}
	}
	for _, d := range c.Changed {
		if d.Kind == fleet.ObjectNode && d.Action == "set" { // a new node is not running
			add(d.Name, d.Fields)
		}
	}
	for _, e := range c.Effects {
		for _, node := range e.Nodes {
			add(node, e.Fields)
		}
	}
	for _, node := range c.NotRunning {
		needs[node] = needsBoot
	}
	for _, node := range c.Held { // neither a reboot nor a refresh gives them the change
		delete(needs, node)
	}
	nodes := map[string][]string{}
	for node, need := range needs {
		nodes[need] = append(nodes[need], node)
	}
	return nodes
}

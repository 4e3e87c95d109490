package rules

import (
	"fmt"
	"iter"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/config/slurm"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/overlay"
)

var (
	slurmSettingsRule = rule{
		overlays: []string{"slurm"},
		key:      func(n fleet.Node) string { return string(n.Resources["slurm"]) },
		faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
			if !writesSlurmConf(s, n) {
				return nil
			}
			return faultsOf(slurm.ParseSettings(n.Resources["slurm"], s.OverlayVersion()))
		},
	}
	// slurmTagsRule names no overlay: a node's tags are in the slurm.conf of others, whether it has the overlay or not.
	slurmTagsRule = rule{
		key: func(n fleet.Node) string {
			switch {
			case n.Tags["slurm"] == "":
				return ""
			case slurm.CheckName(n.Name) != nil:
				return n.Name
			}
			return slurm.InputOf(n.Settings, fleet.OverlayVersion).Key()
		},
		faults: slurmTagFaults,
	}
)

func slurmTagFaults(s fleet.State, n fleet.Node) tagvalue.Faults {
	_, _, found := slurm.InputOf(n.Settings, s.OverlayVersion()).Parse(s.OverlayVersion())
	if n.Tags["slurm"] != "" {
		found = append(found, slurm.CheckName(n.Name)...)
	}
	if found == nil || !writesSlurmConf(s, n) {
		return nil
	}
	return found
}

const slurmConf = "/etc/slurm/slurm.conf"

// writesSlurmConf reports whether n or another node gets its slurm.conf from the template that comes with Samara.
func writesSlurmConf(s fleet.State, n fleet.Node) bool {
	own, _ := s.Overlay("slurm")
	shipped := overlay.Shipped(s.OverlayVersion())["slurm"]
	const path = slurmConf + fleet.TemplateSuffix
	used, _ := overlay.Merge(shipped, own).File(path)
	if original, _ := shipped.File(path); used.Digest != original.Digest {
		return false
	}
	names := func(s fleet.Settings) bool {
		return slices.Contains(s.SystemOverlays, "slurm") || slices.Contains(s.RuntimeOverlays, "slurm")
	}
	if names(n.Settings) {
		return true
	}
	for other := range s.ResolveAll() {
		if names(other.Settings) {
			return true
		}
	}
	return false
}

// hasOwnSlurmConf reports whether a node has an overlay of the site with a slurm.conf.
func hasOwnSlurmConf(s fleet.State, n fleet.Node) bool {
	return slices.ContainsFunc(overlay.Names(n), func(name string) bool {
		o, _ := s.Overlay(name)
		_, plain := o.File(slurmConf)
		_, template := o.File(slurmConf + fleet.TemplateSuffix)
		return plain || template
	})
}

// withoutSlurmMemory returns the names of those nodes to which slurm.conf gives no RealMemory. That breaks no rule,
// since a node must be able to boot before its hardware is known.
func withoutSlurmMemory(s fleet.State, nodes iter.Seq[fleet.Node]) (names []string) {
	type kind struct {
		input    slurm.Input
		resource fleet.Resource
	}
	version, lacking := s.OverlayVersion(), map[kind]bool{}
	var example fleet.Node
	for n := range nodes {
		k := kind{slurm.InputOf(n.Settings, version), n.Resources["slurm"]}
		lacks, known := lacking[k]
		if !known && k.input.Line != "" {
			parsed, _, faults := k.input.Parse(version)
			settings, _ := slurm.ParseSettings(k.resource, version)
			lacks = faults == nil && parsed.LacksMemory(settings)
			lacking[k] = lacks
		}
		if lacks && !hasOwnSlurmConf(s, n) {
			names, example = append(names, n.Name), n
		}
	}
	if names == nil || !writesSlurmConf(s, example) {
		return nil
	}
	return names
}

// SlurmMemoryProblem describes nodes without RealMemory, and returns the cure. It takes their names as they are to
// stand in a sentence and in a command.
func SlurmMemoryProblem(nodes, argument string) (what, fix string) {
	return nodes + ": slurm.conf has no RealMemory, and no job can run in Slurm's default of 1 MB",
		fmt.Sprintf("add RealMemory to the tag slurm, or after a boot: samara node hardware %s --fill", argument)
}

// WithoutSlurmMemory returns those of some resolved nodes that Slurm gives 1 MB. It returns none if the cluster has
// older overlays, with which its site has lived.
func WithoutSlurmMemory(s fleet.State, nodes iter.Seq[fleet.Node]) []string {
	if s.OverlayVersion() < slurm.HardwareVersion {
		return nil
	}
	return withoutSlurmMemory(s, nodes)
}

// slurmMemoryWarnings returns a warning if a change leaves nodes with 1 MB in Slurm that did not have that before, or
// whose tag or overlay version it changes.
func slurmMemoryWarnings(c Change) []string {
	nodes := withoutSlurmMemory(c.After, nodestate.Resolve(c.After, c.Nodes))
	if nodes != nil && c.Before.OverlayVersion() == c.After.OverlayVersion() {
		known := withoutSlurmMemory(c.Before, nodestate.Resolve(c.Before, nodes)) // sorted, as c.Nodes are
		before, after := c.Before.Resolver(), c.After.Resolver()
		nodes = slices.DeleteFunc(nodes, func(name string) bool {
			_, lacked := slices.BinarySearch(known, name)
			was, _ := before(name)
			is, _ := after(name)
			return lacked && was.Tags["slurm"] == is.Tags["slurm"]
		})
	}
	if len(nodes) == 0 {
		return nil
	}
	what, fix := SlurmMemoryProblem(fleet.NodeRange(nodes), NodesArgument(nodes))
	if c.After.OverlayVersion() < slurm.HardwareVersion {
		fix = "add RealMemory to the tag slurm, or let it come from the hardware: samara overlay upgrade"
	}
	return []string{what + "; " + fix}
}

// slurmMismatches returns the names of nodes by each warning about their line in slurm.conf.
func slurmMismatches(s fleet.State, names []string) map[string][]string {
	version, byInput, nodes := s.OverlayVersion(), map[slurm.Input][]string{}, map[string][]string{}
	var example fleet.Node
	for n := range nodestate.Resolve(s, names) {
		in := slurm.InputOf(n.Settings, version)
		warnings := memo.Get(byInput, in, func() []string {
			_, warnings, _ := in.Parse(version)
			return warnings
		})
		if len(warnings) == 0 || hasOwnSlurmConf(s, n) {
			continue
		}
		for _, text := range warnings {
			nodes[text], example = append(nodes[text], n.Name), n
		}
	}
	if len(nodes) == 0 || !writesSlurmConf(s, example) {
		return nil
	}
	return nodes
}

// slurmMismatchWarnings returns the warnings about lines in slurm.conf that are new with a change.
func slurmMismatchWarnings(c Change) []string {
	after := slurmMismatches(c.After, c.Nodes)
	if after == nil {
		return nil
	}
	before := slurmMismatches(c.Before, c.Nodes)
	for text, nodes := range after {
		after[text] = slices.DeleteFunc(nodes, func(name string) bool {
			_, known := slices.BinarySearch(before[text], name) // sorted, as c.Nodes are
			return known
		})
	}
	return nodeWarnings(after)
}

// maxArgument is the length from which on a list of nodes is too long to show in a command.
const maxArgument = 200

// NodesArgument returns nodes as one word of a shell command.
func NodesArgument(nodes []string) string {
	if list := hostlist.Fold(nodes); len(list) <= maxArgument {
		return phrase.ShellWord(list)
	}
	return "NODES"
}

package rules

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var kubernetesRule = rule{
	overlays: []string{fleet.KubernetesOverlay},
	faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
		w, faults := kubetags.Parse(n.Settings)
		primary, _ := s.Primary(n.Settings)
		return append(faults, faultsOf(w.Addresses(s, primary))...)
	},
}

// kubernetesWarnings returns the hazards for workers of Kubernetes that are new with a change.
func kubernetesWarnings(c Change) []string {
	nodes, before := map[string][]string{}, c.Before.Resolver()
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		for _, text := range hazardsOf(c.After, n) {
			if was, _ := before(n.Name); !slices.Contains(hazardsOf(c.Before, was), text) {
				nodes[text] = append(nodes[text], n.Name)
			}
		}
	}
	const left = "if Kubernetes has a Node of this name, that stays, and Samara no longer drains it; " +
		"remove it with kubectl drain NAME and kubectl delete node NAME"
	for _, ref := range c.Edit.Deletes {
		if _, stays := c.After.Node(ref.Name); stays || ref.Kind != fleet.ObjectNode {
			continue
		}
		if c.Before.SchedulerOfName(ref.Name) == fleet.SchedulerKubernetes {
			nodes[left] = append(nodes[left], ref.Name)
		}
	}
	return nodeWarnings(nodes)
}

// hazardsOf returns the warnings about the settings of a resolved node.
func hazardsOf(s fleet.State, n fleet.Node) (hazards []string) {
	if !kubetags.HasOverlay(n.Settings) && n.Scheduler != fleet.SchedulerKubernetes {
		return nil
	}
	if _, missing := s.Kubernetes(); missing != nil {
		hazards = append(hazards, "no API server of Kubernetes is set, so no drain works, and no node of kubeadm can "+
			"join; an admin sets it with samara kubernetes set")
	}
	for tag := range n.Tags {
		if hint := phrase.Hint(tag, kubetags.Names); hint != "" && !slices.Contains(kubetags.Names, tag) {
			hazards = append(hazards, "Samara does not read the tag "+tag+hint)
		}
	}
	return hazards
}

// CheckMoves refuses a change that moves running nodes between Slurm and Kubernetes at once. They would keep their
// jobs, but lose the files for them, and the next operation would look for these jobs in the wrong scheduler.
func CheckMoves(c Change, runs func(node string) bool) error {
	moved := slices.DeleteFunc(slices.Clone(c.Nodes), func(node string) bool {
		was, is := c.Before.SchedulerOfName(node), c.After.SchedulerOfName(node)
		return was == "" || is == "" || is == was || !runs(node)
	})
	if len(moved) == 0 {
		return nil
	}
	nodes := NodesArgument(moved)
	cure := fmt.Sprintf("run samara node hold %s, repeat this change, and then run", nodes)
	if c.Before.HeldAt(moved[0]) != 0 {
		cure = "keep the hold, and run"
	}
	if slices.ContainsFunc(moved, c.Before.InMaintenance) {
		cure = "end the maintenance, " + cure
	}
	return fmt.Errorf("%s: %w by %s, where jobs may run; for a drain before the move to %s, %s "+
		"samara rollout start --revision latest %s", fleet.NodeRange(moved), fleet.ErrInUse,
		c.Before.SchedulerOfName(moved[0]), c.After.SchedulerOfName(moved[0]), cure, nodes)
}

// SchedulerWarnings warns of running nodes that a change leaves without a scheduler, and without a command that drains.
func SchedulerWarnings(c Change, runs func(node string) bool) (warnings []string) {
	left := map[fleet.Scheduler][]string{}
	for _, node := range c.Nodes {
		was := c.Before.SchedulerOfName(node)
		if was == "" || c.After.SchedulerOfName(node) != "" {
			continue
		}
		if n, exists := c.After.Node(node); exists && !c.After.DrainingOf(n).CanDrain() && runs(node) {
			left[was] = append(left[was], node)
		}
	}
	for _, was := range slices.Sorted(maps.Keys(left)) {
		warnings = append(warnings, fmt.Sprintf("%s: operations no longer wait for the jobs of %s there, and Samara "+
			"no longer ends its drains; to keep both, keep the setting scheduler", fleet.NodeRange(left[was]), was))
	}
	return warnings
}

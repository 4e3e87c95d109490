package rollout

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A RolloutReport is a rollout, and how each of its nodes booted. A node is missing if it has not rebooted, or if its boot is forgotten: controllers
// remember the last four of each node.
type RolloutReport struct {
	RolloutView
	Boots []RolloutBoot `json:"boots"`
}

// A RolloutBoot is the first boot of a node for a rollout.
type RolloutBoot struct {
	Node            string             `json:"node"`
	Wave            int                `json:"wave"` // from 1
	Phases          []fleet.PhaseEvent `json:"phases"`
	FromControllers int64              `json:"from_controllers"` // bytes of the image
	FromNodes       int64              `json:"from_nodes"`
}

// Report returns how the nodes of a rollout booted. boots returns the remembered boots of a node, the latest first.
func (c Cluster) Report(r fleet.Rollout, boots func(node string) []fleet.Boot) RolloutReport {
	view := c.View(r)
	report := RolloutReport{RolloutView: view, Boots: []RolloutBoot{}}
	for i, began := range view.WavesBegun {
		for _, node := range view.Waves[i] {
			for _, b := range slices.Backward(boots(node)) { // the oldest first
				if c.State.Updated(view.Rollout, i, b) && b.After(began) {
					report.Boots = append(report.Boots, RolloutBoot{Node: node, Wave: i + 1, Phases: b.Phases, FromControllers: b.Swarm.FromOrigin + b.Swarm.FromHTTPS, FromNodes: b.Swarm.FromPeers})
					break
				}
			}
		}
	}
	return report
}

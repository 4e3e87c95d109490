package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// This file plans the rollouts of nodes that enter or leave Kubernetes. fleet/move.go has the rules of such a move.

// moving returns those of some nodes that move with the configuration of a state.
func (c Cluster) moving(nodes []string, to fleet.State) (moving []string) {
	for _, node := range nodes {
		if c.State.Moves(node, to) {
			moving = append(moving, node)
		}
	}
	return moving
}

// checkMoves refuses a rollout that cannot give its target to nodes that move, or that are held until they do.
func (p *planner) checkMoves(nodes []string, method fleet.Method) error {
	if held := p.moving(nodes, p.State); held != nil && !p.target.Image.IsZero() {
		return fmt.Errorf("%w rollout: a hold keeps the image of %s until a move into Kubernetes or out of it; "+
			"first roll that out, with --revision latest", fleet.ErrInvalid, fleet.FoldNames(held))
	}
	if method == fleet.MethodRefresh && p.target.Config != 0 && p.moving(nodes, p.config) != nil {
		return fmt.Errorf("%w method refresh: only a reboot moves %s into Kubernetes or out of it; leave out --method",
			fleet.ErrInvalid, fleet.FoldNames(p.moving(nodes, p.config)))
	}
	return nil
}

// describeMoves returns lines such as "n[1-4] from slurm to kubernetes" for the nodes that a rollout moves.
func (c Cluster) describeMoves(r fleet.Rollout) (lines []string) {
	if r.Config == 0 {
		return nil
	}
	target, err := c.State.At(r.Config)
	if err != nil { // its start is refused then
		return nil
	}
	target = target.WithoutHistory() // and so without the holds
	const none = "no scheduler"
	ways := map[string][]string{}
	for _, node := range c.moving(slices.Concat(r.Waves...), target) {
		from, to := c.State.SchedulerOfName(node), target.SchedulerOfName(node)
		way := fmt.Sprintf("from %s to %s", cmp.Or(from, none), cmp.Or(to, none))
		if own, _ := target.Node(node); !own.Image.IsZero() { // as after a rollout; it overrides that of the new profile
			way += ", with the node's own image " + own.Image.String()
		}
		ways[way] = append(ways[way], node)
	}
	for _, way := range slices.Sorted(maps.Keys(ways)) {
		lines = append(lines, fleet.FoldNames(ways[way])+" "+way)
	}
	return lines
}

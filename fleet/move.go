package fleet

import "slices"

// This file moves nodes into Kubernetes and out of it. A node must be drained where it runs now, and must keep its
// files and its image until then. So its hold also keeps it in its scheduler, and a rollout moves the hold only when
// the node is drained, instead of when its wave begins.

// impliedMovesFormat is the format from which on the overlay alone moves a node. Apply must give earlier entries the
// holds that it gave them then.
const impliedMovesFormat = 19

// inKubernetes reports whether a configuration gives a node the scheduler kubernetes, whatever its hold.
func (s State) inKubernetes(config State, node string) bool {
	n, _ := config.Node(node)
	name := lastValue(config, n, func(s Settings) Scheduler { return s.Scheduler })
	hasCommand := lastValue(config, n, func(s Settings) bool { return s.Drain != "" })
	if name == "" && !hasCommand && s.Format() >= impliedMovesFormat {
		name = config.schedulerByOverlay(node)
	}
	return name == SchedulerKubernetes
}

// beforeMove returns the settings that a node's hold has, if the present ones would move it.
func (s State) beforeMove(node string) (Settings, bool) {
	if len(s.heldStates) == 0 {
		return Settings{}, false
	}
	held, isHeld := s.heldStates[s.HeldAt(node)]
	if !isHeld || s.inKubernetes(*held, s.HeldAs(node)) == s.inKubernetes(s, node) {
		return Settings{}, false
	}
	was, _ := held.Resolve(s.HeldAs(node)) // canHold has found it
	return was.Settings, true
}

// keepUntilMoved gives a resolved node the image and the scheduler of its hold, if it is still to move.
func (s State) keepUntilMoved(n *Node) {
	if was, waits := s.beforeMove(n.Name); waits {
		n.Image, n.KernelVersion = was.Image, was.KernelVersion
		n.Scheduler, n.Drain, n.Undrain = was.Scheduler, was.Drain, was.Undrain
	}
}

// jobSetting is lastValue for the settings scheduler, drain and undrain.
func jobSetting[V comparable](s State, n Node, field func(Settings) V) V {
	if was, waits := s.beforeMove(n.Name); waits {
		return field(was)
	}
	return lastValue(s, n, field)
}

// Moves reports whether a node enters or leaves Kubernetes when it gets the configuration of another state.
func (s State) Moves(node string, to State) bool {
	_, waits := s.beforeMove(node)
	isInside := s.inKubernetes(s, node) != waits
	return isInside != s.inKubernetes(to, s.nameAt(node, to.rev))
}

// holdWave gives the revision of r to the nodes of a wave that begins. Those that move are only marked, and get it
// from followMove. The caller has given r a Progress of its own if the wave is staged.
func (s State) holdWave(r *Rollout, nodes []string, staged bool) State {
	return s.holdAt(slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		moves := staged && s.Moves(node, *s.heldStates[r.Config])
		if _, skipped := r.LeftOut[node]; moves && !skipped {
			r.Progress[node] = NodeStage{Stage: StageWaiting, Since: r.Begun, Moves: true}
		}
		return moves
	}), r.Config)
}

// followMove gives the revision of r to a node that moves, once it is drained.
func (s State) followMove(r Rollout, node string) State {
	if p := r.Progress[node]; p.Moves && p.Stage == StageReboot {
		return s.holdAt([]string{node}, r.Config)
	}
	return s
}

// endHolds ends the holds of a finished rollout, except for nodes that a person has skipped, and for those that it has
// not moved. These may still have jobs.
func (s State) endHolds(r Rollout) State {
	return s.unhold(slices.DeleteFunc(slices.Concat(r.Waves...), func(node string) bool {
		_, waits := s.beforeMove(node)
		return waits || r.keeps(node)
	})...)
}

package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the changes of the configuration that meet operations.

// edit proposes a change of the configuration after the checks of the API. Like the API, it reads the newest state.
func (w *world) edit(build func(*process) (fleet.Command, error)) {
	w.submit(func(p *process) (fleet.Entry, error) {
		state, err := replica{process: p}.Read(context.Background(), fleet.Default)
		if err != nil {
			return fleet.Entry{}, err
		}
		c, err := build(p)
		if err != nil {
			return fleet.Entry{}, err
		}
		now := p.clock.now()
		running := func(node string) fleet.ImageRef { return nodestate.Running(p.journal.Present(node), now) }
		checker := precheck.Checker{
			Present: p.journal.Present,
			Running: func() func(string) fleet.ImageRef { return running },
			Options: precheck.Options{Restores: true}, // the site lacks what the rules ask of a real one
		}
		e := fleet.Entry{Command: c, At: now, If: []fleet.Condition{{Revision: state.Revision()}}}
		checked, err := checker.Check(context.Background(), state, e)
		return checked.Entry, err
	})
}

// setNodes is samara node set.
func (w *world) setNodes(some []*machine, set func(*fleet.Node)) {
	w.edit(func(p *process) (fleet.Command, error) {
		nodes := nodesIn(p.state, some)
		for i := range nodes {
			set(&nodes[i])
		}
		return fleet.Put(nodes...), nil
	})
}

// nodesIn returns the nodes that a state has for some machines.
func nodesIn(state fleet.State, some []*machine) (nodes []fleet.Node) {
	for _, m := range some {
		if n, exists := state.NodeByMAC(m.mac); exists {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (w *world) setHold(some []*machine, hold bool) {
	w.edit(func(*process) (fleet.Command, error) { return fleet.HoldNodes{Names: namesOf(some), Hold: hold}, nil })
}

func (w *world) hold(some []*machine) {
	w.setHold(some, true)
	w.sleep(w.between(0, time.Minute))
	w.setHold(some, false)
}

func (w *world) changeImage(some []*machine) {
	w.setNodes(some, func(n *fleet.Node) { n.Image = oldImage() })
}

// changeScheduler gives each machine that has a scheduler the other one.
func (w *world) changeScheduler(some []*machine) {
	other := map[fleet.Scheduler]fleet.Scheduler{
		fleet.SchedulerSlurm:      fleet.SchedulerKubernetes,
		fleet.SchedulerKubernetes: fleet.SchedulerSlurm,
	}
	w.setNodes(some, func(n *fleet.Node) { n.Scheduler = other[n.Scheduler] })
}

// move takes some machines to the other scheduler, as the manual says.
func (w *world) move() {
	some := slices.DeleteFunc(slices.Clone(w.someMachines()), func(m *machine) bool { return !m.scheduled })
	if len(some) == 0 {
		return
	}
	w.setHold(some, true)
	w.changeScheduler(some)
	w.startRollout(rollout.RolloutRequest{
		Name: "move", Revision: "latest", Method: fleet.MethodReboot, Rollback: w.chance(0.25),
	}, some)
}

// applyDocuments applies the documents that some machines had at first.
func (w *world) applyDocuments(some []*machine) {
	w.edit(func(p *process) (fleet.Command, error) {
		merged, err := ownership.Merge(p.state, fleet.Put(nodesIn(w.configured, some)...), nil)
		return merged.Edit, err
	})
}

// rollBack returns to the first configuration, and pauses the rollouts that this undoes, as package api does.
func (w *world) rollBack([]*machine) {
	to := w.configured.LastEdit()
	w.edit(func(p *process) (fleet.Command, error) {
		edit, err := p.state.Rollback(to)
		change, _ := rules.NewChange(p.state, fleet.Entry{Command: edit}) // if it is refused, it undoes nothing
		for _, undone := range ownership.UndoneBy(change, to) {
			if err == nil && undone.State == fleet.RolloutRunning {
				pause := fleet.Entry{Command: fleet.SetRollout{Name: undone.Name, State: fleet.RolloutPaused}}
				pause.At, pause.Author = p.clock.now().UTC(), operatorName
				_, err = replica{process: p}.Propose(context.Background(), pause)
			}
		}
		return edit, err
	})
}

// deleteAndAdd deletes a compute node, and adds it again after a while. The model has no certificates to revoke.
func (w *world) deleteAndAdd(some []*machine) {
	m := some[len(some)-1]
	if m.profile == storage {
		return
	}
	var deleted []fleet.Node
	w.edit(func(p *process) (fleet.Command, error) {
		if n, exists := p.state.Node(m.firstName); exists {
			deleted = []fleet.Node{n}
		}
		return fleet.Edit{Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: m.firstName}}}, nil
	})
	w.sleep(w.between(0, time.Minute))
	for deleted != nil && !m.isKnownTo(w.log.committed.State()) {
		w.edit(func(*process) (fleet.Command, error) { return fleet.Put(deleted...), nil })
	}
}

// rename gives a compute node another name. The schedulers learn of that with its next boot.
func (w *world) rename(some []*machine) {
	m := some[len(some)-1]
	w.edit(func(p *process) (fleet.Command, error) {
		n, exists := p.state.Node(m.firstName)
		if !exists || m.profile == storage {
			return nil, fleet.ErrNotFound
		}
		n.Name += "-new"
		edit := fleet.Put(n)
		edit.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: m.firstName}}
		return edit, nil
	})
}

// noteName is called for each committed entry, which may delete, add or rename the node of the machine.
func (m *machine) noteName(before, after fleet.State) {
	was, _ := before.NodeByMAC(m.mac)
	switch is, _ := after.NodeByMAC(m.mac); {
	case was.Name == "" || is.Name == "":
		m.deleted = m.world.now
		m.forget()
	case is.Name != m.name:
		m.world.inject(nodeRenamed)
		m.trouble("is renamed to " + is.Name)
		m.name, m.deleted, m.repairsBefore = is.Name, m.world.now, m.repairs
	}
}

func (m *machine) wasDeleted() bool { return m.deleted > 0 }

// isKnownTo reports whether a state has the node of the machine, under its present name.
func (m *machine) isKnownTo(state fleet.State) bool {
	_, exists := state.Node(m.name)
	return exists
}

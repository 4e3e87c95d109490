package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/revert"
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

// rollBack returns to the first configuration.
func (w *world) rollBack([]*machine) {
	to := w.configured.LastEdit()
	w.undo(to, func(state fleet.State) (fleet.Edit, error) { return state.Rollback(to) })
}

// undo makes an edit, and first pauses the rollouts since a revision that it undoes, as package api does.
func (w *world) undo(since fleet.Revision, compute func(fleet.State) (fleet.Edit, error)) {
	w.edit(func(p *process) (fleet.Command, error) {
		edit, err := compute(p.state)
		change, _ := rules.NewChange(p.state, fleet.Entry{Command: edit}) // if it is refused, it undoes nothing
		for _, undone := range ownership.UndoneBy(change, since) {
			if err == nil && undone.State == fleet.RolloutRunning {
				pause := fleet.Entry{Command: fleet.SetRollout{Name: undone.Name, State: fleet.RolloutPaused}}
				pause.At, pause.Author = p.clock.now().UTC(), operatorName
				_, err = replica{process: p}.Propose(context.Background(), pause)
			}
		}
		return edit, err
	})
}

// mistype gives some nodes a tag, and reverts that after a while.
func (w *world) mistype(some []*machine) {
	tag := fmt.Sprint("typo", w.rand.Uint32())
	w.setNodes(some, func(n *fleet.Node) { must(n.Set("tags."+tag, "yes")) })
	for r := range w.log.committed.State().History() {
		if len(r.Changed) == 0 || r.Changed[0].After.Settings().Tags[tag] == "" ||
			r.Changed[0].Action() != "set" || r.Changed[0].Before.Settings().Tags[tag] != "" {
			continue
		}
		w.sleep(w.between(0, 2*time.Minute))
		w.undo(r.Revision-1, func(state fleet.State) (fleet.Edit, error) {
			edit, _, err := revert.Plan(state, r.Revision)
			w.checkRevert(state, r, tag, edit, err)
			return edit, err
		})
		return
	}
}

// checkRevert compares the revert of a record that has set a tag with the removal of that tag.
func (w *world) checkRevert(state fleet.State, typo fleet.Record, tag string, edit fleet.Edit, refusal error) {
	isKnown := false // a restore may have lost it
	for r := range state.History() {
		isKnown = isKnown || r.Revision == typo.Revision && r.At.Equal(typo.At)
	}
	wasDeleted := func(c fleet.Change) bool {
		return slices.ContainsFunc(w.machines, func(m *machine) bool {
			return m.wasDeleted() && m.mac == c.After.Node.Interfaces[0].MAC
		})
	}
	if !isKnown || refusal != nil && slices.ContainsFunc(typo.Changed, wasDeleted) {
		return
	}
	nodes := slices.Collect(state.Nodes())
	for i := range nodes {
		must(nodes[i].Set("tags."+tag, ""))
	}
	want, _ := state.Apply(fleet.Entry{Command: fleet.Put(nodes...)}, state.Revision()+1)
	got := state
	if len(edit.Refs()) > 0 {
		got, _ = state.Apply(fleet.Entry{Command: edit}, state.Revision()+1)
	}
	if refusal != nil || got.ConfigHash() != want.ConfigHash() {
		w.fail(revertWrong, "the revert of revision %d changes %v: %v", typo.Revision, edit.Refs(), refusal)
	}
}

// mistypeImage gives some nodes another image, and after a while reverts what was then the last change.
func (w *world) mistypeImage(some []*machine) {
	before := w.log.committed.State().LastEdit()
	w.changeImage(some)
	last := w.log.committed.State().LastEdit()
	if last == before { // they had that image, or the change has failed
		return
	}
	w.sleep(w.between(0, time.Minute))
	w.undo(last-1, func(state fleet.State) (fleet.Edit, error) {
		edit, _, err := revert.Plan(state, last)
		if len(edit.Deletes) > 0 || slices.ContainsFunc(edit.Puts, func(o fleet.Object) bool {
			_, exists := state.Object(o.Ref())
			return !exists
		}) {
			return fleet.Edit{}, fleet.ErrInvalid // the model adds and deletes nodes only in deleteAndAdd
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

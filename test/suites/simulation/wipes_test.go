package simulation

import (
	"context"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
)

// This file has the wipes of disks.

// A disk is the truth about the wipes of a machine.
type disk struct {
	erasedFor string        // the last order that it has carried out
	wipeBegan time.Duration // since when the log has an open wipe; 0 if it has none
	wipeValid time.Duration // when the log last had one that a boot may carry out
}

// wipe orders a wipe, often reboots the machines for it, and cancels what is left of it after a while.
func (w *world) wipe(some []*machine) {
	order := fleet.OrderWipe{ID: fmt.Sprint("w", w.count)}
	for _, m := range some {
		order.Nodes = append(order.Nodes, fleet.NodeWipe{Node: m.name, Disks: []fleet.WipeDisk{{Serial: m.firstName}}})
	}
	w.change(func(*process) (fleet.Command, error) { return order, nil })
	if w.chance(0.5) {
		w.startOperation(rollout.OperationRequest{Purpose: fleet.PurposeReboot}, some)
	}
	w.sleep(w.between(0, 4*time.Minute))
	w.cancelWipes(some)
}

func (w *world) cancelWipes(some []*machine) {
	w.change(func(*process) (fleet.Command, error) { return fleet.CancelWipe{Nodes: namesOf(some)}, nil })
}

// confirmWipes is machines.Wipes.KeepConfirmed.
func (p *process) confirmWipes() {
	for ; ; p.world.sleep(3 * time.Second) {
		p.wipes.Confirm(context.Background(), p.state)
	}
}

// erase is what the agent does with the order in its manifest, which may be nil.
func (m *machine) erase(b *boot, order *fleet.WipeOrder) {
	w := m.world
	if order == nil {
		return
	}
	defer b.notify()
	if !order.Current {
		w.inject(wipePostponed)
		b.wipe = &fleet.WipeReport{Order: order.ID, Postponed: "the controller cannot confirm the order"}
		return
	}
	if !mayErase(w.log.committed.State(), m) && w.now-m.wipeValid > wipestatus.CurrentFor+requestTimeout {
		w.fail(diskErased, "%s erases its disk for %s, which ended at %s", b.id, order.ID, m.wipeValid)
	}
	w.inject(wipeBegun)
	w.logf("%s erases its disk", b.id)
	b.wipe = &fleet.WipeReport{Order: order.ID}
	w.sleep(w.between(time.Second, 40*time.Second))
	erased := []fleet.ErasedDisk{{Serial: m.firstName, Method: "overwrite"}}
	m.erasedFor, b.wipe = order.ID, &fleet.WipeReport{Order: order.ID, Result: &fleet.WipeResult{Disks: erased}}
}

func mayErase(state fleet.State, m *machine) bool {
	one, ordered := state.Wipe(m.name)
	return ordered && one.IsOpen() && !one.Restored
}

// noteWipe is called for each committed entry, which may begin or end a wipe of the machine.
func (m *machine) noteWipe(before, after fleet.State) {
	w := m.world
	if mayErase(before, m) {
		m.wipeValid = w.now
	}
	switch one, ordered := after.Wipe(m.name); {
	case ordered && one.IsOpen() && m.wipeBegan == 0:
		m.wipeBegan = w.now
	case one.Result != nil && m.wipeBegan > 0 && m.erasedFor != one.ID:
		w.fail(claimUntrue, "%s counts as wiped for %s", m.name, one.ID)
	case !ordered || !one.IsOpen():
		m.wipeBegan = 0
	}
}

package diskcheck

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
)

// Wipes plans the orders that erase the disks of nodes, from what the nodes last reported.
type Wipes struct {
	State     fleet.State
	Inventory func(node string) (found fleet.DiskInventory, seen time.Time, ok bool)
	Present   func(node string) fleet.Boot
}

// A WipePlan is the command that orders or cancels a wipe, with what its author should know.
type WipePlan struct {
	Command  fleet.Command // nil if there is nothing to do
	Nodes    []WipeNode
	Warnings []string
	Dropped  []string // warnings about disks that an earlier wipe failed to erase and this one leaves out
}

// A WipeNode is a node of a WipePlan. Only an order has its disks.
type WipeNode struct {
	Name  string                 `json:"name"`
	Disks []wipeorder.DiskChoice `json:"disks,omitempty"`
	Seen  time.Time              `json:"seen,omitzero"` // when it last found them so
}

// Order plans a wipe of the disks with some serial numbers. Without any, it chooses all disks that can be erased.
func (w Wipes) Order(names, serials []string) (p WipePlan, err error) {
	nodes, err := w.disksToWipe(names, serials)
	if err != nil {
		return p, err
	}
	order := fleet.OrderWipe{ID: rand.Text()}
	var diskless, partial []string
	for _, n := range nodes {
		one := fleet.NodeWipe{Node: n.Name, Skipped: wipeorder.Skipped(n.Disks)}
		for _, d := range n.Disks {
			if d.LeftOut == "" {
				one.Disks = append(one.Disks, d.WipeDisk)
			}
		}
		switch {
		case len(one.Disks) > 0:
			if err := w.checkReplacedWipe(&p, one); err != nil {
				return p, err
			}
			order.Nodes = append(order.Nodes, one)
		case len(one.Skipped) > 0:
			return p, fmt.Errorf("%w wipe of node %s: none of its disks would be erased (%s); "+
				"leave the node out", fleet.ErrInvalid, n.Name, strings.Join(one.Skipped, "; "))
		default:
			diskless = append(diskless, n.Name)
		}
		if len(one.Skipped) > 0 {
			partial = append(partial, n.Name)
		}
	}
	if len(order.Nodes) == 0 {
		return p, fmt.Errorf("%w wipe of %s: there is no local disk to erase",
			fleet.ErrInvalid, fleet.NodeRange(diskless))
	}
	p.Command, p.Nodes = order, nodes
	if len(partial) > 0 {
		p.Warnings = append(p.Warnings, fleet.NodeRange(partial)+": local disks are left out and keep their data")
	}
	if len(diskless) > 0 {
		p.Warnings = append(p.Warnings, fleet.NodeRange(diskless)+": there is no local disk to erase")
	}
	return p, nil
}

// checkReplacedWipe refuses an order that would drop disks from the pending wipe of its node, or lose the result of a
// wipe that has begun. Disks that have failed may be dropped, with a warning: they may have left the machine.
func (w Wipes) checkReplacedWipe(p *WipePlan, next fleet.NodeWipe) error {
	old, _ := w.State.Wipe(next.Node)
	last := wipestatus.StatusOf(old, w.Present(next.Node))
	found, _, _ := w.Inventory(next.Node)
	dropped := strings.Join(last.Dropped(next.Disks, found), ",")
	switch {
	case last.State == wipestatus.Erasing, last.State == wipestatus.Unrecorded:
		return fmt.Errorf("node %s: %w by a wipe that has begun; wait for its result, which is shown by "+
			"samara node wipe %[1]s --status", next.Node, fleet.ErrInUse)
	case dropped == "":
	case last.State == wipestatus.Failed:
		p.Dropped = append(p.Dropped,
			fmt.Sprintf("node %s: the last wipe failed to erase %s, which this one leaves out", next.Node, dropped))
	default:
		return fmt.Errorf("node %s: %w by a pending wipe of %s, which this one would drop; name all disks with "+
			"--serial, or first run samara node wipe %[1]s --cancel", next.Node, fleet.ErrInUse, dropped)
	}
	return nil
}

// disksToWipe returns the disks of some nodes. Each of the serial numbers must name a disk that is erased.
func (w Wipes) disksToWipe(names, serials []string) (nodes []WipeNode, err error) {
	var confirmed map[string]bool
	if len(serials) > 0 {
		confirmed = map[string]bool{}
	}
	for _, serial := range serials {
		confirmed[serial] = true
	}
	var unknown []string
	chosen, leftOut := map[string]bool{}, map[string]string{}
	for _, name := range names {
		if n, _ := w.State.Resolve(name); n.BootsLocally() {
			return nil, fmt.Errorf("%w wipe of node %s: it %w, so no agent would erase it; leave it out, or first: "+
				"samara node set %[2]s --local-boot=false", fleet.ErrInvalid, name, fleet.ErrLocalBoot)
		}
		found, seen, ok := w.Inventory(name)
		if !ok && !seen.IsZero() {
			return nil, fmt.Errorf("%w wipe of node %s: it has more disks and partitions than a controller keeps; "+
				"erase them on the node itself", fleet.ErrInvalid, name)
		}
		if !ok {
			unknown = append(unknown, name)
		}
		n := WipeNode{name, wipeorder.Choose(found, confirmed), seen}
		for _, d := range n.Disks {
			chosen[d.Serial], leftOut[d.Serial] = chosen[d.Serial] || d.LeftOut == "", d.LeftOut
		}
		nodes = append(nodes, n)
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("disks of %s: %w; a node reports them when it boots with the agent of this release, "+
			"so boot it first", fleet.NodeRange(unknown), fleet.ErrNotFound)
	}
	for _, serial := range serials {
		switch {
		case chosen[serial]:
		case leftOut[serial] != "":
			return nil, fmt.Errorf("%w serial number %.80q: that disk is never erased: %s",
				fleet.ErrInvalid, serial, leftOut[serial])
		default:
			return nil, fmt.Errorf("%w serial number %.80q: it is of no disk of %s; --dry-run without it lists them",
				fleet.ErrInvalid, serial, fleet.NodeRange(names))
		}
	}
	return nodes, nil
}

// Cancel plans the end of those wipes of some nodes that are pending or have failed.
func (w Wipes) Cancel(names []string) WipePlan {
	var open, erasing, held []string
	nodes := []WipeNode{}
	for _, name := range names {
		last, ok := w.State.Wipe(name)
		status := wipestatus.StatusOf(last, w.Present(name))
		if !ok || !status.IsOpen() {
			continue
		}
		open, nodes = append(open, name), append(nodes, WipeNode{Name: name})
		switch status.State {
		case wipestatus.Erasing:
			erasing = append(erasing, name)
		case wipestatus.Failed, wipestatus.Postponed:
			held = append(held, name)
		}
	}
	if len(open) == 0 {
		return WipePlan{Nodes: nodes}
	}
	p := WipePlan{Command: fleet.CancelWipe{Nodes: open}, Nodes: nodes}
	if len(erasing) > 0 {
		p.Warnings = append(p.Warnings, fleet.NodeRange(erasing)+": erasing has begun, and is not stopped")
	}
	if len(held) > 0 {
		p.Warnings = append(p.Warnings, fleet.NodeRange(held)+": the next boot uses disks that were not erased")
	}
	return p
}

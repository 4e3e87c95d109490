package api

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
)

var (
	listWipes = Endpoint[None, []wipeorder.Status]{method: http.MethodGet, pattern: "/v1/wipes", allow: viewers,
		doc: "The last wipe of each node that has one, by node.", reads: consistentRead, query: []string{selectParam}}
	orderWipe = Endpoint[WipeRequest, WipeChange]{method: http.MethodPost, pattern: "/v1/wipes", allow: admins,
		doc:     "Have nodes erase the disks with some serial numbers at their next boot. A dry run lists the disks.",
		changes: true, limit: 2 * maxNodeList}
	cancelWipe = Endpoint[WipeRequest, WipeChange]{method: http.MethodPost, pattern: "/v1/wipes/cancel", allow: admins,
		doc: "End the wipes of nodes that are pending or have failed.", changes: true, limit: maxNodeList}
)

// A WipeRequest orders or cancels a wipe.
type WipeRequest struct {
	Select string `json:"select"` // nodes, as in package selection

	// Serials are the serial numbers of the disks to erase. Only a dry run may leave them out: it then chooses every
	// local disk that can be erased and is not removable.
	Serials []string `json:"serials,omitempty"`
}

// A WipeChange is the answer to a WipeRequest.
type WipeChange struct {
	Revision fleet.Revision `json:"revision"`
	DryRun   bool           `json:"dry_run,omitempty"`
	Nodes    []WipeNode     `json:"nodes"`
	Warnings []string       `json:"warnings,omitempty"`
}

// A WipeNode is a node of a WipeChange. Only an order has its disks.
type WipeNode struct {
	Name  string                 `json:"name"`
	Disks []wipeorder.DiskChoice `json:"disks,omitempty"`
	Seen  time.Time              `json:"seen,omitzero"` // when it last found them so
}

func (s *Server) listWipes(_ context.Context, r *Request, _ None) (all []wipeorder.Status, err error) {
	var names []string
	if query := r.URL.Query(); query.Has(selectParam) {
		names, err = s.selectNodes(r, query.Get(selectParam))
	} else {
		for w := range r.State.Wipes() {
			names = append(names, w.Node)
		}
	}
	all = []wipeorder.Status{}
	var without []string
	for _, name := range names {
		if w, ok := r.State.Wipe(name); ok {
			all = append(all, wipeorder.StatusOf(w, s.Journal.Present(name)))
		} else {
			without = append(without, name)
		}
	}
	if len(without) > 0 {
		r.warnings = append(r.warnings, fleet.NodeRange(without)+": no wipe was ordered")
	}
	return all, err
}

func (s *Server) orderWipe(ctx context.Context, r *Request, q WipeRequest) (WipeChange, error) {
	if len(q.Serials) == 0 && !r.DryRun {
		return WipeChange{}, fmt.Errorf("%w wipe: it confirms no serial number; a dry run lists them", fleet.ErrInvalid)
	}
	s.readNewest(ctx, r)
	nodes, err := s.disksToWipe(r, q)
	if err != nil {
		return WipeChange{}, err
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
			if err := s.checkReplacedWipe(r, one); err != nil {
				return WipeChange{}, err
			}
			order.Nodes = append(order.Nodes, one)
		case len(one.Skipped) > 0:
			return WipeChange{}, fmt.Errorf("%w wipe of node %s: none of its disks would be erased (%s); "+
				"leave the node out", fleet.ErrInvalid, n.Name, strings.Join(one.Skipped, "; "))
		default:
			diskless = append(diskless, n.Name)
		}
		if len(one.Skipped) > 0 {
			partial = append(partial, n.Name)
		}
	}
	if len(order.Nodes) == 0 {
		return WipeChange{}, fmt.Errorf("%w wipe of %s: there is no local disk to erase",
			fleet.ErrInvalid, fleet.NodeRange(diskless))
	}
	done, err := s.changeWipes(ctx, r, order, nodes)
	if len(partial) > 0 {
		done.Warnings = append(done.Warnings, fleet.NodeRange(partial)+": local disks are left out and keep their data")
	}
	if len(diskless) > 0 {
		done.Warnings = append(done.Warnings, fleet.NodeRange(diskless)+": there is no local disk to erase")
	}
	return done, err
}

// checkReplacedWipe refuses an order that would drop disks from the pending wipe of its node, or lose the result of a
// wipe that has begun. Disks that have failed may be dropped, with a warning: they may have left the machine.
func (s *Server) checkReplacedWipe(r *Request, next fleet.NodeWipe) error {
	w, _ := r.State.Wipe(next.Node)
	last := wipeorder.StatusOf(w, s.Journal.Present(next.Node))
	found, _, _ := s.Journal.Inventory(next.Node)
	dropped := strings.Join(last.Dropped(next.Disks, found), ",")
	switch {
	case last.State == wipeorder.Erasing, last.State == wipeorder.Unrecorded:
		return fmt.Errorf("node %s: %w by a wipe that has begun; wait for its result, which is shown by "+
			"samara node wipe %[1]s --status", next.Node, fleet.ErrInUse)
	case dropped == "":
	case last.State == wipeorder.Failed:
		r.warnings = append(r.warnings,
			fmt.Sprintf("node %s: the last wipe failed to erase %s, which this one leaves out", next.Node, dropped))
	default:
		return fmt.Errorf("node %s: %w by a pending wipe of %s, which this one would drop; name all disks with "+
			"--serial, or first run samara node wipe %[1]s --cancel", next.Node, fleet.ErrInUse, dropped)
	}
	return nil
}

// disksToWipe returns the disks of the nodes of a request. Each of its serial numbers must name a disk that is erased.
func (s *Server) disksToWipe(r *Request, q WipeRequest) (nodes []WipeNode, err error) {
	names, err := s.selectNodes(r, q.Select)
	if err != nil {
		return nil, err
	}
	var confirmed map[string]bool
	if len(q.Serials) > 0 {
		confirmed = map[string]bool{}
	}
	for _, serial := range q.Serials {
		confirmed[serial] = true
	}
	var unknown []string
	chosen, leftOut := map[string]bool{}, map[string]string{}
	for _, name := range names {
		found, seen, ok := s.Journal.Inventory(name)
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
	for _, serial := range q.Serials {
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

func (s *Server) cancelWipe(ctx context.Context, r *Request, q WipeRequest) (WipeChange, error) {
	if len(q.Serials) > 0 {
		return WipeChange{}, fmt.Errorf("%w request: a wipe is canceled for all disks of a node", fleet.ErrInvalid)
	}
	s.readNewest(ctx, r)
	names, err := s.selectNodes(r, q.Select)
	if err != nil {
		return WipeChange{}, err
	}
	var open, erasing, held []string
	nodes := []WipeNode{}
	for _, name := range names {
		w, ok := r.State.Wipe(name)
		status := wipeorder.StatusOf(w, s.Journal.Present(name))
		if !ok || !status.IsOpen() {
			continue
		}
		open, nodes = append(open, name), append(nodes, WipeNode{Name: name})
		switch status.State {
		case wipeorder.Erasing:
			erasing = append(erasing, name)
		case wipeorder.Failed, wipeorder.Postponed:
			held = append(held, name)
		}
	}
	if len(open) == 0 {
		return WipeChange{Revision: r.State.Revision(), DryRun: r.DryRun, Nodes: nodes}, nil
	}
	done, err := s.changeWipes(ctx, r, fleet.CancelWipe{Nodes: open}, nodes)
	if len(erasing) > 0 {
		done.Warnings = append(done.Warnings, fleet.NodeRange(erasing)+": erasing has begun, and is not stopped")
	}
	if len(held) > 0 {
		done.Warnings = append(done.Warnings, fleet.NodeRange(held)+": the next boot uses disks that were not erased")
	}
	return done, err
}

func (s *Server) changeWipes(ctx context.Context, r *Request, c fleet.Command, nodes []WipeNode) (WipeChange, error) {
	done, err := s.Change(ctx, r, c)
	return WipeChange{done.Revision, done.DryRun, nodes, done.Warnings}, err
}

// Wipes returns the last wipe of each selected node that has one.
func (c *Client) Wipes(ctx context.Context, selection string) ([]wipeorder.Status, error) {
	return read(ctx, c, listWipes, url.Values{selectParam: {selection}})
}

// OrderWipe has nodes erase disks at their next boot.
func (c *Client) OrderWipe(ctx context.Context, r WipeRequest, o ChangeOptions) (WipeChange, error) {
	return change(ctx, c, orderWipe, r, o)
}

// CancelWipe ends the wipes of the selected nodes that are pending or have failed.
func (c *Client) CancelWipe(ctx context.Context, selection string, o ChangeOptions) (WipeChange, error) {
	return change(ctx, c, cancelWipe, WipeRequest{Select: selection}, o)
}

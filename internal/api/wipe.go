package api

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
	"github.com/samara-hpc/samara/internal/monitor"
)

var (
	listWipes = Endpoint[None, []wipestatus.WipeStatus]{route: "GET /v1/wipes", allow: viewers, reads: consistentRead,
		query: []Parameter{selectParam},
		doc:   "The last wipe of each node that has one, by node."}
	OrderWipe = Endpoint[WipeRequest, WipeChange]{route: "POST /v1/wipes", allow: admins, changes: true,
		limit: 2 * maxNodeList,
		doc:   "Have nodes erase the disks with some serial numbers at their next boot. A dry run lists the disks."}
	CancelWipe = Endpoint[WipeRequest, WipeChange]{route: "POST /v1/wipes/cancel", allow: admins, changes: true,
		limit: maxNodeList,
		doc:   "End the wipes of nodes that are pending or have failed."}
)

// A WipeHandler orders and cancels the erasure of disks.
type WipeHandler struct {
	Changer *Changer
	View    *monitor.View
}

// Routes implements Handler.
func (h WipeHandler) Routes() []Route {
	return []Route{listWipes.Bind(h.listWipes), OrderWipe.Bind(h.orderWipe), CancelWipe.Bind(h.cancelWipe)}
}

// A WipeRequest orders or cancels a wipe.
type WipeRequest struct {
	Select string `json:"select"` // nodes, as in package selection

	// Serials are the serial numbers of the disks to erase. Only a dry run may leave them out: it then chooses every
	// local disk that can be erased and is not removable.
	Serials []string `json:"serials,omitempty"`
}

// A WipeChange is the answer to a WipeRequest.
type WipeChange struct {
	Revision fleet.Revision       `json:"revision"`
	DryRun   bool                 `json:"dry_run,omitempty"`
	Nodes    []diskcheck.WipeNode `json:"nodes"`
	Warnings []string             `json:"warnings,omitempty"`
}

func (h WipeHandler) listWipes(_ context.Context, r *Request, _ None) (all []wipestatus.WipeStatus, err error) {
	var names []string
	if r.Has(selectParam) {
		names, err = r.selectNodes(r.Param(selectParam))
	} else {
		for w := range r.State.Wipes() {
			names = append(names, w.Node)
		}
	}
	all = []wipestatus.WipeStatus{}
	var without []string
	for _, name := range names {
		if w, ok := r.State.Wipe(name); ok {
			all = append(all, wipestatus.StatusOf(w, h.View.Present(name)))
		} else {
			without = append(without, name)
		}
	}
	if len(without) > 0 {
		r.warnings = append(r.warnings, fleet.NodeRange(without)+": no wipe was ordered")
	}
	return all, err
}

func (h WipeHandler) orderWipe(ctx context.Context, r *Request, q WipeRequest) (WipeChange, error) {
	if len(q.Serials) == 0 && !r.DryRun {
		return WipeChange{}, fmt.Errorf("%w wipe: it confirms no serial number; a dry run lists them", fleet.ErrInvalid)
	}
	r.readNewest(ctx)
	names, err := r.selectNodes(q.Select)
	if err != nil {
		return WipeChange{}, err
	}
	plan, err := h.wipes(r).Order(names, q.Serials)
	if err != nil {
		return WipeChange{}, err
	}
	return h.changeWipes(ctx, r, plan)
}

func (h WipeHandler) cancelWipe(ctx context.Context, r *Request, q WipeRequest) (WipeChange, error) {
	if len(q.Serials) > 0 {
		return WipeChange{}, fmt.Errorf("%w request: a wipe is canceled for all disks of a node", fleet.ErrInvalid)
	}
	r.readNewest(ctx)
	names, err := r.selectNodes(q.Select)
	if err != nil {
		return WipeChange{}, err
	}
	return h.changeWipes(ctx, r, h.wipes(r).Cancel(names))
}

func (h WipeHandler) wipes(r *Request) diskcheck.Wipes {
	return diskcheck.Wipes{State: r.State, Inventory: h.View.Inventory, Present: h.View.Present}
}

func (h WipeHandler) changeWipes(ctx context.Context, r *Request, plan diskcheck.WipePlan) (WipeChange, error) {
	if plan.Command == nil {
		return WipeChange{Revision: r.State.Revision(), DryRun: r.DryRun, Nodes: plan.Nodes}, nil
	}
	r.warnings = append(r.warnings, plan.Dropped...)
	done, err := h.Changer.Change(ctx, r, plan.Command)
	return WipeChange{done.Revision, done.DryRun, plan.Nodes, append(done.Warnings, plan.Warnings...)}, err
}

// Wipes returns the last wipe of each selected node that has one.
func (c *Client) Wipes(ctx context.Context, selection string) ([]wipestatus.WipeStatus, error) {
	return listWipes.Query(ctx, c, selectParam.Is(selection))
}

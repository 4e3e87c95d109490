package api

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/config/hardware"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// A HardwareRequest gives nodes the hardware that they found as their settings.
type HardwareRequest struct {
	Select string `json:"select"` // nodes as in package selection
}

func (h HardwareHandler) fillHardware(ctx context.Context, r *Request, body HardwareRequest) (Change, error) {
	var warnings []string
	fill := func(state fleet.State) (edit fleet.Edit, _ []fleet.Condition, err error) {
		names, err := r.selectNodes(body.Select)
		if err != nil {
			return edit, nil, err
		}
		latest := h.View.Latest()
		reports := make([]hardware.Report, len(names))
		for i, name := range names {
			reports[i] = hardware.Report{Node: name, Found: latest[name].Health.Hardware}
		}
		edit, warnings, err = hardware.Fill(state, reports, state.Format())
		return edit, state.Unchanged(edit, fleet.MaxConditions/2), err
	}
	done, err := h.Changer.ChangeConfig(ctx, r, EditOptions{Manager: fleet.ByHardwareFill}, fill)
	done.Warnings = append(warnings, done.Warnings...)
	return done, err
}

var detailParam = textParameter("detail", "what to add for each machine; may be repeated",
	DetailParts, DetailSettings, DetailDifferences)

// The values of detailParam.
const (
	DetailParts       = "parts"
	DetailSettings    = "settings"
	DetailDifferences = "differences"
)

// MaxDetailedNodes bounds the nodes of a request for details, of which each node has hundreds.
const MaxDetailedNodes = 256

// The endpoints of the inventory. Viewers may not refresh it, for the reasons of CheckPower.
var (
	listHardware = Endpoint[None, []inventory.View]{
		route: "GET /v1/hardware", allow: viewers, scoped: true, reads: consistentRead,
		query: []Parameter{selectParam, detailParam},
		doc:   "The machines of all nodes, or of the selected ones. For up to 256: parts, settings or differences.",
	}
	ListOutliers = Endpoint[None, inventory.Outliers]{
		route: "GET /v1/hardware/outliers", allow: viewers, scoped: true, reads: consistentRead,
		query: []Parameter{selectParam},
		doc:   "The machines that differ from the others of their model, among all nodes or the selected ones.",
	}
	RefreshHardware = ProgressEndpoint[RefreshHardwareRequest, []power.Result]{
		route: "POST /v1/hardware/refresh", allow: technicians, scoped: true, readOnly: true, limit: maxNodeList,
		doc: "Read the inventory and the BIOS settings from the BMCs of nodes now. The answer is lines of JSON. " +
			"Technicians may do that for nodes in maintenance.",
	}
	CopyBaseline = Endpoint[BaselineRequest, Change]{
		route: "POST /v1/config/baseline", allow: operators, changes: true, edits: true,
		doc: "Give a profile the firmware versions and BIOS settings of a node's machine.",
	}
	AgentParts = Endpoint[fleet.Parts, None]{
		route: "POST " + fleet.AgentPartsPath, allow: nodes, limit: maxReport,
		doc: "Deliver the parts of the node's machine.",
	}
	PeerHardware = Endpoint[None, Readings]{
		route: "GET /v1/peer/hardware", allow: controllers, query: []Parameter{AfterParam},
		doc: "The readings of machines that a controller has taken after a cursor; one page.",
	}
	PeerRefreshHardware = ProgressEndpoint[RefreshHardwareRequest, []power.Result]{
		route: "POST /v1/peer/hardware/refresh", allow: controllers, limit: maxNodeList,
		doc: "Read the BMCs of nodes now, for a controller that does not lead. The answer is lines of JSON.",
	}
	FillHardware = Endpoint[HardwareRequest, Change]{
		route: "POST /v1/config/hardware", allow: operators, changes: true, edits: true,
		doc: "Set the hardware of nodes to what each found at its last boot. A warning names those without a report.",
	}
)

// A HardwareHandler serves the inventory, the settings that are copied from it, the faults of parts, and the requests
// for new parts.
type HardwareHandler struct {
	Changer   *Changer
	View      *monitor.View
	Inventory *inventory.Store
}

// Routes implements Handler.
func (h HardwareHandler) Routes() []Route {
	return []Route{
		listHardware.Bind(h.listHardware),
		ListOutliers.Bind(h.listOutliers),
		CopyBaseline.Bind(h.copyBaseline),
		FillHardware.Bind(h.fillHardware),
		RequestReplacement.Bind(h.requestReplacement),
		CancelReplacement.Bind(h.cancelReplacement),
		ConfirmReplacement.Bind(h.confirmReplacement),
		ListFaults.Bind(h.listFaults),
		ClearFaults.Bind(h.clearFaults),
	}
}

// A RefreshHardwareRequest names the nodes whose BMCs are to be read.
type RefreshHardwareRequest struct {
	Nodes []string `json:"nodes"`
}

func (q *RefreshHardwareRequest) validate(r *Request) error {
	if !r.route.allow.forUsers() { // the controller that asks has authorized its user
		return nil
	}
	a := r.action()
	a.Nodes, a.InMaintenance = q.Nodes, true
	_, err := r.decide(*a)
	return err
}

// A BaselineRequest copies the baseline of a profile from the machine of a node.
type BaselineRequest struct {
	Node    string `json:"node"`
	Profile string `json:"profile"`
}

// Readings is a page of a controller's inventory.
type Readings struct {
	inventory.Batch
	Next string `json:"next"` // the cursor for the next request
}

// machinesAsked returns the nodes in the selection of a request, or else all. There may be none.
func (r *Request) machinesAsked() (names []string, err error) {
	if r.Has(selectParam) {
		names, err = r.chooseNodes(r.Param(selectParam), patch.MatchNodes)
		for _, name := range names {
			if _, exists := r.State.Node(name); !exists {
				return nil, fmt.Errorf("node %s: %w", name, fleet.ErrNotFound)
			}
		}
		return names, err
	}
	return r.ownNodes(), nil
}

func (h HardwareHandler) listHardware(_ context.Context, r *Request, _ None) ([]inventory.View, error) {
	names, err := r.machinesAsked()
	details := r.URL.Query()[detailParam.Name]
	if err != nil {
		return nil, err
	}
	if len(details) > 0 && len(names) > MaxDetailedNodes {
		return nil, fmt.Errorf("%w request for the details of %d nodes: ask for at most %d at a time",
			fleet.ErrInvalid, len(names), MaxDetailedNodes)
	}
	views, baselines := make([]inventory.View, len(names)), h.Inventory.Assess()
	for i, name := range names {
		m, v := h.Inventory.Machine(name), &views[i]
		*v = m.View(name)
		v.Baseline = baselines.StatusOf(name)
		for _, detail := range details {
			switch detail {
			case DetailParts:
				v.Parts = m.Parts()
			case DetailSettings:
				v.Settings = m.Settings()
			case DetailDifferences:
				v.Differences = baselines.Differences[name]
			default:
				return nil, fmt.Errorf("%w detail %.40q: want parts, settings or differences", fleet.ErrInvalid, detail)
			}
		}
	}
	return views, nil
}

func (h HardwareHandler) listOutliers(_ context.Context, r *Request, _ None) (inventory.Outliers, error) {
	names, err := r.machinesAsked()
	return inventory.FindOutliers(names, h.Inventory.Machine), err
}

func (h HardwareHandler) copyBaseline(ctx context.Context, r *Request, q BaselineRequest) (Change, error) {
	var warnings []string
	compute := func(state fleet.State) (fleet.Edit, []fleet.Condition, error) {
		edit, left, err := inventory.CopyBaseline(state, q.Node, q.Profile, h.Inventory.Machine)
		warnings = left
		return edit, state.Unchanged(edit, fleet.MaxConditions/2), err
	}
	done, err := h.Changer.ChangeConfig(ctx, r, EditOptions{}, compute)
	done.Warnings = append(warnings, done.Warnings...)
	return done, err
}

// Hardware returns the machines of the nodes in a selection, or of all if that is "".
func (c *Client) Hardware(ctx context.Context, selection string, details ...string) ([]inventory.View, error) {
	return listHardware.Query(ctx, c, params{selectParam: selection, detailParam: details}.query())
}

// Readings returns the readings that another controller has taken after the Next of an earlier answer.
func (c *PeerClient) Readings(ctx context.Context, address, after string) (Readings, error) {
	return callPeer[Readings](ctx, c.streams, address, newRequest(PeerHardware, None{}, AfterParam.Is(after)))
}

// RefreshHardware has another controller read the BMCs of some nodes.
func (c *PeerClient) RefreshHardware(
	ctx context.Context, address string, r RefreshHardwareRequest, progress func(Progress),
) ([]power.Result, error) {
	request := newRequest(PeerRefreshHardware, r, nil)
	request.To = address
	return callWithProgress[[]power.Result](ctx, c.streams, request, progress)
}

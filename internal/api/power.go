package api

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// A PowerRequest asks for an action on the machines of nodes.
type PowerRequest struct {
	Nodes  []string     `json:"nodes"`
	Action power.Action `json:"action"` // also PowerReboot

	Force bool `json:"force,omitempty"` // also switch machines whose firmware is being updated

	// Boots are those of the action's plan. A node whose boot has ended since then is left alone, so the request may be
	// sent again. Only a reboot, a cycle and a reset take them.
	Boots string `json:"boots,omitempty"`
	ID    string `json:"-"` // that the client has chosen, if any
}

func (q *PowerRequest) validate(r *Request) error {
	q.ID = r.Header.Get(client.RequestIDHeader)
	return r.permitNodes(q.Nodes)
}

// PowerReboot asks running nodes to reboot, and the BMCs of the others to switch them off and on.
const PowerReboot = powerplan.Reboot

// PowerNodes is the endpoint for power.
var PowerNodes = ProgressEndpoint[PowerRequest, []power.Result]{
	route: "POST /v1/power", allow: technicians, scoped: true, limit: maxNodeList,
	doc: "Switch machines or their lamps on or off by their BMCs, read whether they are on, or reboot nodes. " +
		"The answer is lines of JSON.",
}

// Power performs an action on the machines of nodes, and returns the results in their order. It calls progress meanwhile.
// If the answer to an action that switches breaks off, the error wraps fleet.ErrUncertain.
func (c *Client) Power(ctx context.Context, r PowerRequest, progress func(Progress)) ([]power.Result, error) {
	request := newRequest(PowerNodes, r, nil)
	request.ReadOnly = r.Action == power.Status || r.Action == power.Certificate
	resp, err := c.Do(ctx, request)
	if err != nil {
		return nil, err
	}
	results, err := readProgress[[]power.Result](resp, progress)
	refused := errors.As(err, new(*fleet.Error)) && !client.Temporary(err)
	if err != nil && !refused && !request.ReadOnly {
		err = fmt.Errorf("%w: %w", fleet.ErrUncertain, err)
	}
	return results, err
}

// A PowerPlanRequest asks for the preview of a power action.
type PowerPlanRequest struct {
	Select string       `json:"select"` // nodes, as in package selection
	Action power.Action `json:"action"` // also PowerReboot
}

var PlanPower = Endpoint[PowerPlanRequest, powerplan.PowerPlan]{
	route: "POST /v1/power/plan", allow: viewers, scoped: true, readOnly: true, limit: maxNodeList,
	doc: "Preview a power action: its nodes, warnings, question and command. Nothing is sent to a BMC.",
}

// A PowerPlanHandler previews power actions. The controller answers the routes that reach BMCs.
type PowerPlanHandler struct {
	View  *monitor.View
	Clock func() observe.Stamp // of the journal; if it is nil, plans name no boots
}

// Routes implements Handler.
func (h PowerPlanHandler) Routes() []Route { return []Route{PlanPower.Bind(h.planPower)} }

// planPower reads this controller's replica, since power actions work without a quorum.
func (h PowerPlanHandler) planPower(ctx context.Context, r *Request, q PowerPlanRequest) (powerplan.PowerPlan, error) {
	if err := powerplan.CheckAction(q.Action); err != nil {
		return powerplan.PowerPlan{}, err
	}
	names, err := r.selectNodes(q.Select)
	if err != nil {
		return powerplan.PowerPlan{}, err
	}
	var spared powerplan.Spared
	if powerplan.Boots(q.Action) {
		spared = powerplan.SpareMaintenance(r.State, q.Select, names)
		names = slices.DeleteFunc(names, func(node string) bool { return spared.LeftOut[node] != "" })
	}
	named, err := r.nodesNamed(names)
	if err != nil {
		return powerplan.PowerPlan{}, err
	}
	nodes := viewNodes(h.View.Nodes(r.State), r.resolve(slices.Values(named)), len(named))
	var losses []string
	if powerplan.Boots(q.Action) {
		losses = h.View.Disks().Losses(ctx, r.State, names)
	}
	cluster := h.View.Operations(r.State)
	oversteps := slices.Concat(spared.Warnings, cluster.Oversteps(q.Action, names), cluster.Hazards(q.Action, names))
	plan := powerplan.New(q.Action, q.Select, nodes, append(losses, oversteps...))
	plan.Oversteps = oversteps
	if powerplan.Restarts(q.Action) && h.Clock != nil {
		plan.Boots = h.Clock().Name()
	}
	for _, node := range slices.SortedFunc(maps.Keys(spared.LeftOut), hostlist.Compare) {
		plan.LeftOut = append(plan.LeftOut, power.Result{Node: node, Warning: spared.LeftOut[node]})
	}
	return plan, nil
}

// A PowerCheckRequest asks what the BMCs of nodes offer.
type PowerCheckRequest struct {
	Nodes []string `json:"nodes"`
}

func (q *PowerCheckRequest) validate(r *Request) error { return r.permitNodes(q.Nodes) }

// CheckPower is the endpoint that checks BMCs. It changes nothing, but viewers may not use it: it logs in with the
// BMCs' passwords, tells whether they are right, and keeps the BMCs busy.
var CheckPower = ProgressEndpoint[PowerCheckRequest, []power.Check]{
	route: "POST /v1/power/check", allow: technicians, scoped: true, readOnly: true, limit: maxNodeList,
	doc: "Ask BMCs what power actions and the console would use, and switch nothing. The answer is lines of JSON.",
}

// A SensorsRequest asks for the sensors of nodes, and the last entries of their event logs.
type SensorsRequest struct {
	Nodes  []string `json:"nodes"`            // at most MaxSensorNodes
	Events int      `json:"events,omitempty"` // of each node, at most sensors.MaxEvents
}

func (q *SensorsRequest) validate(r *Request) error { return r.permitNodes(q.Nodes) }

// MaxSensorNodes bounds a SensorsRequest, whose answer is one line with hundreds of readings for each node.
const MaxSensorNodes = 512

// ReadSensors is the endpoint for sensors. Viewers may not use it, for the reasons of CheckPower.
var ReadSensors = ProgressEndpoint[SensorsRequest, []sensors.Sensors]{
	route: "POST /v1/power/sensors", allow: technicians, scoped: true, readOnly: true, limit: maxNodeList,
	doc: "Read sensors and event logs from the BMCs of up to 512 nodes. The answer is lines of JSON.",
}

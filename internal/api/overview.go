package api

import (
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

var getOverview = RawEndpoint[OverviewLine]{route: "GET /v1/overview", allow: viewers, scoped: true,
	query: []Parameter{selectParam},
	doc:   "The whole cluster in brief, and then each second what has changed: lines of JSON. It needs no quorum."}

// An OverviewHandler serves the dashboard's overview and its table of nodes. All clients share the latest snapshot,
// so their cost grows with the number of nodes, and hardly with the number of clients.
type OverviewHandler struct {
	Store       Store
	View        *monitor.View
	Inventory   *inventory.Store
	Swarms      Swarms
	Controllers func() []ControllerView

	mu     sync.Mutex
	latest snapshot
}

// Routes implements Handler.
func (h *OverviewHandler) Routes() []Route {
	return []Route{
		getOverview.Bind(h.overview),
		getTable.Bind(h.nodeTable),
		listColumns.Bind(h.listColumns),
		searchNodes.Bind(h.searchNodes),
	}
}

// An OverviewLine is one line of the overview. The first one has all parts; later ones have those that have changed.
type OverviewLine struct {
	Time  time.Time    `json:"time"`            // by the controller's clock
	Error *fleet.Error `json:"error,omitempty"` // why this is the last line

	Racks []nodestate.Rack  `json:"racks,omitzero"` // a node that they lack does not exist any more
	Cells []nodestate.Group `json:"cells,omitzero"` // only those that have changed

	Summary     *OverviewSummary      `json:"summary,omitzero"`
	Selection   *OverviewSelection    `json:"selection,omitzero"` // if the request has one
	Controllers []ControllerView      `json:"controllers,omitzero"`
	Rollouts    []rollout.Description `json:"rollouts,omitzero"`   // that have not ended
	Operations  []rollout.Description `json:"operations,omitzero"` // the others that have not ended
	Downloads   []Download            `json:"downloads,omitzero"`  // of the image versions that nodes fetch now
	Phases      []nodestate.PhaseTime `json:"phases,omitzero"`     // of the latest boots

	// Problems come last, since the dashboard's port compresses only what precedes them.
	Problems []OverviewProblem `json:"problems,omitzero"`
}

// An OverviewSummary is the part of a Status that does not grow with the cluster.
type OverviewSummary struct {
	Cluster  string         `json:"cluster"`
	ID       string         `json:"id"`     // of the controller that answers
	Leader   string         `json:"leader"` // "" if changes cannot be committed
	HA       string         `json:"ha,omitempty"`
	Revision fleet.Revision `json:"revision"`
	Silenced int            `json:"silenced"` // problems that silences hide
}

// An OverviewSelection is the result of the request's selection. It is evaluated again for each line.
type OverviewSelection struct {
	Nodes    int      `json:"nodes"`
	Warnings []string `json:"warnings,omitempty"`
	Error    string   `json:"error,omitempty"` // why it is not applied
}

// An OverviewProblem is a Problem with only the first of its nodes. If it has more, its remedies lack their commands
// and bodies, which GET /v1/problems has.
type OverviewProblem struct {
	problem.Problem
	NodeCount int    `json:"node_count"`
	Select    string `json:"select,omitempty"` // a selection of all its nodes, unless that is very long
}

// A Download is the part of a SwarmView that does not grow with the cluster.
type Download struct {
	Image fleet.ImageRef     `json:"image"`
	Nodes tracker.SwarmNodes `json:"nodes"`
	Rate  int64              `json:"rate"` // bytes per second that all nodes receive
	ETA   time.Duration      `json:"eta_ns,omitempty"`

	ControllerRate int64 `json:"controller_rate"` // bytes per second that all controllers send
}

// overview sends lines until the client disconnects, its access ends, or the controller shuts down.
func (h *OverviewHandler) overview(w http.ResponseWriter, r *Request) error {
	release, err := r.slots.overviews.acquire()
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := shutdownContext(r.Context())
	defer cancel()
	lines, err := beginLines(w, linesType, cancel)
	if err != nil {
		return err
	}
	var sent picture
	for ctx.Err() == nil {
		snapshot := h.snapshot(ctx)
		c, limit, err := r.authorizeAgain(h.Store.State())
		if err != nil {
			lines.write(OverviewLine{Time: snapshot.Time, Error: encodeError(err)})
			return nil
		}
		snapshot.cluster.Observed = r.maskedObserver(snapshot.cluster.Observed)
		now := snapshot.limitedTo(limit).pictureFor(c, r.Param(selectParam))
		lines.write(now.since(sent))
		sent = now
		_ = retry.Sleep(ctx, time.Until(snapshot.staleAt))
	}
	if err := r.lostAccess(); err != nil {
		lines.write(OverviewLine{Time: r.now().UTC(), Error: encodeError(err)})
	}
	return nil
}

// A picture is all that one client of the overview knows. Its Cells are in grid.
type picture struct {
	OverviewLine
	grid nodestate.Grid
}

// since returns the line that leads from an earlier picture to p.
func (p picture) since(earlier picture) OverviewLine {
	return OverviewLine{
		Time:        p.Time,
		Racks:       ifChanged(earlier.Racks, p.Racks),
		Cells:       p.grid.Since(earlier.grid),
		Summary:     ifChanged(earlier.Summary, p.Summary),
		Selection:   ifChanged(earlier.Selection, p.Selection),
		Problems:    ifChanged(earlier.Problems, p.Problems),
		Controllers: ifChanged(earlier.Controllers, p.Controllers),
		Rollouts:    ifChanged(earlier.Rollouts, p.Rollouts),
		Operations:  ifChanged(earlier.Operations, p.Operations),
		Downloads:   ifChanged(earlier.Downloads, p.Downloads),
		Phases:      ifChanged(earlier.Phases, p.Phases),
	}
}

// ifChanged returns is, or the zero value if it equals was. A list that has become empty must not be nil.
func ifChanged[T any](was, is T) (changed T) {
	if !reflect.DeepEqual(was, is) {
		changed = is
	}
	return changed
}

package api

import (
	"context"
	"fmt"
	"iter"
	"net/url"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/overlay"
)

// NodeDisks are the disks of some nodes, and what their next boots do with them.
type NodeDisks struct {
	Enabled bool                 `json:"enabled"` // if not, the forecasts are for the time after disks are switched on
	Nodes   []diskcheck.Forecast `json:"nodes"`

	// Losses are warnings about pending wipes, and about data that waits for a release. An answer with them has
	// no Nodes.
	Losses []string `json:"losses,omitempty"`
}

// A DiskSwitchRequest switches the disk settings and root modes of all nodes on or off.
type DiskSwitchRequest struct {
	Enabled bool `json:"enabled"`

	// Shown is the revision of a dry run. The request fails if the history has a later change, also of images or holds.
	Shown fleet.Revision `json:"shown,omitempty"`
}

// A DiskSwitch is the answer to a DiskSwitchRequest.
type DiskSwitch struct {
	Change
	Enabled bool             `json:"enabled"`
	Was     bool             `json:"was"`
	Notes   []diskcheck.Note `json:"notes"` // what changes at the next boot of nodes, the gravest first
}

// A DiskReleaseRequest releases the data that the wipe settings of nodes would erase and may not.
type DiskReleaseRequest struct {
	Select string `json:"select"`           // nodes, as in package selection
	Cancel bool   `json:"cancel,omitempty"` // ends their releases instead
}

// A DiskReleaseResult is the answer to a DiskReleaseRequest. The id of its harm stands for exactly the listed data.
type DiskReleaseResult struct {
	Change
	Nodes []diskcheck.ReleaseNode `json:"nodes"`
}

var (
	ReleaseDisks = Endpoint[DiskReleaseRequest, DiskReleaseResult]{
		route: "POST /v1/disks/release", allow: admins, changes: true, limit: maxNodeList,
		doc: "Let the wipe settings of nodes erase the data that is on their disks now. A dry run lists that data.",
	}
	listDisks = Endpoint[None, NodeDisks]{
		route: "GET /v1/disks", allow: viewers, scoped: true, reads: consistentRead,
		query: []Parameter{selectParam, lossesParam},
		doc:   "The disks that all nodes or the selected ones last reported, and what their next boots do with them.",
	}
	SwitchDisks = Endpoint[DiskSwitchRequest, DiskSwitch]{
		route: "POST /v1/cluster/disks", allow: admins, reads: consistentRead, changes: true, edits: true,
		doc: "Switch the disk settings and root modes of all nodes on or off. The answer has what their next boots do.",
	}
)

// A DiskHandler serves the local disks of nodes.
type DiskHandler struct {
	Changer *Changer
	View    *monitor.View
}

// Routes implements Handler.
func (h DiskHandler) Routes() []Route {
	return []Route{listDisks.Bind(h.listDisks), SwitchDisks.Bind(h.switchDisks), ReleaseDisks.Bind(h.releaseDisks)}
}

// NodeDisks returns the disks of the selected nodes, and what their next boots do with them.
func (c *Client) NodeDisks(ctx context.Context, selection string) (NodeDisks, error) {
	return listDisks.Query(ctx, c, selectParam.Is(selection))
}

// forecasts takes as long as it needs: an image is verified before it is read for the first time.
func (h DiskHandler) forecasts(ctx context.Context, s fleet.State, nodes []string) ([]diskcheck.Forecast, error) {
	defer patience.Step(ctx, "check disks")()
	all := h.View.Disks().Forecasts(ctx, s, nodes)
	return all, ctx.Err()
}

func (h DiskHandler) listDisks(ctx context.Context, r *Request, _ None) (d NodeDisks, err error) {
	names, err := r.selectedOrOwn()
	if err == nil {
		_, err = r.nodesNamed(names)
	}
	if err != nil {
		return d, err
	}
	d.Enabled = r.State.DisksEnabled()
	if only, err := r.Flag(lossesParam); only || err != nil {
		d.Nodes, d.Losses = []diskcheck.Forecast{}, h.View.Disks().Losses(ctx, r.State, names)
		return d, err
	}
	d.Nodes, err = h.forecasts(ctx, r.State, names)
	for i, f := range d.Nodes {
		if b := h.View.Present(f.Name); !b.IsSilent(r.now()) {
			d.Nodes[i].Running = b.Disks
		}
	}
	return d, err
}

func (h DiskHandler) switchDisks(ctx context.Context, r *Request, q DiskSwitchRequest) (DiskSwitch, error) {
	done := DiskSwitch{Enabled: q.Enabled, Was: r.State.DisksEnabled(), Notes: []diskcheck.Note{}}
	if done.Was == q.Enabled { // which must not raise the format
		done.Change = r.unchanged()
		return done, nil
	}
	if last := r.State.LastChange(); q.Shown != 0 && last > q.Shown {
		const text = "cluster %w: revision %d changed it after revision %d; look at it again"
		return done, fmt.Errorf(text, fleet.ErrConflict, last, q.Shown)
	}
	o := EditOptions{Options: precheck.Options{Restores: true}} // nodes have lived with their settings
	unchanged := fleet.Condition{Revision: r.State.Revision()}
	command := fleet.EnableDisks{Enabled: q.Enabled}
	change, err := rules.NewChange(r.State, fleet.Entry{Command: command})
	if err != nil {
		return done, err
	}
	switched := diskcheck.Change{Before: r.State, After: change.After, Nodes: change.Nodes}
	harms, releases := h.View.Disks().Erasures(switched)
	if err := r.refuseHarms(harms...); err != nil {
		return done, err
	}
	command.Releases = releases
	released, err := diskcheck.WithReleases(r.State, releases)
	if err != nil {
		return done, err
	}
	all, err := h.forecasts(ctx, released, overlay.NodeNames(r.State))
	if err != nil {
		return done, err
	}
	done.Notes = append(done.Notes, diskcheck.Summarize(all, q.Enabled)...)
	done.Change, err = h.Changer.propose(ctx, r, o, command, unchanged)
	done.Harms = append(done.Harms, harms...)
	field := Field{Name: "disks_enabled", Was: fmt.Sprint(done.Was), Is: fmt.Sprint(q.Enabled)}
	done.Changed = []Difference{{Kind: fleet.ObjectCluster, Action: "set", Fields: []Field{field}}}
	return done, err
}

func (h DiskHandler) releaseDisks(ctx context.Context, r *Request, q DiskReleaseRequest) (DiskReleaseResult, error) {
	r.readNewest(ctx)
	done := DiskReleaseResult{Change: r.unchanged(), Nodes: []diskcheck.ReleaseNode{}}
	names, err := r.selectNodes(q.Select)
	if err != nil {
		return done, err
	}
	var command fleet.ReleaseDisks
	var harms []fleet.Harm
	if q.Cancel {
		for _, name := range names {
			if r.State.ReleasedData(name) != nil {
				command.Nodes = append(command.Nodes, fleet.DiskRelease{Node: name})
				done.Nodes = append(done.Nodes, diskcheck.ReleaseNode{Name: name})
			}
		}
	} else if nodes, release, loss := h.View.Disks().PlanRelease(r.State, names); nodes != nil {
		done.Nodes, command, harms = nodes, release, []fleet.Harm{loss}
	}
	if err := r.refuseHarms(harms...); err != nil || len(done.Nodes) == 0 {
		return done, err
	}
	done.Change, err = h.Changer.Change(ctx, r, command)
	done.Harms = harms
	return done, err
}

// warnOfDisksOff adds a warning to the answer if the disk layout of one of some resolved nodes is not applied.
func (r *Request) warnOfDisksOff(nodes iter.Seq[fleet.Node]) {
	if names := problem.AwaitingDisks(r.State, nodes); len(names) > 0 {
		r.warnings = append(r.warnings, fmt.Sprintf("the disk settings of %s are %s; %s",
			fleet.FoldNames(names), difference.DisksOff, difference.HowToEnableDisks))
	}
}

// rollbackDisksWarning returns a warning if disks were switched on or off after a revision, or nothing.
func rollbackDisksWarning(state fleet.State, rev fleet.Revision) []string {
	switch {
	case !rollout.DisksSwitchedSince(state, rev):
		return nil
	case state.DisksEnabled():
		return []string{fmt.Sprintf("disks stay on: at revision %d they were off; samara disks disable", rev)}
	}
	return []string{fmt.Sprintf("disks stay off: at revision %d they were on; samara disks enable", rev)}
}

var lossesParam = flagParameter("losses", "answer only with warnings about wipes and about unreleased data")

// BootLosses returns NodeDisks.Losses of the selected nodes.
func (c *Client) BootLosses(ctx context.Context, selection string) ([]string, error) {
	d, err := listDisks.Query(ctx, c, url.Values{selectParam.Name: {selection}, lossesParam.Name: {"1"}})
	return d.Losses, err
}

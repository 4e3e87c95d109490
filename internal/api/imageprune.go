package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/prune"
	"github.com/samara-hpc/samara/internal/monitor"
)

var PruneImages = Endpoint[PruneRequest, Pruned]{
	route: "POST /v1/images/prune", allow: operators, changes: true,
	doc: "Delete the versions of images that a policy selects, except those that nodes run or may return to.",
}

// A PruneHandler deletes old versions of images.
type PruneHandler struct {
	Changer *Changer
	View    *monitor.View
	Started time.Time // when this controller started
	// SharedBytes returns by how much the sizes of some blobs exceed their space on this controller's disk.
	SharedBytes func([]fleet.Blob) int64
}

// Routes implements Handler.
func (h PruneHandler) Routes() []Route { return []Route{PruneImages.Bind(h.pruneImages)} }

// A PruneRequest asks to delete versions of images.
type PruneRequest struct {
	prune.Policy

	// Planned and Confirmed are the revision and the deleted versions of a dry run that a user has agreed to. If they
	// are set, the request fails with fleet.ErrConflict unless that plan still holds.
	Planned   fleet.Revision   `json:"planned,omitempty"`
	Confirmed []fleet.ImageRef `json:"confirmed,omitempty"`
}

// Pruned is the answer to a PruneRequest.
type Pruned struct {
	prune.Plan
	Revision fleet.Revision `json:"revision"` // as in Change
	DryRun   bool           `json:"dry_run,omitempty"`
	Warnings []string       `json:"warnings,omitempty"`
}

func (h PruneHandler) pruneImages(ctx context.Context, r *Request, body PruneRequest) (Pruned, error) {
	if wait := fleet.ReportsWithin - time.Since(h.Started); wait > 0 {
		return Pruned{}, fmt.Errorf("%w: this controller has just started, and cannot know yet what nodes run; "+
			"try again in %s", fleet.ErrUnavailable, wait.Truncate(time.Second)+time.Second)
	}
	r.readNewest(ctx)
	r.rewindIfRepeated()
	plan, err := prune.New(r.State, body.Policy, h.View.Boots, r.now())
	if err != nil {
		return Pruned{}, err
	}
	plan.CountShared(h.SharedBytes)
	command := fleet.PruneImages{Versions: plan.Deleted(), Planned: r.State.Revision()}
	if body.Planned != 0 {
		if !slices.Equal(command.Versions, body.Confirmed) {
			return Pruned{}, fmt.Errorf("the plan %w since it was confirmed; nothing is deleted, "+
				"so run the command again", fleet.ErrConflict)
		}
		command.Planned = min(command.Planned, body.Planned)
	}
	if len(command.Versions) == 0 {
		return Pruned{Plan: plan, Revision: r.State.Revision(), DryRun: r.DryRun}, nil
	}
	done, err := h.Changer.Change(ctx, r, command)
	var unseen []string
	for n := range r.State.Nodes() {
		if h.View.LastImage(n.Name).IsZero() {
			unseen = append(unseen, n.Name)
		}
	}
	if len(unseen) > 0 {
		done.Warnings = append(done.Warnings, "no boot of "+fleet.NodeRange(unseen)+" is known, so no version is "+
			"kept for one; after a restore, wait until running nodes have reported")
	}
	return Pruned{Plan: plan, Revision: done.Revision, DryRun: done.DryRun, Warnings: done.Warnings}, err
}

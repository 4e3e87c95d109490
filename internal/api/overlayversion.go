package api

import (
	"context"
	"fmt"
	"net/http"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/overlay"
)

// An OverlayUpgrade is the result of a change of the overlay version.
type OverlayUpgrade struct {
	Change
	Was   int                  `json:"was"`             // the version before
	Files []overlay.FileChange `json:"files,omitempty"` // that differ for nodes; only in the dry run of an operator
}

var setOverlayVersion = Endpoint[fleet.SetOverlayVersion, OverlayUpgrade]{
	method: http.MethodPost, pattern: "/v1/cluster/overlay-version", allow: operators, changes: true,
	reads: consistentRead,
	doc:   "Change the overlay version of the cluster. A dry run returns how the files of nodes would differ.",
}

func (s *Server) setOverlayVersion(ctx context.Context, r *Request, c fleet.SetOverlayVersion) (OverlayUpgrade, error) {
	done := OverlayUpgrade{Was: r.State.OverlayVersion()}
	if done.Was == c.Version { // which must not raise the format
		done.Change = Change{Revision: r.State.Revision(), DryRun: r.DryRun, Changed: []Difference{}}
		return done, nil
	}
	var err error
	if done.Change, err = s.Change(ctx, r, c); err != nil {
		return done, err
	}
	field := Field{Name: "overlay_version", Was: fmt.Sprint(done.Was), Is: fmt.Sprint(c.Version)}
	done.Changed = []Difference{{Kind: fleet.ObjectCluster, Action: "set", Fields: []Field{field}}}
	if !r.DryRun || !r.may(operators) || s.Files == nil {
		return done, nil
	}
	change, err := rules.NewChange(r.State, fleet.Entry{Command: c})
	if err != nil {
		return done, err
	}
	err = r.WithProgress("compare files", func(ctx context.Context, progress func(done, total int)) error {
		done.Files, err = s.Files.Compare(ctx, change, progress)
		return err
	})
	return done, err
}

// SetOverlayVersion changes the overlay version of the cluster.
func (c *Client) SetOverlayVersion(ctx context.Context, version int, o ChangeOptions) (OverlayUpgrade, error) {
	return change(ctx, c, setOverlayVersion, fleet.SetOverlayVersion{Version: version}, o)
}

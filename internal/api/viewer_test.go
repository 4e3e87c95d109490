package api

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A viewer gets the same answer to a right and a wrong guess of a password, on every route that takes one.
func TestViewerCannotGuessAPassword(t *testing.T) {
	rig := newRig(t, func(c *parts) {
		c.Files = proofs{prove: func(context.Context, func(done, total int)) ([]*overlay.Failure, error) {
			t.Error("overlays were rendered for a viewer")
			return nil, nil
		}}
	})
	rig.server.rebind(ChangeOverlays.Bind(func(ctx context.Context, r *Request, c OverlaysChange) (Change, error) {
		return rig.server.changer.Change(ctx, r, c.Edit)
	}))
	secret := fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret("right")}}
	propose(t, rig.memory, putProfile(fleet.Profile{Name: "bmc", Settings: secret}))
	propose(t, rig.memory, fleet.Put(fleet.Overlay{Name: "site"}))
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})

	edit := func(password string) any {
		guess := fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret(password)}}
		return fleet.Put(fleet.Profile{Name: "bmc", Settings: guess})
	}
	for route, body := range map[[2]string]func(password string) any{
		{http.MethodPost, "/v1/config"}:   edit,
		{http.MethodPost, "/v1/overlays"}: func(password string) any { return map[string]any{"edit": edit(password)} },
		{http.MethodPatch, "/v1/config"}: func(password string) any {
			return Patch{Kind: fleet.ObjectProfile, Select: "bmc", Set: []FieldValue{{Field: "bmc.password", Value: password}}}
		},
	} {
		answer := func(password string) string {
			encoded, err := json.Marshal(body(password))
			if err != nil {
				t.Fatal(err)
			}
			got := askPlainly(t, viewer, route[0], route[1]+"?dry_run=1", string(encoded))
			if got.StatusCode != http.StatusOK {
				t.Errorf("%s: status %d, want 200: %s", route, got.StatusCode, got.body)
			}
			return got.body
		}
		if right, wrong := answer("right"), answer("wrong"); right != wrong {
			t.Errorf("%s: the right password gets %s, a wrong one %s", route, right, wrong)
		}
	}
}

package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/form"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var (
	ListProfiles = Endpoint[None, []ProfileView]{route: "GET /v1/profiles", allow: viewers, reads: consistentRead,
		doc: "All profiles, by name."}
	GetProfile = Endpoint[None, ProfileView]{route: "GET /v1/profiles/{profile}", allow: viewers, reads: consistentRead,
		doc: "One profile."}
	ListNetworks = Endpoint[None, []fleet.Network]{route: "GET /v1/networks", allow: planners, scoped: true,
		reads: consistentRead,
		doc:   "All networks, by name."}
	GetNetwork = Endpoint[None, fleet.Network]{route: "GET /v1/networks/{network}", allow: viewers, reads: consistentRead,
		doc: "One network."}
	getForm = Endpoint[None, form.Form]{
		route: "GET /v1/config/forms/{kind}", allow: viewers, reads: consistentRead, query: []Parameter{selectParam},
		doc: "The fields of a node, profile or network, with the values of the selected nodes or of the named object. " +
			"Without a selection, it has no values.",
	}
	getUsage = Endpoint[None, form.Usage]{
		route: "GET /v1/config/usage", allow: viewers, reads: consistentRead,
		doc: "How many nodes use each profile and each network.",
	}
)

// A ProfileHandler serves profiles and networks, and the forms with which the dashboard edits objects.
type ProfileHandler struct {
	Inventory *inventory.Store // may be nil
}

// Routes implements Handler.
func (h ProfileHandler) Routes() []Route {
	return []Route{
		ListProfiles.Bind(h.listProfiles),
		GetProfile.Bind(h.profile),
		ListNetworks.Bind(h.listNetworks),
		GetNetwork.Bind(h.oneNetwork),
		getForm.Bind(h.form),
		getUsage.Bind(h.usage),
	}
}

// A ProfileView is a profile without secrets.
type ProfileView struct {
	fleet.Profile
	Secrets []string `json:"secrets,omitempty"` // the paths of the fields that have a value and are not shown
	Stored  []string `json:"stored,omitempty"`  // the settings that are not applied; lists do not have them
}

func (h ProfileHandler) viewProfile(p fleet.Profile) ProfileView {
	passwords := h.Inventory.HidePasswords(fleet.Object{Profile: &p})
	return ProfileView{Profile: p.WithoutSecrets(), Secrets: append(nodestate.SecretsOf(p.Settings), passwords...)}
}

func (h ProfileHandler) listProfiles(_ context.Context, r *Request, _ None) ([]ProfileView, error) {
	views := []ProfileView{}
	for p := range r.State.Profiles() {
		views = append(views, h.viewProfile(p))
	}
	return views, nil
}

func (h ProfileHandler) profile(_ context.Context, r *Request, _ None) (ProfileView, error) {
	name := r.PathValue("profile")
	p, ok := r.State.Profile(name)
	if !ok {
		return ProfileView{}, fmt.Errorf("profile %q: %w", name, fleet.ErrNotFound)
	}
	view := h.viewProfile(p)
	view.Stored = difference.StoredParts(r.State, p.Settings, p.Values())
	return view, nil
}

func (h ProfileHandler) listNetworks(_ context.Context, r *Request, _ None) ([]fleet.Network, error) {
	return slices.AppendSeq([]fleet.Network{}, r.State.Networks()), nil
}

func (h ProfileHandler) oneNetwork(_ context.Context, r *Request, _ None) (fleet.Network, error) {
	name := r.PathValue("network")
	n, ok := r.State.Network(name)
	if !ok {
		return fleet.Network{}, fmt.Errorf("network %q: %w", name, fleet.ErrNotFound)
	}
	return n, nil
}

// checkFormKind refuses a kind of object that has no form.
func checkFormKind(kind string) error {
	if kind != fleet.ObjectNode && kind != fleet.ObjectProfile && kind != fleet.ObjectNetwork {
		return fmt.Errorf("%w kind %.40q: want node, profile or network", fleet.ErrInvalid, kind)
	}
	return nil
}

func (h ProfileHandler) form(ctx context.Context, r *Request, _ None) (form.Form, error) {
	defer patience.Step(ctx, "read the settings")()
	kind, text := r.PathValue("kind"), r.Param(selectParam)
	var names []string
	err := checkFormKind(kind)
	if kind == fleet.ObjectNode && text != "" {
		names, err = r.selectNodes(text)
	} else if text != "" {
		names = []string{text}
	}
	if err != nil {
		return form.Form{}, err
	}
	return form.New(r.State, h.Inventory, kind, names)
}

func (h ProfileHandler) usage(_ context.Context, r *Request, _ None) (form.Usage, error) {
	return form.CountUsage(r.State), nil
}

package api

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var (
	getConfig = Endpoint[None, Configuration]{route: "GET /v1/config", allow: viewers, reads: consistentRead,
		query: []Parameter{revisionParam},
		doc:   "The configuration without secrets: the present one, or that of an earlier revision."}
	PatchConfig = Endpoint[Patch, Change]{route: "PATCH /v1/config", allow: operators, changes: true, edits: true,
		query: []Parameter{managerParam},
		doc:   "Create, change, rename or delete the objects of one kind that a selection names, all or none."}
	editConfig = Endpoint[fleet.Edit, Change]{route: "POST /v1/config", allow: operators, plans: true, changes: true,
		edits: true, large: true, limit: MaxEdit, query: []Parameter{pruneParam, overwriteParam},
		doc: "Put and delete whole objects, all or none. A password that is not set in the request is kept; an empty one " +
			"is removed. Nodes also keep the fields that Samara wrote."}
	DiscoverNodes = Endpoint[fleet.SetDiscoverable, Change]{route: "POST /v1/nodes/discover", allow: operators,
		changes: true, edits: true,
		doc: "Let unknown machines claim nodes until a time."}
)

// A ConfigHandler serves the configuration, its changes and its history.
type ConfigHandler struct {
	Store   Store
	Changer *Changer
}

// Routes implements Handler.
func (h ConfigHandler) Routes() []Route {
	return []Route{
		getConfig.Bind(h.configuration),
		PatchConfig.Bind(h.patchConfig),
		editConfig.Bind(h.editConfig),
		RollbackConfig.Bind(h.rollback),
		RevertConfig.Bind(h.revert),
		DiscoverNodes.Bind(h.discoverNodes),
		planPatch.Bind(h.planPatch),
		planRollback.Bind(h.planRollback),
		planRevert.Bind(h.planRevert),
		listHistory.Bind(h.history),
		compareRevisions.Bind(h.compare),
	}
}

// The query parameters of every request that changes something.
var (
	dryRunParam = flagParameter("dry_run", "return what would change, and change nothing; viewers may do this as well")
	whyParam    = textParameter("why", "a message for the audit record")
	ifParam     = listParameter("if",
		"the change is made only if nobody has changed the configuration since this REVISION, or one object: "+
			"KIND/NAME@REVISION")
)

// A Configuration is everything that people configure, at one revision, without secrets.
type Configuration struct {
	Revision fleet.Revision        `json:"revision"`
	Nodes    []fleet.Node          `json:"nodes"`    // by name, without the settings of profiles
	Profiles []fleet.Profile       `json:"profiles"` // by name
	Networks []fleet.Network       `json:"networks"` // by name
	Cluster  fleet.ClusterSettings `json:"cluster"`
	Secrets  []SecretRef           `json:"secrets,omitempty"` // fields that are set and not shown
	Overlays []fleet.Overlay       `json:"overlays,omitzero"` // the site's, by name; absent in the first release
}

type (
	// A Patch changes objects of one kind, all or none.
	Patch = patch.Patch
	// A FieldValue sets one field of every object that a Patch selects.
	FieldValue = patch.FieldValue
)

// A SecretRef names a field that is set and not shown.
type SecretRef struct {
	Kind  string `json:"kind"` // node or profile
	Name  string `json:"name"`
	Field string `json:"field"`
}

// MaxEdit bounds an edit in a request, in bytes: as much as an entry of the log holds uncompressed.
const MaxEdit = 64 << 20

var (
	revisionParam = numberParameter("revision", "the revision to read; default: the present one")
	pruneParam    = flagParameter("prune", "delete the objects that the edit does not have, of the kinds that it has")
)

func (h ConfigHandler) configuration(ctx context.Context, r *Request, _ None) (Configuration, error) {
	defer patience.Step(ctx, "read the configuration")()
	state := r.State
	if r.Has(revisionParam) {
		rev, err := revisionOf(r, revisionParam)
		if err != nil {
			return Configuration{}, err
		}
		release, err := r.slots.recalling.acquire()
		if err != nil {
			return Configuration{}, err
		}
		defer release()
		if state, err = state.At(rev); err != nil {
			return Configuration{}, err
		}
	}
	cluster, _ := state.Cluster()
	c := Configuration{Revision: state.Revision(), Nodes: []fleet.Node{}, Profiles: []fleet.Profile{}, Networks: []fleet.Network{}, Cluster: cluster.Settings()}
	c.Cluster.HardwareFaults = nil // it is no setting any more
	var passwords []string         // of a BIOS; earlier clients would take them for those of BMCs in c.Secrets
	secrets := func(o fleet.Object) {
		ref := o.Ref()
		for _, field := range nodestate.SecretsOf(*o.Settings()) {
			c.Secrets = append(c.Secrets, SecretRef{ref.Kind, ref.Name, field})
		}
		for _, field := range h.Changer.Inventory.HidePasswords(o) {
			passwords = append(passwords, fmt.Sprintf("%+q of %s", field, ref))
		}
	}
	for p := range state.Profiles() {
		secrets(fleet.Object{Profile: &p})
		c.Profiles = append(c.Profiles, p.WithoutSecrets())
	}
	for n := range state.Nodes() {
		secrets(fleet.Object{Node: &n})
		c.Nodes = append(c.Nodes, n.WithoutSecrets())
	}
	if len(passwords) > 0 {
		r.warnings = append(r.warnings, "BIOS passwords are left out: "+phrase.List(passwords, 5))
	}
	if m := r.mask(); m != nil && !m.IsEmpty() {
		r.warnings = append(r.warnings, "arguments of commands and some BIOS values are hidden below the role operator")
	}
	for n := range state.Networks() {
		c.Networks = append(c.Networks, n)
	}
	c.Overlays = slices.AppendSeq([]fleet.Overlay{}, state.Overlays())
	return c, nil
}

// revisionOf parses a query parameter that is a revision.
func revisionOf(r *Request, p Parameter) (fleet.Revision, error) {
	n, err := strconv.ParseUint(r.Param(p), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w %s %.40q: want a revision, a number", fleet.ErrInvalid, p.Name, r.Param(p))
	}
	return fleet.Revision(n), nil
}

// patchConfig changes the objects of one kind that a selection names.
func (h ConfigHandler) patchConfig(ctx context.Context, r *Request, p Patch) (Change, error) {
	manager, err := r.manager()
	if err != nil {
		return Change{}, err
	}
	o := EditOptions{Options: precheck.Options{ChoosesPrimary: p.Touches("primary_network")}, Manager: manager}
	var result patch.Result
	done, err := h.Changer.ChangeConfig(ctx, r, o, func(state fleet.State) (_ fleet.Edit, _ []fleet.Condition, err error) {
		result, err = p.Apply(ctx, state, r.observer(state))
		if err == nil {
			err = r.checkSelection(p.Select)
		}
		return r.maskPasswords(result.Edit), state.Unchanged(result.Edit, fleet.MaxConditions/2), err
	})
	done.Series, done.Warnings = result.Series, append(done.Warnings, result.Warnings...)
	return done, err
}

// editConfig puts and deletes whole objects.
func (h ConfigHandler) editConfig(ctx context.Context, r *Request, edit fleet.Edit) (Change, error) {
	if edit.NodeSecrets != nil {
		return Change{}, fmt.Errorf("%w edit: only a controller can seal node_secrets; send their contents to %s",
			fleet.ErrInvalid, SetNodeSecrets.route)
	}
	edit = r.maskPasswords(edit)
	prune, err := r.Flag(pruneParam)
	if err != nil {
		return Change{}, err
	}
	if !prune && len(edit.Puts) == 0 {
		r.readNewest(ctx) // an edit that a lagging replica refuses would reach the leader unchecked
		return h.Changer.Change(ctx, r, edit)
	}
	o := EditOptions{Options: precheck.Options{Applies: true}, plainID: !prune}
	return h.Changer.ChangeConfig(ctx, r, o, func(state fleet.State) (fleet.Edit, []fleet.Condition, error) {
		if !prune {
			return edit, nil, nil
		}
		return patch.Prune(edit, state), []fleet.Condition{{Revision: state.Revision()}}, nil
	})
}

// discoverNodes lets unknown machines become nodes until a time.
func (h ConfigHandler) discoverNodes(ctx context.Context, r *Request, c fleet.SetDiscoverable) (Change, error) {
	return h.Changer.Change(ctx, r, c)
}

// maskPasswords replaces the passwords of an edit with a random one, if r is a dry run of someone who may not change them.
// Otherwise its differences would reveal whether a guess was right.
func (r *Request) maskPasswords(e fleet.Edit) fleet.Edit {
	if !r.DryRun || r.may(operators) {
		return e
	}
	random := fleet.Secret(rand.Text())
	for _, o := range e.Puts {
		if bmc := difference.BMCOf(o); bmc != nil && len(bmc.Password) > 0 {
			bmc.Password = random
		}
	}
	return e
}

// Configuration returns the whole configuration as of a revision that the history still has; 0 is now.
func (c *Client) Configuration(ctx context.Context, rev fleet.Revision) (Configuration, error) {
	return getConfig.Query(ctx, c, params{revisionParam: rev}.query())
}

// Edit puts and deletes whole objects of the configuration, all or none.
func (c *Client) Edit(ctx context.Context, e fleet.Edit, o ChangeOptions) (Change, error) {
	return sendEdit(e, func(e fleet.Edit) (Change, error) { return editConfig.Send(ctx, c, e, o) })
}

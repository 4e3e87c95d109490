package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var (
	listNodes = Endpoint[None, []NodeView]{method: http.MethodGet, pattern: "/v1/nodes", allow: viewers, reads: consistentRead,
		doc:    "All nodes, or the selected ones, by name. Resolved ones are without the settings firmware and bios.",
		query:  []string{selectParam, emptyParam, resolvedParam, briefParam, limitParam, AfterParam},
		scoped: true}
	getNode = Endpoint[None, NodeView]{method: http.MethodGet, pattern: "/v1/nodes/{node}", allow: viewers, reads: consistentRead,
		doc: "One node.", query: []string{resolvedParam},
		scoped: true}
	listBoots = Endpoint[None, []fleet.Boot]{method: http.MethodGet, pattern: "/v1/nodes/{node}/boots", allow: viewers,
		doc:    "The latest boots of a node, newest first.",
		scoped: true}
	nodeProvenance = Endpoint[None, []fleet.Provenance]{method: http.MethodGet, pattern: "/v1/nodes/{node}/why", allow: viewers, reads: consistentRead,
		doc:    "The fields of a node, each with the profile or object that sets it.",
		scoped: true}
	listProvenance = Endpoint[None, []NodeProvenance]{method: http.MethodGet, pattern: "/v1/why", allow: viewers, reads: consistentRead,
		doc: "The fields of all nodes, each with the profile or object that sets it; one page.", query: []string{limitParam, AfterParam}}
	listProfiles = Endpoint[None, []ProfileView]{method: http.MethodGet, pattern: "/v1/profiles", allow: viewers, reads: consistentRead,
		doc: "All profiles, by name."}
	getProfile = Endpoint[None, ProfileView]{method: http.MethodGet, pattern: "/v1/profiles/{profile}", allow: viewers, reads: consistentRead,
		doc: "One profile."}
	listNetworks = Endpoint[None, []fleet.Network]{method: http.MethodGet, pattern: "/v1/networks", allow: planners,
		reads: consistentRead, doc: "All networks, by name.", scoped: true}
	getNetwork = Endpoint[None, fleet.Network]{method: http.MethodGet, pattern: "/v1/networks/{network}", allow: viewers, reads: consistentRead,
		doc: "One network."}
)

// The query parameters of lists of nodes, beside AfterParam.
const (
	selectParam   = "select"   // see package selection
	limitParam    = "limit"    // of the page; the answer's Link header names the next one
	resolvedParam = "resolved" // "1": with the fields of their profiles
	briefParam    = "brief"    // "1": see NodeQuery.Brief

	emptyParam = "allow_empty" // "1": a selection without nodes is an empty list, not an error
)

// maxPage bounds the limit of a list.
const maxPage = 10_000

// viewNodes returns views of nodes, about count of them. The result is never nil.
func (s *Server) viewNodes(nodes iter.Seq[fleet.Node], count int) []NodeView {
	state := s.Store.State()
	observed := s.View.Nodes(state)
	views := make([]NodeView, 0, count)
	for n := range nodes {
		views = append(views, observed.View(n))
	}
	return views
}

func (s *Server) listNodes(ctx context.Context, r *Request, _ None) ([]NodeView, error) {
	defer patience.Step(ctx, "list nodes")()
	brief, err := r.Flag(briefParam)
	if err != nil {
		return nil, err
	}
	views, err := s.queriedNodes(r)
	if resolved, _ := r.Flag(resolvedParam); resolved { // a profile's baseline would be most of each node
		for i := range views {
			views[i].Firmware, views[i].BIOS = nil, nil
		}
	}
	for i := 0; brief && i < len(views); i++ {
		v := &views[i]
		v.Interfaces, v.BMC, v.KernelArgs, v.Tags, v.Resources = nil, fleet.BMC{}, nil, nil, nil
		v.Found, v.OwnAddress, v.Revision, v.Created = fleet.Hardware{}, netip.Addr{}, 0, 0
	}
	return views, err
}

// queriedNodes returns views of the nodes that the query of r asks for.
func (s *Server) queriedNodes(r *Request) ([]NodeView, error) {
	resolved, err := r.Flag(resolvedParam)
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	limit, err := limitOf(query, 0)
	if err != nil {
		return nil, err
	}
	if query.Has(selectParam) {
		return s.selectedNodes(r, query.Get(selectParam), resolved)
	}
	if resolved && limit == 0 && !query.Has(AfterParam) && r.Limit.IsAll() {
		return s.View.NodeViews(r.State), nil
	}
	page := r.pageOf(query, limit)
	if resolved {
		page = r.resolve(page)
	}
	return s.viewNodes(page, cmp.Or(min(limit, r.State.CountNodes()), r.State.CountNodes())), nil
}

// selectedNodes returns views of the nodes in a selection, in its order.
func (s *Server) selectedNodes(r *Request, text string, resolved bool) ([]NodeView, error) {
	mayBeEmpty, err := r.Flag(emptyParam)
	if err != nil {
		return nil, err
	}
	var names []string
	if mayBeEmpty {
		names, err = s.chooseNodes(r, text, patch.MatchNodes)
	} else {
		names, err = s.selectNodes(r, text)
	}
	if err != nil {
		return nil, err
	}
	return s.viewNamed(r, names, resolved)
}

// viewNamed returns views of the nodes with these names, in their order.
func (s *Server) viewNamed(r *Request, names []string, resolved bool) ([]NodeView, error) {
	nodes := make([]fleet.Node, len(names))
	for i, name := range names {
		n, ok := r.State.Node(name)
		if !ok {
			return nil, &fleet.Refusal{Object: fleet.Ref{Kind: fleet.ObjectNode, Name: name}, Err: fleet.ErrNotFound}
		}
		nodes[i] = n
	}
	all := slices.Values(nodes)
	if resolved {
		all = r.resolve(all)
	}
	return s.viewNodes(all, len(nodes)), nil
}

// resolve yields nodes of r's state with the fields of their profiles.
func (r *Request) resolve(nodes iter.Seq[fleet.Node]) iter.Seq[fleet.Node] {
	return func(yield func(fleet.Node) bool) {
		for n := range nodes {
			n, _ = r.State.Resolve(n.Name) // it was just there
			if !yield(n) {
				return
			}
		}
	}
}

// pageOf yields the nodes of one page, and sets r.next. A limit of 0 is none.
func (r *Request) pageOf(query url.Values, limit int) iter.Seq[fleet.Node] {
	return func(yield func(fleet.Node) bool) {
		last, taken, after := "", 0, query.Get(AfterParam)
		for n := range r.State.Nodes() {
			if n.Name <= after || !r.Limit.Has(r.State, n.Name) {
				continue
			}
			if limit != 0 && taken == limit {
				query.Set(AfterParam, last)
				r.next = r.URL.Path + "?" + query.Encode()
				return
			}
			last, taken = n.Name, taken+1
			if !yield(n) {
				return
			}
		}
	}
}

// limitOf returns the limit that a query sets, or fallback if it sets none.
func limitOf(query url.Values, fallback int) (int, error) {
	text := query.Get(limitParam)
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > maxPage {
		return 0, fmt.Errorf("%w %s %.40q: want 1 to %d", fleet.ErrInvalid, limitParam, text, maxPage)
	}
	return n, nil
}

func (s *Server) node(ctx context.Context, r *Request, _ None) (NodeView, error) {
	resolved, err := r.Flag(resolvedParam)
	if err != nil {
		return NodeView{}, err
	}
	n, err := r.Node()
	if err != nil {
		return NodeView{}, err
	}
	whole, err := r.State.Resolve(n.Name)
	if err != nil {
		return NodeView{}, err
	}
	if resolved {
		n = whole
	}
	observed := s.View.Node(r.State, whole)
	view := observed.View(n)
	view.Crash = ConsoleLines([]byte(s.View.Present(n.Name).Crash))
	view.Stored = difference.StoredParts(r.State, whole.Settings, n.Values())
	s.addConsole(ctx, &view)
	return view, nil
}

// Node returns the node in r's path, without the fields of its profiles.
func (r *Request) Node() (fleet.Node, error) {
	name := r.PathValue("node")
	n, ok := r.State.Node(name)
	if !ok {
		return fleet.Node{}, fmt.Errorf("node %q: %w", name, fleet.ErrNotFound)
	}
	return n, nil
}

func (s *Server) provenance(_ context.Context, r *Request, _ None) ([]fleet.Provenance, error) {
	n, err := r.Node()
	if err != nil {
		return nil, err
	}
	all, err := r.State.Provenance(n.Name)
	r.warnOfDisksOff(r.resolve(slices.Values([]fleet.Node{n})))
	return append([]fleet.Provenance{}, all...), err
}

// A NodeProvenance has the fields of one node, each with the profile or object that sets it.
type NodeProvenance struct {
	Name   string             `json:"name"` // of the node
	Values []fleet.Provenance `json:"values"`
}

// ProvenancePage is the size of a page of NodeProvenance, unless the request sets a limit.
const ProvenancePage = 1000

func (s *Server) listProvenance(ctx context.Context, r *Request, _ None) ([]NodeProvenance, error) {
	query := r.URL.Query()
	limit, err := limitOf(query, ProvenancePage)
	if err != nil {
		return nil, err
	}
	if query.Get(AfterParam) == "" {
		r.warnOfDisksOff(r.State.ResolveAll())
	}
	page := make([]NodeProvenance, 0, min(limit, r.State.CountNodes()))
	for n := range r.pageOf(query, limit) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		all, err := r.State.Provenance(n.Name)
		if err != nil {
			return nil, err
		}
		page = append(page, NodeProvenance{n.Name, append([]fleet.Provenance{}, all...)})
	}
	return page, nil
}

func (s *Server) boots(_ context.Context, r *Request, _ None) ([]fleet.Boot, error) {
	n, err := r.Node()
	if err != nil {
		return nil, err
	}
	return append([]fleet.Boot{}, s.View.Boots(n.Name)...), nil
}

func (s *Server) listProfiles(_ context.Context, r *Request, _ None) ([]ProfileView, error) {
	views := []ProfileView{}
	for p := range r.State.Profiles() {
		views = append(views, viewProfile(p))
	}
	return views, nil
}

func (s *Server) profile(_ context.Context, r *Request, _ None) (ProfileView, error) {
	name := r.PathValue("profile")
	p, ok := r.State.Profile(name)
	if !ok {
		return ProfileView{}, fmt.Errorf("profile %q: %w", name, fleet.ErrNotFound)
	}
	view := viewProfile(p)
	view.Stored = difference.StoredParts(r.State, p.Settings, p.Values())
	return view, nil
}

func (s *Server) listNetworks(_ context.Context, r *Request, _ None) ([]fleet.Network, error) {
	return slices.AppendSeq([]fleet.Network{}, r.State.Networks()), nil
}

func (s *Server) oneNetwork(_ context.Context, r *Request, _ None) (fleet.Network, error) {
	name := r.PathValue("network")
	n, ok := r.State.Network(name)
	if !ok {
		return fleet.Network{}, fmt.Errorf("network %q: %w", name, fleet.ErrNotFound)
	}
	return n, nil
}

// A ClusterView is a fleet.Cluster without its secrets.
type ClusterView struct {
	Name           string             `json:"name"`
	ID             string             `json:"id"`
	CA             string             `json:"ca"` // PEM certificate, public
	AuthorizedKeys []string           `json:"authorized_keys,omitempty"`
	Controllers    []fleet.Controller `json:"controllers"`
	Seeding        fleet.Seeding      `json:"seeding,omitzero"`
	ImageHash      fleet.ImageHash    `json:"image_hash,omitempty"` // absent for auto
	DisksEnabled   bool               `json:"disks_enabled,omitempty"`
	Format         int                `json:"format"` // of the log: what every controller is known to understand
	Revision       fleet.Revision     `json:"revision"`
	Keys           Keys               `json:"keys"`

	fleet.Services
	fleet.Limits
}

func viewCluster(c fleet.Cluster, keys Keys) ClusterView {
	return ClusterView{Keys: keys, Name: c.Name, ID: c.ID, CA: string(c.CA), AuthorizedKeys: c.AuthorizedKeys, Controllers: c.Controllers,
		Seeding: c.Seeding, ImageHash: c.ImageHash, Format: max(1, c.Format), Revision: c.Revision,
		DisksEnabled: c.DisksEnabled, Services: c.Services, Limits: c.Limits}
}

// A ProfileView is a profile without secrets.
type ProfileView struct {
	fleet.Profile
	Secrets []string `json:"secrets,omitempty"` // the paths of the fields that have a value and are not shown
	Stored  []string `json:"stored,omitempty"`  // the settings that are not applied; lists do not have them
}

func viewProfile(p fleet.Profile) ProfileView {
	return ProfileView{Profile: p.WithoutSecrets(), Secrets: nodestate.SecretsOf(p.Settings)}
}

// A NodeQuery selects nodes. The zero value is all of them, with the fields of their profiles.
type NodeQuery struct {
	Select     string // as in package selection; "" is all
	Unresolved bool   // without the fields of their profiles
	After      string // only those whose names come after that one
	Limit      int    // at most so many, up to 10,000: fewer are the last ones. 0 is no limit
	AllowEmpty bool   // Select may leave no node. Only for what reads: nothing must be done to an empty selection

	// Brief leaves out what takes most of the room: addresses, interfaces, the BMC, kernel arguments, tags, resources,
	// found hardware and revisions. Older controllers send them all the same.
	Brief bool
}

func (q NodeQuery) values() url.Values {
	v := url.Values{}
	if !q.Unresolved {
		v.Set(resolvedParam, "1")
	}
	if q.Select != "" {
		v.Set(selectParam, q.Select)
	}
	if q.AllowEmpty {
		v.Set(emptyParam, "1")
	}
	if q.Brief {
		v.Set(briefParam, "1")
	}
	if q.After != "" {
		v.Set(AfterParam, q.After)
	}
	if q.Limit != 0 {
		v.Set(limitParam, strconv.Itoa(q.Limit))
	}
	return v
}

// Nodes returns all nodes, with the fields of their profiles, by name.
func (c *Client) Nodes(ctx context.Context) ([]NodeView, error) {
	return c.ListNodes(ctx, NodeQuery{})
}

// ListNodePointers is ListNodes without a copy of each view. A slice of thousands of views would even be copied five
// times over while it is decoded.
func (c *Client) ListNodePointers(ctx context.Context, q NodeQuery) ([]*NodeView, error) {
	pointers, err := read(ctx, c, Endpoint[None, []*NodeView](listNodes), q.values())
	return slices.DeleteFunc(pointers, func(v *NodeView) bool { return v == nil }), err
}

// ListNodes returns the nodes that a query selects, by name.
func (c *Client) ListNodes(ctx context.Context, q NodeQuery) ([]NodeView, error) {
	pointers, err := c.ListNodePointers(ctx, q)
	if err != nil {
		return nil, err
	}
	views := make([]NodeView, 0, len(pointers))
	for _, p := range pointers {
		views = append(views, *p)
	}
	return views, nil
}

// Node returns one node, with the fields of its profiles.
func (c *Client) Node(ctx context.Context, name string) (NodeView, error) {
	return read(ctx, c, getNode, NodeQuery{}.values(), name)
}

// Boots returns the boots of one node that controllers remember, newest first.
func (c *Client) Boots(ctx context.Context, node string) ([]fleet.Boot, error) {
	return read(ctx, c, listBoots, nil, node)
}

package api

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"net/netip"
	"net/url"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var (
	listNodes = Endpoint[None, []NodeView]{route: "GET /v1/nodes", allow: viewers, scoped: true, reads: consistentRead,
		query: []Parameter{selectParam, emptyParam, forChangeParam, resolvedParam, briefParam, limitParam, AfterParam},
		doc:   "All nodes, or the selected ones, by name. Resolved ones are without the settings firmware and bios."}
	getNode = Endpoint[None, NodeView]{route: "GET /v1/nodes/{node}", allow: viewers, scoped: true, reads: consistentRead,
		query: []Parameter{resolvedParam},
		doc:   "One node."}
	ListBoots = Endpoint[None, []fleet.Boot]{route: "GET /v1/nodes/{node}/boots", allow: viewers, scoped: true,
		doc: "The latest boots of a node, newest first."}
	listNodeNames = Endpoint[None, NodeNames]{
		route: "GET /v1/node-names", allow: viewers, scoped: true, reads: consistentRead,
		doc: "The names of all nodes, racks and groups: a small answer for completion.",
	}
	GetInventory = Endpoint[None, nodestate.HostGroups]{
		route: "GET /v1/inventory", allow: viewers, reads: consistentRead,
		doc: "All nodes and their groups by profile, rack, group, image and state, for Ansible and ClusterShell.",
	}
	ListUnknown = Endpoint[None, []fleet.UnknownMachine]{route: "GET /v1/unknown", allow: viewers,
		doc: "Machines that tried to boot and are no node, newest first."}
)

// A NodeHandler serves nodes and their states.
type NodeHandler struct {
	View *monitor.View
	// ConsoleLines returns the last lines that controllers have logged of a node's serial console. It may be nil.
	ConsoleLines func(ctx context.Context, node string, lines int) []string
}

// Routes implements Handler.
func (h NodeHandler) Routes() []Route {
	return []Route{
		listNodes.Bind(h.listNodes),
		getNode.Bind(h.node),
		ListBoots.Bind(h.boots),
		listNodeNames.Bind(h.listNodeNames),
		GetInventory.Bind(h.inventory),
		ListUnknown.Bind(h.unknown),
	}
}

// The query parameters of lists of nodes, beside AfterParam.
var (
	selectParam   = textParameter("select", "only these nodes, such as n[1-9],@rack3,&profile=gpu,!n7")
	limitParam    = numberParameter("limit", "the largest number of items to return")
	resolvedParam = flagParameter("resolved", "include the settings that come from profiles")
	briefParam    = flagParameter("brief",
		"without the fields that take most room, such as interfaces, bmc, tags and resources")
	emptyParam = flagParameter("allow_empty", "a selection without nodes gives an empty list, not the error not_found")

	forChangeParam = flagParameter("for_change",
		"the nodes are to be changed, so an exclusion that matches no node is an error, not a warning")
)

// A NodeView is a node without secrets, and its state.
type NodeView = nodestate.NodeView

// maxPage bounds the limit of a list.
const maxPage = 10_000

// viewNodes returns views of nodes, about count of them. The result is never nil.
func viewNodes(observed nodestate.Observations, nodes iter.Seq[fleet.Node], count int) []NodeView {
	views := make([]NodeView, 0, count)
	for n := range nodes {
		views = append(views, observed.View(n))
	}
	return views
}

// viewAllNodes returns views of all nodes with the fields of their profiles.
func viewAllNodes(view *monitor.View, state fleet.State) []NodeView {
	return viewNodes(view.Nodes(state), state.ResolveAll(), state.CountNodes())
}

func (h NodeHandler) listNodes(ctx context.Context, r *Request, _ None) ([]NodeView, error) {
	defer patience.Step(ctx, "list nodes")()
	brief, err := r.Flag(briefParam)
	if err != nil {
		return nil, err
	}
	views, err := h.queriedNodes(r)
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
func (h NodeHandler) queriedNodes(r *Request) ([]NodeView, error) {
	resolved, err := r.Flag(resolvedParam)
	if err != nil {
		return nil, err
	}
	limit, err := limitOf(r, 0)
	if err != nil {
		return nil, err
	}
	nodes, count := r.pageOf(limit), cmp.Or(min(limit, r.State.CountNodes()), r.State.CountNodes())
	if r.Has(selectParam) {
		selected, err := r.selectedNodes()
		if err != nil {
			return nil, err
		}
		nodes, count = slices.Values(selected), len(selected)
	} else if resolved && limit == 0 && !r.Has(AfterParam) && r.Limit.IsAll() {
		return viewAllNodes(h.View, r.State), nil
	}
	if resolved {
		nodes = r.resolve(nodes)
	}
	return viewNodes(h.View.Nodes(r.State), nodes, count), nil
}

func (h NodeHandler) node(ctx context.Context, r *Request, _ None) (NodeView, error) {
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
	observed := h.View.Node(r.State, whole)
	view := observed.View(n)
	view.Crash = ConsoleLines([]byte(h.View.Present(n.Name).Crash))
	view.Stored = difference.StoredParts(r.State, whole.Settings, n.Values())
	h.addConsole(ctx, &view)
	return view, nil
}

// shownConsoleLines is how many lines of its console the view of a node has whose boot fails.
const shownConsoleLines = 25

// addConsole adds the last lines of the console to the view of a node that does not boot or run.
func (h NodeHandler) addConsole(ctx context.Context, v *NodeView) {
	troubled := []string{nodestate.StateFailing, nodestate.StateStuck, nodestate.StateSilent}
	if h.ConsoleLines != nil && slices.Contains(troubled, v.State) {
		v.Console = h.ConsoleLines(ctx, v.Name, shownConsoleLines)
	}
}

func (h NodeHandler) boots(_ context.Context, r *Request, _ None) ([]fleet.Boot, error) {
	n, err := r.Node()
	if err != nil {
		return nil, err
	}
	return append([]fleet.Boot{}, h.View.Boots(n.Name)...), nil
}

// A NodeQuery selects nodes. The zero value is all of them, with the fields of their profiles.
type NodeQuery struct {
	Select     string // as in package selection; "" is all
	Unresolved bool   // without the fields of their profiles
	After      string // only those whose names come after that one
	Limit      int    // at most so many, up to 10,000: fewer are the last ones. 0 is no limit
	AllowEmpty bool   // Select may leave no node. Only for what reads: nothing must be done to an empty selection
	ForChange  bool   // something will be done to the nodes, so Select is checked like that of a change

	// Brief leaves out what takes most of the room: addresses, interfaces, the BMC, kernel arguments, tags, resources,
	// found hardware and revisions. Older controllers send them all the same.
	Brief bool
}

func (q NodeQuery) values() url.Values {
	return params{
		resolvedParam:  !q.Unresolved,
		selectParam:    q.Select,
		emptyParam:     q.AllowEmpty,
		forChangeParam: q.ForChange,
		briefParam:     q.Brief,
		AfterParam:     q.After,
		limitParam:     q.Limit,
	}.query()
}

// Nodes returns all nodes, with the fields of their profiles, by name.
func (c *Client) Nodes(ctx context.Context) ([]NodeView, error) {
	return c.ListNodes(ctx, NodeQuery{})
}

// ListNodePointers is ListNodes without a copy of each view. A slice of thousands of views would even be copied five
// times over while it is decoded.
func (c *Client) ListNodePointers(ctx context.Context, q NodeQuery) ([]*NodeView, error) {
	pointers, err := Endpoint[None, []*NodeView](listNodes).Query(ctx, c, q.values())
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
	return getNode.Query(ctx, c, NodeQuery{}.values(), name)
}

func (h NodeHandler) inventory(_ context.Context, r *Request, _ None) (nodestate.HostGroups, error) {
	return nodestate.NewHostGroups(r.State, viewAllNodes(h.View, r.State)), nil
}

func (h NodeHandler) unknown(_ context.Context, r *Request, _ None) ([]fleet.UnknownMachine, error) {
	return h.View.Unknown(r.State), nil
}

// NodeNames are the names that a selection can use. Each list is sorted.
type NodeNames struct {
	Nodes  []string `json:"nodes,omitempty"`
	Groups []string `json:"groups,omitempty"` // racks and rollout groups, without @
}

func (h NodeHandler) listNodeNames(_ context.Context, r *Request, _ None) (NodeNames, error) {
	return nodeNamesOf(r.Limit.Nodes(r.State)), nil
}

func nodeNamesOf(nodes iter.Seq[fleet.Node]) (names NodeNames) {
	groups := map[string]bool{}
	for n := range nodes {
		names.Nodes, groups[n.Rack] = append(names.Nodes, n.Name), true
		for _, group := range n.AllGroups() {
			groups[group] = true
		}
	}
	delete(groups, "")
	names.Groups = slices.Sorted(maps.Keys(groups))
	return names
}

// NodeNames returns the names of all nodes, racks and groups.
func (c *Client) NodeNames(ctx context.Context) (NodeNames, error) {
	names, err := listNodeNames.Get(ctx, c)
	if !errors.Is(err, fleet.ErrNotFound) {
		return names, err
	}
	views, err := c.Nodes(ctx) // the controller runs a release without the route
	nodes := make([]fleet.Node, len(views))
	for i, v := range views {
		nodes[i] = v.Node
	}
	return nodeNamesOf(slices.Values(nodes)), err
}

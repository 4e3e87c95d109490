package api

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/node/nodequery"
)

// The endpoints of the dashboard's table and search box. They need no quorum.
var (
	getTable = Endpoint[None, nodequery.NodeTable]{
		route: "GET /v1/table", allow: viewers, scoped: true,
		query: []Parameter{selectParam, filterParam, columnsParam, sortParam, offsetParam, limitParam},
		doc:   "A sorted and filtered table of nodes, with values as text. It may be a second old.",
	}
	listColumns = Endpoint[None, []nodequery.TableColumn]{
		route: "GET /v1/table/columns", allow: viewers, scoped: true,
		doc: "The usual columns of the table of nodes, and one for each setting that a node has.",
	}
	searchNodes = Endpoint[None, nodequery.Matches]{
		route: "GET /v1/search", allow: viewers, scoped: true, query: []Parameter{filterParam, limitParam},
		doc: "The nodes that best match a text by name, address, MAC address, serial number or comment.",
	}
)

// The query parameters that are fields of a nodequery.Query, beside limitParam.
var (
	filterParam = textParameter("filter",
		"words that a node must have in its name, addresses, serial numbers, comment or columns")
	columnsParam = textParameter("columns", "columns between commas, such as state,serial,tags.role")
	sortParam    = textParameter("sort", "the column to sort by, after - for descending order; default: name")
	offsetParam  = numberParameter("offset", "how many rows to skip; beyond the end, the answer is the last page")
)

// defaultMatches is how many nodes a search returns, unless the request sets a limit.
const defaultMatches = 8

func (h *OverviewHandler) nodeTable(ctx context.Context, r *Request, _ None) (table nodequery.NodeTable, err error) {
	q := nodequery.Query{Columns: r.Param(columnsParam), Filter: r.Param(filterParam), Sort: r.Param(sortParam)}
	if q.Limit, err = limitOf(r, 0); err != nil {
		return table, err
	}
	if q.Offset, err = strconv.Atoi(cmp.Or(r.Param(offsetParam), "0")); err != nil || q.Offset < 0 {
		return table, fmt.Errorf("%w %s %.40q: want 0 or more", fleet.ErrInvalid, offsetParam.Name, r.Param(offsetParam))
	}
	cluster, err := h.tableCluster(ctx, r, r.Param(selectParam))
	if err != nil {
		return table, err
	}
	table, err = cluster.Table(q)
	table.Warnings = r.warnings
	return table, err
}

func (h *OverviewHandler) listColumns(ctx context.Context, r *Request, _ None) ([]nodequery.TableColumn, error) {
	cluster, err := h.tableCluster(ctx, r, "")
	return cluster.Columns(), err
}

// tableCluster returns the nodes that the caller may see: all, or those of a selection. It takes them from the snapshot
// of the overview, which every open page keeps up to date anyway.
func (h *OverviewHandler) tableCluster(ctx context.Context, r *Request, text string) (nodequery.Cluster, error) {
	selected := map[string]bool{}
	if text != "" {
		names, err := r.chooseNodes(text, patch.MatchNodes)
		if err != nil {
			return nodequery.Cluster{}, err
		}
		for _, name := range names {
			selected[name] = true
		}
	}
	snapshot := h.snapshot(ctx)
	c := nodequery.Cluster{State: r.State, Grid: snapshot.grid, Machines: h.Inventory.Machine}
	if m := r.mask(); m != nil {
		c.Mask = m.Value
	}
	for i := range snapshot.cluster.Nodes {
		if n := &snapshot.cluster.Nodes[i]; (text == "" || selected[n.Name]) && r.Limit.Covers(r.State, *n) {
			c.Nodes = append(c.Nodes, n)
		}
	}
	return c, nil
}

func (h *OverviewHandler) searchNodes(_ context.Context, r *Request, _ None) (nodequery.Matches, error) {
	limit, err := limitOf(r, defaultMatches)
	if err != nil {
		return nodequery.Matches{}, err
	}
	nodes := r.State.Nodes() // a search needs no profiles, which would take longer than the search itself
	if !r.Limit.IsAll() {
		nodes = r.Limit.Nodes(r.State)
	}
	return nodequery.Search(nodes, h.Inventory.Machine, r.Param(filterParam), limit)
}

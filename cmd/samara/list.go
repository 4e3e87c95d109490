package main

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A listItem is a node or a profile in a list.
type listItem struct {
	name     string
	state    string // of a node
	running  string // the image version that a node runs
	next     string // the one that it boots next
	down     string // why it does not run
	service  string // how far it is out of service
	pending  string // why it needs a reboot
	settings *fleet.Settings
	values   iter.Seq2[string, string] // of its fields, by their paths
	view     any                       // for json and yaml
}

// columns are what a list shows of each item: at least one row of cells, in which "" is no value.
type columns struct {
	head []string
	rows func(*listItem) [][]string
}

// listFlags select columns.
type listFlags struct {
	fields         []string
	all, net, ipmi bool
}

func (o *listFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&o.fields, "fields", nil, "show these `fields`, such as image,rack,interfaces.*.ip")
	f.BoolVarP(&o.all, "all", "a", false, "show all fields, with the source of each value")
	f.BoolVarP(&o.net, "net", "n", false, "show network interfaces")
	f.BoolVarP(&o.ipmi, "bmc", "i", false, "show baseboard management controllers (BMCs)")
	cmd.MarkFlagsMutuallyExclusive("fields", "all", "net", "bmc")
	completeFlag(cmd, "fields", func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return append(fieldPaths(), observedFields...), cobra.ShellCompDirectiveNoFileComp
	})
}

// observedFields are columns that are no fields of a node.
var observedFields = []string{"state", "running", "next", "down", "service", "reboot_pending"}

func fieldPaths() []string {
	return mapSlice(fleet.Fields(), func(f fleet.Field) string { return f.Path })
}

// choosesColumns reports whether a flag replaces the default columns.
func (o *listFlags) choosesColumns() bool { return o.all || o.net || o.ipmi || len(o.fields) > 0 }

// columns returns what the flags select, or def.
func (o *listFlags) columns(def columns) (columns, error) {
	switch {
	case o.net:
		return columns{[]string{"INTERFACE", "DEVICE", "TYPE", "MAC", "IP", "NETMASK", "GATEWAY"}, func(n *listItem) [][]string {
			return mapSlice(n.settings.Interfaces, func(i fleet.Interface) []string {
				if !i.IP.IsValid() && i.IP6.IsValid() {
					length := "" // like the netmask, it is empty if the network supplies it
					if i.Prefix6 > 0 {
						length = fmt.Sprint("/", i.Prefix6)
					}
					return []string{i.Name, i.Device, i.Type, i.MAC.String(), i.IP6.String(), length, addressText(i.Gateway6)}
				}
				return []string{i.Name, i.Device, i.Type, i.MAC.String(), addressText(i.IP), i.Netmask.String(), addressText(i.Gateway)}
			})
		}}, nil
	case o.ipmi:
		c, err := fieldColumns([]string{"bmc.address", "bmc.netmask", "bmc.gateway", "bmc.vlan", "bmc.user", "bmc.driver", "bmc.port", "bmc.write"})
		c.head = []string{"ADDRESS", "NETMASK", "GATEWAY", "VLAN", "USER", "DRIVER", "PORT", "WRITE"}
		return c, err
	case len(o.fields) > 0:
		return fieldColumns(o.fields)
	}
	return def, nil
}

// fieldColumns shows fields by their paths, their flags, or their names in Warewulf. A path with "*" shows all fields that match,
// as NAME=VALUE, or VALUE for the interface "default".
func fieldColumns(fields []string) (columns, error) {
	byName := map[string]string{}
	for _, f := range fleet.Fields() {
		byName[f.Warewulf], byName[f.Alias] = f.Path, f.Path
	}
	for _, f := range fieldsOf(fleet.ObjectNode) {
		byName[f.name], byName[f.splitting] = f.Path, f.Path
	}
	for old, name := range oldSpellings() {
		if path, ok := byName[name]; ok {
			byName[old] = path
		}
	}
	delete(byName, "")
	paths := make([]string, len(fields))
	for i, field := range fields {
		path := strings.TrimSpace(field)
		if p, ok := byName[path]; ok {
			path = p
		}
		if _, ok := fleet.FieldByPath(path); !ok && !slices.Contains(observedFields, path) && !slices.Contains(fieldPaths(), path) {
			if near := phrase.Nearest(path, fieldPaths()); near != "" {
				return columns{}, usagef("--fields: unknown field %q; did you mean %s?", path, near)
			}
			return columns{}, usagef("--fields: unknown field %q; press Tab to list all fields", path)
		}
		paths[i] = path
	}
	patterns := map[string]string{} // of the paths seen so far
	return columns{mapSlice(fields, strings.ToUpper), func(n *listItem) [][]string {
		cells := make([]string, len(paths))
		for path, value := range n.values {
			pattern := memo.Get(patterns, path, func() string {
				f, _ := fleet.FieldByPath(path)
				return f.Path
			})
			for i, p := range paths {
				switch {
				case p == path:
					cells[i] = value
				case p == pattern:
					item := value
					if name := wildcards(p, path); name != "default" || !strings.HasPrefix(p, "interfaces.") {
						item = name + "=" + value
					}
					cells[i] = strings.TrimPrefix(cells[i]+" "+item, " ")
				}
			}
		}
		for at, path := range paths {
			switch path {
			case "state":
				cells[at] = n.state
			case "running":
				cells[at] = n.running
			case "next":
				cells[at] = n.next
			case "down":
				cells[at] = n.down
			case "service":
				cells[at] = n.service
			case "reboot_pending":
				cells[at] = n.pending
			}
		}
		return [][]string{cells}
	}}, nil
}

// wildcards returns what each "*" of a pattern stands for in path, separated by dots.
func wildcards(pattern, path string) string {
	literals := strings.Split(pattern, "*")
	rest := strings.TrimPrefix(path, literals[0])
	var names []string
	for _, literal := range literals[1:] {
		end := len(rest)
		if literal != "" {
			end = max(0, strings.Index(rest, literal))
		}
		names = append(names, rest[:end])
		rest = strings.TrimPrefix(rest[end:], literal)
	}
	return strings.Join(names, ".")
}

// listResult returns a list. Objects that show the same share a row of the table, and have one each in csv.
func (a *app) listResult(kind string, items []listItem, c columns, fields []string) result {
	r := result{names: mapSlice(items, func(n listItem) string { return n.name })}
	switch a.output {
	case "json", "yaml":
		r.data = mapSlice(items, func(n listItem) any {
			if len(fields) == 0 {
				return n.view
			}
			values := map[string]string{"name": n.name}
			for i, cell := range c.rows(&n)[0] {
				if cell != "" {
					values[fields[i]] = cell
				}
			}
			return values
		})
	case "csv":
		r.table.head = append([]string{"NAME"}, c.head...)
		for i := range items {
			for _, cells := range c.rows(&items[i]) {
				r.table.add(append([]string{items[i].name}, cells...)...)
			}
		}
	case "table":
		r.table = foldedTable(kind, items, c)
	}
	return r
}

// foldedTable has one row, or block of rows, for all items that show the same.
func foldedTable(kind string, items []listItem, c columns) table {
	t := table{head: append([]string{"NAME"}, c.head...), fit: true}
	rowsOf := func(n listItem) [][]string {
		if rows := c.rows(&n); len(rows) > 0 {
			return rows
		}
		return [][]string{make([]string, len(c.head))}
	}
	for _, alike := range groupBy(items, func(n listItem) string { return fmt.Sprintf("%q", rowsOf(n)) }) {
		lines := foldLines(kind, mapSlice(alike, func(n listItem) string { return n.name }))
		rows := rowsOf(alike[0])
		for i := range max(len(lines), len(rows)) {
			row := []string{""}
			if i < len(lines) {
				row[0] = lines[i]
			}
			if i < len(rows) {
				row = append(row, orDashes(rows[i]...)...)
			}
			t.add(row...)
		}
	}
	return t
}

// maxNameWidth is how wide the names of a row may be.
const maxNameWidth = 32

// foldLines returns names as lists that are at most maxNameWidth wide, if no name is wider.
func foldLines(kind string, names []string) []string {
	slices.SortFunc(names, hostlist.Compare)
	fits := func(n int) bool { return n <= len(names) && len(foldNames(kind, names[:n])) <= maxNameWidth }
	var lines []string
	for len(names) > 0 {
		n := 1
		for fits(2 * n) {
			n *= 2
		}
		n += sort.Search(n, func(more int) bool { return !fits(n + more + 1) })
		lines = append(lines, foldNames(kind, names[:n]))
		names = names[n:]
	}
	return lines
}

// provenanceHead are the headings of provenanceCells.
func provenanceHead() []string { return []string{"FIELD", "VALUE", "SOURCE", "OVERRIDES"} }

func provenanceCells(p fleet.Provenance) []string {
	overridden := mapSlice(p.Superseded, func(s fleet.Setting) string { return s.Value + " (" + s.Source + ")" })
	return []string{p.Field, p.Value, p.Source, strings.Join(overridden, ", ")}
}

func provenanceTable(all []fleet.Provenance) table {
	t := table{head: provenanceHead()}
	for _, p := range all {
		t.add(orDashes(provenanceCells(p)...)...)
	}
	return t
}

// maxSingleReads is how many nodes are read one by one; for more, all are.
const maxSingleReads = 8

// provenanceColumns shows all fields of nodes with the source of each value.
func provenanceColumns(ctx context.Context, c *api.Client, items []listItem) (columns, error) {
	sources := make(map[string][]fleet.Provenance, len(items))
	if len(items) <= maxSingleReads {
		for _, n := range items {
			all, err := api.GetProvenance.Get(ctx, c, n.name)
			if err != nil {
				return columns{}, fmt.Errorf("sources of node %s: %w", n.name, err)
			}
			sources[n.name] = all
		}
	} else {
		for last, more := "", true; more; {
			page, err := c.ProvenanceAfter(ctx, last)
			if err != nil {
				return columns{}, fmt.Errorf("sources of nodes: %w", err)
			}
			for _, n := range page {
				sources[n.Name], last = n.Values, n.Name
			}
			more = len(page) == api.ProvenancePage
		}
	}
	return columns{provenanceHead(), func(n *listItem) [][]string { return mapSlice(sources[n.name], provenanceCells) }}, nil
}

// warnOfDisksOff warns if some nodes or profiles have disk settings while disks are off. It asks the controller only if
// one of them has such settings.
func (a *app) warnOfDisksOff(ctx context.Context, c *api.Client, kind string, items []listItem) error {
	var names []string
	for _, item := range items {
		if !item.settings.DiskLayout().IsZero() {
			names = append(names, item.name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	if len(names) > 1 {
		kind += "s"
	}
	cluster, err := api.GetCluster.Get(ctx, c)
	if err == nil && !cluster.DisksEnabled {
		a.warnOnce(fmt.Sprintf("the disk settings of %s %s are %s; %s",
			kind, fleet.FoldNames(names), difference.DisksOff, difference.HowToEnableDisks))
	}
	return err
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/importer/nodetable"
)

func newImportHosts(a *app) *cobra.Command {
	i := importer{app: a}
	var only string
	var o nodetable.HostsOptions
	cmd := &cobra.Command{
		Use:   "hosts FILE",
		Short: "Import nodes and their addresses from a hosts file",
		Long: `Import nodes and their addresses from a file in the format of /etc/hosts. A name
such as n1-ib0 is another interface of n1, if the file or the cluster has n1, and
n1-bmc or n1-ipmi is its BMC. hpc-01 is a node, also beside hpc.

Controllers, gateways and addresses in no network of the cluster are left out
with a warning. Of existing nodes, only what is in the file is changed. New nodes
use the profile "default", if it exists.`,
		Example: `  samara import hosts /etc/hosts --only 'n[001-100]' --dry-run`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if only != "" {
				if o.Only, err = hostlist.Expand(joinArgs([]string{only})); err != nil {
					return err
				}
			}
			f, err := interruptible(cmd.Context(), func() (config.File, error) {
				return readInput(cmd, args[0], config.MaxSize)
			})
			if err != nil {
				return err
			}
			var now api.Configuration
			err = a.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				cluster, err := api.GetCluster.Get(ctx, c)
				if err != nil {
					return err
				}
				now, err = c.Configuration(ctx, 0)
				o.Nodes, o.Networks, o.Controllers = now.Nodes, now.Networks, cluster.Controllers
				return err
			})
			if err != nil {
				return err
			}
			read, err := interruptible(cmd.Context(), func() (nodetable.Inventory, error) { return nodetable.ParseHosts(f, o) })
			i.warnings = mapSlice(read.Warnings, config.ParseError.String)
			if err := printWarnings(cmd, i.warnings...); err != nil {
				return err
			}
			if err != nil {
				return err
			}
			return i.run(cmd, func(ctx context.Context, _ *api.Client) error { return i.mergeNodes(ctx, now, read.Nodes) })
		},
	}
	i.flags(cmd)
	cmd.Flags().StringVar(&only, "only", "", "import only these `nodes`, such as n[001-100]")
	cmd.Flags().BoolVar(&o.Aliases, "aliases", false, "import the further names of each line as aliases of the interface")
	return cmd
}

func newImportCSV(a *app) *cobra.Command {
	i := importer{app: a}
	var o nodetable.TableOptions
	cmd := &cobra.Command{
		Use:   "csv FILE",
		Short: "Import nodes from a CSV file or an Excel workbook",
		Long: `Import nodes from a CSV file or an .xlsx workbook. One row names the columns:
name, and fields of nodes such as mac, ip, rack, tags.owner or interfaces.ib0.ip.
Usual headings such as Hostname, MAC Address and BMC IP are understood, too.
Other columns, titles and totals are skipped with a warning. --dry-run shows how
each column was understood, and --column changes that.

Empty cells are ignored. Of existing nodes, only what is in the file is changed.
New nodes use the profile "default", if it exists and there is no column profiles.`,
		Example: `  samara import csv delivery.csv -m 'rack 7'
  samara import csv delivery.xlsx --sheet 'Rack 7' --column 'Label=name' --column F=skip --dry-run
  samara node list --fields rack,interfaces.default.mac -o csv`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			read, err := interruptible(cmd.Context(), func() (nodetable.Inventory, error) {
				f, err := readInput(cmd, args[0], nodetable.MaxTableSize)
				if err != nil {
					return nodetable.Inventory{}, err
				}
				return nodetable.ParseTable(f, o)
			})
			i.warnings = mapSlice(read.Warnings, config.ParseError.String)
			if err := printWarnings(cmd, i.warnings...); err != nil {
				return err
			}
			if err != nil {
				return printParseErrors(cmd.ErrOrStderr(), err)
			}
			i.columns = read.Columns
			return i.run(cmd, func(ctx context.Context, c *api.Client) error {
				now, err := c.Configuration(ctx, 0)
				if err != nil {
					return err
				}
				return i.mergeNodes(ctx, now, read.Nodes)
			})
		},
	}
	i.flags(cmd)
	cmd.Flags().StringArrayVar(&o.Columns, "column", nil,
		"`column=field`: read a column, by its heading or letter, as this field, or skip it with column=skip (repeatable)")
	cmd.Flags().StringVar(&o.Sheet, "sheet", "", "`name` of the sheet of a workbook (default: the only one with nodes)")
	refuseEmpty(cmd, "column")
	refuseEmpty(cmd, "sheet")
	return cmd
}

// formatColumns returns a table of how the columns of a file were understood; "" if there are none.
func formatColumns(columns []nodetable.Column) string {
	if len(columns) == 0 {
		return ""
	}
	t := table{head: []string{"COLUMN", "HEADING", "FIELD"}}
	for _, c := range columns {
		t.add(c.Letter, orDash(strings.Join(strings.Fields(c.Heading), " ")), cmp.Or(c.Field, "(skipped)"))
	}
	return t.String()
}

// mergeNodes computes the edit that adds new nodes, and sets on existing nodes only what a file has of them.
func (i *importer) mergeNodes(ctx context.Context, now api.Configuration, nodes []nodetable.Node) error {
	i.If = append(i.If, fleet.Condition{Revision: now.Revision})
	existing := make(map[string]fleet.Node, len(now.Nodes))
	for _, n := range now.Nodes {
		existing[n.Name] = n
	}
	var profiles []string
	if slices.ContainsFunc(now.Profiles, func(p fleet.Profile) bool { return p.Name == "default" }) {
		profiles = []string{"default"}
	}
	i.positions = map[string]config.Position{}
	for _, read := range nodes {
		if err := ctx.Err(); err != nil {
			return err
		}
		i.positions[read.Name] = read.Position
		n, ok := existing[read.Name]
		if !ok {
			n = fleet.Node{Name: read.Name, Profiles: profiles}
		}
		for _, f := range read.Fields {
			if err := n.Set(f.Path, f.Value); err != nil {
				return fmt.Errorf("%s: node %s: %w", read.Position, n.Name, err)
			}
		}
		i.Edit.Puts = append(i.Edit.Puts, fleet.Object{Node: &n})
	}
	return nil
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
)

func newNodeAdd(a *app) *cobra.Command {
	return a.newAdd(fleet.ObjectNode, &cobra.Command{
		Short: "Add nodes",
		Long: `Add nodes, all or none. Without --profile they use the profile "default", if it
exists.

For a range of nodes, --ip and --bmc-address are the addresses of the first
node. The other addresses count up from there and skip the network address, the
broadcast address and the gateway. Addresses of BMCs without a netmask also skip
.255 and .0. If you do not know a machine's MAC address, let it boot: "samara
node unknown" then lists it.`,
		Example: `  samara node add n1 --mac 52:54:00:12:34:56 --ip 10.1.0.11 --image debian
  samara node add 'n[001-100]' --ip 10.1.0.11 --profile default,gpu --rack r1
  samara node add 'n[1-2]' --mac 52:54:00:00:00:01,52:54:00:00:00:02 --dry-run`,
	})
}

func newNodeSet(a *app) *cobra.Command {
	return a.newSet(fleet.ObjectNode, &cobra.Command{
		Short: "Change nodes",
		Long: `Change fields of nodes, on all selected nodes or none. Fields without a flag
keep their values. The value '' or UNSET unsets a field, so that the node
inherits it from its profiles again. For several nodes, --ip and --bmc-address
are the addresses of the first node, from which the others count up.

A flag for a list, such as --kernel-arg, replaces the node's own list. Flags
such as --add-kernel-arg and --remove-kernel-arg change one item of it, which
they do not split at commas.

The command prints what changed, and which running nodes need a refresh of their
overlays or a reboot for it. It reboots nothing and does not ask for
confirmation: preview a change with --dry-run, and undo it with "samara revert".`,
		Example: `  samara node set 'n[001-100]' --image debian
  samara node set '@rack3,!n7' --profile default,gpu --dry-run
  samara node set '&profile=gpu' --kernel-arg nouveau.modeset=0 -m 'new driver'
  samara node set @all --add-kernel-arg nosmt --remove-kernel-arg quiet
  samara node set 'n[001-100]' --bmc-address 10.2.0.1 --bmc-user root
  samara node set n1 --interface ib0 --type infiniband --ip 10.3.0.1
  samara node set n1 --remove-interface ib0`,
	})
}

func newNodeUnset(a *app) *cobra.Command {
	return a.newUnset(fleet.ObjectNode, &cobra.Command{
		Short: "Unset fields of nodes",
		Long: `Unset fields of nodes, so that the nodes inherit them from their profiles again.
--interface, --disk, --partition, --filesystem and --raid select the part that
the other flags are about; without other flags, the whole part is removed.`,
		Example: `  samara node unset n1 --image --kernel-arg
  samara node unset '@rack3' --tag role
  samara node unset n1 --interface ib0 --mtu
  samara node unset n1 --interface ib0`,
	})
}

func newNodeCopy(a *app) *cobra.Command {
	return a.newCopy(fleet.ObjectNode, &cobra.Command{
		Short: "Add nodes with the settings of an existing node",
		Long: `Add nodes with the settings of an existing node, except its MAC addresses, IP
addresses and asset key. Flags override what is copied.`,
		Example: `  samara node copy n1 n2 --mac 52:54:00:12:34:57 --ip 10.1.0.12
  samara node copy n1 'n[2-100]' --ip 10.1.0.12`,
	})
}

func newNodeRename(a *app) *cobra.Command {
	return a.newRename(fleet.ObjectNode, &cobra.Command{
		Short: "Rename a node",
		Long: `Rename a node. It keeps all its settings and addresses. A running node is listed,
rebooted and reached by its new name at once. It gets the host name and the SSH
host keys of that name at its next boot.`,
		Example: `  samara node rename n1 login1`,
	})
}

func newNodeDelete(a *app) *cobra.Command {
	return a.newDelete(fleet.ObjectNode, &cobra.Command{
		Short: "Delete nodes",
		Long: `Delete nodes, all or none. A running machine keeps running. At its next boot it
is an unknown machine.`,
		Example: `  samara node delete n1
  samara node delete 'n[001-100],!n007' --yes
  samara node delete '@rack3' --dry-run`,
	})
}

func newNodeShow(a *app) *cobra.Command {
	var sources bool
	cmd := a.readCommand(&cobra.Command{
		Use:   "show NODE",
		Short: "Show a node",
		Long: `Show a node with the settings that it inherits from profiles, and its state.
With --sources, show where each value comes from, the node or a profile, and
which values it overrides.`,
		Example: `  samara node show n1
  samara node show n1 --sources
  samara node show n1 -o yaml`,
		Args:              oneName(fleet.ObjectNode),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		if sources {
			all, err := api.GetProvenance.Get(ctx, c, args[0])
			return result{data: all, table: provenanceTable(all)}, err
		}
		n, err := c.Node(ctx, args[0])
		return result{data: n, table: nodeTable(n, time.Now())}, err
	})
	cmd.Flags().BoolVar(&sources, "sources", false, "show where each value comes from")
	return cmd
}

// oneName accepts one argument, the name of an object of that kind.
func oneName(kind string) cobra.PositionalArgs {
	return cobra.MatchAll(cobra.ExactArgs(1), func(_ *cobra.Command, args []string) error { return fleet.CheckName(kind, args[0]) })
}

func nodeTable(n api.NodeView, now time.Time) table {
	var t table
	t.add("name", n.Name)
	t.add("image", orDash(n.Image.String()))
	t.add("running", orDash(n.Running.String()))
	t.addIfSet("running root", string(n.RunningRoot))
	t.add("next boot", orDash(n.Next.String()))
	if len(n.RebootPending) > 0 {
		t.add("reboot pending", strings.Join(n.RebootPending, ", ")+": changed since it booted")
	}
	if f := n.Files; f.System.ID != "" {
		text := fmt.Sprintf("revision %d, system overlays %d", f.Runtime.Revision, f.System.Revision)
		if f.Needs != fleet.NeedsNothing {
			text += "; " + f.Needs.String() + " for new ones"
		}
		t.add("overlay files", text)
	}
	for _, i := range n.Interfaces {
		t.add("interface", strings.Join(orDashes(i.Name, i.MAC.String(), addressText(cmp.Or(i.IP, i.IP6))), "  "))
	}
	t.add("kernel args", orDash(strings.Join(n.KernelArgs, " ")))
	t.add("rack", orDash(n.Rack))
	for path, value := range n.Node.Values() {
		switch {
		case slices.Contains([]string{"image", "kernel_args", "rack", "discover"}, path): // shown above or below
		case strings.HasPrefix(path, "interfaces.") && (strings.HasSuffix(path, ".mac") || strings.HasSuffix(path, ".ip")):
		default:
			t.add(path, value)
		}
	}
	for _, path := range n.Secrets {
		t.add(path, "(set, hidden)")
	}
	t.addEach("note", api.DescribeStored(n.Stored))
	t.add("state", nodeState(n, now))
	t.add("since", ago(n.Since, now))
	t.addIfSet("note", n.LivenessNote())
	if n.Maintenance != nil {
		t.add("maintenance", describeMaintenance(*n.Maintenance))
	}
	t.addIfSet("failure", n.Failure)
	t.addEach("degraded", mapSlice(n.Degraded, fleet.Fault.String))
	t.addEach("warning", n.Warnings)
	switch {
	case n.SeedingEnded:
		t.add("seeding", "stopped ("+n.SeedingPaused+")")
	case n.SeedingPaused != "":
		t.add("seeding", "paused ("+n.SeedingPaused+")")
	}
	t.addEach("console", n.Console)
	t.addEach("crash before", n.Crash)
	return t
}

func newNodeDiscover(a *app) *cobra.Command {
	var o api.ChangeOptions
	var duration time.Duration
	var off bool
	cmd := &cobra.Command{
		Use:   "discover NODES",
		Short: "Assign unknown machines to nodes in the order in which they boot",
		Long: `Assign unknown machines to nodes in the order in which they boot. The nodes must
have an IP address and no MAC address. Until the time of --for is over, each
unknown machine that boots on the network of the selected nodes gets the first
node that is left, in the order of their names. No node is assigned twice, even
if many machines boot at once and ask different controllers.

Power on the machines in their physical order, each one when the previous one
appears in "samara node list".

If switches name the ports of machines, a node with --switch-port gets only the
machine at that port, whenever it boots.`,
		Example: `  samara node add 'n[001-040]' --ip 10.1.0.11 --image debian
  samara node discover 'n[001-040]' --for 2h
  samara node discover 'n[001-040]' --off`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			var until time.Time
			switch {
			case off && cmd.Flags().Changed("for"):
				return usagef("--off cannot be combined with --for")
			case duration <= 0:
				return usagef("--for %s: want a duration such as 1h", duration)
			case !off:
				until = time.Now().Add(duration).UTC().Truncate(time.Second)
			}
			if err := a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				nodes, err := c.ListNodes(ctx, api.NodeQuery{Select: joinArgs(args), Unresolved: true, ForChange: true})
				if err != nil {
					return result{}, err
				}
				names := namesOfNodes(nodes)
				ch, err := api.DiscoverNodes.Send(ctx, c, fleet.SetDiscoverable{Names: names, Until: until}, o)
				text := hostlist.Fold(names) + ": discovery off"
				if !off {
					text = hostlist.Fold(names) + ": discovery on until " + clock(until)
				}
				if o.DryRun {
					text += " (dry run)"
				}
				return result{data: ch, text: text + "\n"}, err
			}); err != nil || off || o.DryRun {
				return err
			}
			_, err := fmt.Fprintln(cmd.ErrOrStderr(), "Power on the machines in order. samara node list shows the nodes as they boot.")
			return err
		},
	}
	cmd.Flags().DurationVar(&duration, "for", time.Hour, "`duration` of the discovery")
	cmd.Flags().BoolVar(&off, "off", false, "end the discovery")
	changeFlags(cmd, &o)
	return cmd
}

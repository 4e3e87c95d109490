package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
)

func newNetworkAdd(a *app) *cobra.Command {
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "add NETWORK",
		Short: "Add a network",
		Long: `Add a network. Every IPv4 address of a node's interface must be in a network of
the cluster. Controllers answer DHCP on it, so that nodes can boot there. For a
network that nodes only have addresses on, such as InfiniBand or a storage
network, use --dhcp off.

A network is IPv4 or IPv6, as --subnet is. On an IPv6 network, nodes have their
address in --ip6, and need UEFI. Its router must advertise the managed flag; if
it has none, use --no-router.`,
		Example: `  samara network add boot --subnet 10.1.0.0/16 --gateway 10.1.0.254 --dns 192.0.2.53
  samara network add lab --subnet 192.168.7.0/24 --dhcp proxy
  samara network add six --subnet fd00:1::/64 --no-router
  samara network add ib --subnet 10.3.0.0/16 --dhcp off`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("subnet") {
				return usagef("network add: --subnet is missing; want a prefix such as 10.1.0.0/16 or fd00:1::/64")
			}
			return a.patch(cmd, api.Patch{Kind: fleet.ObjectNetwork, Select: args[0], Create: true}, networkChanges(cmd), o)
		},
	}
	networkFlags(cmd)
	changeFlags(cmd, &o)
	return cmd
}

func newNetworkSet(a *app) *cobra.Command {
	var o api.ChangeOptions
	var items itemChanges
	cmd := &cobra.Command{
		Use:   "set NETWORK",
		Short: "Change a network",
		Long: `Change a network. Settings without a flag keep their values. The change is
rejected if the address of a node would no longer be valid.`,
		Example: `  samara network set boot --dns 192.0.2.53,192.0.2.54
  samara network set boot --bmc-pool 10.1.0.200-10.1.0.250
  samara network set boot --dhcp off`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, networkNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			fields := networkChanges(cmd)
			p := api.Patch{Kind: fleet.ObjectNetwork, Select: args[0]}
			p.Add, p.Remove = fieldValues(items.added), fieldValues(items.removed)
			if len(fields)+len(p.Add)+len(p.Remove) == 0 {
				return errNoChange(cmd)
			}
			return a.patch(cmd, p, fields, o)
		},
	}
	networkFlags(cmd)
	items.add(cmd, itemFlag{"dns", "name server `address`"})
	changeFlags(cmd, &o)
	ignoredYesFlag(cmd)
	return cmd
}

func newNetworkDelete(a *app) *cobra.Command {
	return a.newDelete(fleet.ObjectNetwork, &cobra.Command{
		Short:   "Delete networks that no node has an address on",
		Example: `  samara network delete lab --yes`,
	})
}

// networkFlags adds a flag for each field of a network.
func networkFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.String("subnet", "", "`prefix`, such as 10.1.0.0/16 or fd00:1::/64")
	f.String("gateway", "", "`address` of the router; \"\" for none")
	f.StringSlice("dns", nil, "up to 3 name server `addresses`, comma-separated")
	f.String("domain", "", "DNS `domain` of the nodes")
	f.String("discovery", "", "address range `FIRST-LAST` for machines that are being discovered")
	f.String("bmc-pool", "", "address range `FIRST-LAST` for unknown BMCs; \"\" for none")
	f.String("migrate-from", "", "`address` of another boot server, which keeps booting all nodes but those with --netboot; \"\" for none")
	f.String("dhcp", string(fleet.DHCPFull), "DHCP `mode`: full, proxy (next to another DHCP server) or off")
	f.Bool("no-router", false, "the IPv6 network has no router, so controllers advertise its subnet")
	clearByEmpty(cmd, "gateway", "dns", "domain", "discovery", "bmc-pool", "migrate-from")
	completeFlag(cmd, "dhcp", fixedWords(fleet.DHCPFull, fleet.DHCPProxy, fleet.DHCPOff))
}

// networkChanges returns what the given flags change.
func networkChanges(cmd *cobra.Command) []fieldChange {
	var out []fieldChange
	for _, name := range []string{
		"subnet", "gateway", "dns", "domain", "discovery", "bmc-pool", "dhcp", "migrate-from", "no-router",
	} {
		f := cmd.Flags().Lookup(name)
		if !f.Changed {
			continue
		}
		value := f.Value.String()
		if words, err := cmd.Flags().GetStringSlice(name); err == nil {
			value = strings.Join(words, " ")
		}
		out = append(out, fieldChange{flag: name, field: strings.ReplaceAll(name, "-", "_"), value: value})
	}
	return out
}

func newNetworkList(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List networks",
		Example: `  samara network list`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		networks, err := api.ListNetworks.Get(ctx, c)
		t := table{head: networkColumns(), rows: mapSlice(networks, networkCells)}
		return result{data: networks, table: t, names: mapSlice(networks, func(n fleet.Network) string { return n.Name })}, err
	})
}

func newNetworkShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:               "show NETWORK",
		Short:             "Show a network",
		Example:           `  samara network show boot -o yaml`,
		Args:              oneName(fleet.ObjectNetwork),
		ValidArgsFunction: a.completeArgs(1, networkNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		n, err := api.GetNetwork.Get(ctx, c, args[0])
		var t table
		for i, cell := range networkCells(n) {
			t.add(strings.ToLower(networkColumns()[i]), cell)
		}
		return result{data: n, table: t}, err
	})
}

func networkColumns() []string {
	return []string{"NAME", "SUBNET", "GATEWAY", "DNS", "DOMAIN", "DHCP", "DISCOVERY", "MIGRATE FROM", "BMC POOL"}
}

func networkCells(n fleet.Network) []string {
	dns := strings.Join(mapSlice(n.DNS, addressText), ",")
	gateway := addressText(n.Gateway)
	if n.NoRouter {
		gateway = "no-router"
	}
	return orDashes(n.Name, n.Subnet.String(), gateway, dns, n.Domain, string(n.DHCP),
		n.Discovery.String(), addressText(n.MigrateFrom), n.BMCPool.String())
}

func newNetworkExclusions(a *app) *cobra.Command {
	var format string
	cmd := a.readCommand(&cobra.Command{
		Use:   "exclusions",
		Short: "Print what makes the old boot server leave moved nodes to this cluster",
		Long: `Print a configuration file for the DHCP server that nodes are moved from (see
"samara network set --migrate-from"): ISC dhcpd or dnsmasq. With it, the server
ignores the nodes that this cluster boots. On a network with --dhcp proxy, it
gives them their addresses, but nothing to boot. The file lists all moved nodes:
replace it whenever nodes are moved, in either direction, and restart the server.
For an IPv6 network there are rules only for dnsmasq, and not with --dhcp proxy.`,
		Example: `  samara network exclusions | ssh oldhead 'cat > /etc/dhcp/samara.conf && systemctl restart isc-dhcp-server'
  samara network exclusions --format dnsmasq`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		write, ok := map[string]func(exclusion) string{"dhcpd": exclusion.dhcpd, "dnsmasq": exclusion.dnsmasq}[format]
		if !ok {
			return result{}, usagef("--format %q: want dhcpd or dnsmasq", format)
		}
		networks, err := api.ListNetworks.Get(ctx, c)
		if err != nil {
			return result{}, err
		}
		nodes, err := c.Nodes(ctx)
		all, text := []exclusion{}, ""
		for _, network := range networks {
			if !network.MigrateFrom.IsValid() {
				continue
			}
			e := exclusion{Network: network.Name, Proxy: network.DHCP == fleet.DHCPProxy, Nodes: map[string][]fleet.MAC{}}
			for _, n := range nodes {
				if macs := n.BootMACs(network); len(macs) > 0 {
					e.Nodes[n.Name] = macs
				}
			}
			all = append(all, e)
			if reason := lacksExclusions(network, format); reason != "" {
				a.warnOnce(reason)
				text += "# " + reason + "\n"
			} else {
				text += write(e)
			}
		}
		if err == nil && len(all) == 0 {
			err = errors.New("no network has another boot server; name it with samara network set NETWORK --migrate-from ADDRESS")
		}
		return result{data: all, text: text}, err
	})
	cmd.Flags().StringVar(&format, "format", "dhcpd", "`format` of the file: dhcpd or dnsmasq")
	completeFlag(cmd, "format", fixedWords("dhcpd", "dnsmasq"))
	return cmd
}

// lacksExclusions returns why no rules of a format work for a network, or "". A DHCPv6 request has no MAC address:
// dnsmasq finds it in its neighbour table, and ISC dhcpd does not.
func lacksExclusions(n fleet.Network, format string) string {
	const byHand = "network %s has no rules here: %s; for the nodes that -o yaml lists, make the server at %s %s"
	switch {
	case !n.IsIPv6():
	case n.DHCP == fleet.DHCPProxy:
		return fmt.Sprintf(byHand, n.Name, "none takes only the boot file out of a DHCPv6 answer", n.MigrateFrom,
			"send no option 59")
	case format == "dhcpd":
		return fmt.Sprintf(byHand, n.Name, "in DHCPv6, only dnsmasq (--format dnsmasq) knows machines by their MAC addresses",
			n.MigrateFrom, "send no answer")
	}
	return ""
}

// An exclusion is the machines on a network that the old boot server is to ignore, or with Proxy only to give addresses.
type exclusion struct {
	Network string                 `json:"network"`
	Proxy   bool                   `json:"proxy,omitempty"`
	Nodes   map[string][]fleet.MAC `json:"nodes"`
}

// dhcpd returns lines for dhcpd.conf. They use a class: "ignore booting" in a host declaration has no effect if there is another one
// for the machine, with its address.
func (e exclusion) dhcpd() string {
	effect := "ignore booting;"
	if e.Proxy {
		effect = `filename "";`
	}
	text := fmt.Sprintf("class \"samara-%s\" { match hardware; %s }\n", e.Network, effect)
	return text + e.lines(func(mac fleet.MAC, node string) string {
		return fmt.Sprintf("subclass \"samara-%s\" 1:%s; # %s\n", e.Network, mac, node)
	})
}

// dnsmasq returns lines for dnsmasq.conf. They use a tag for the same reason.
func (e exclusion) dnsmasq() string {
	text := fmt.Sprintf("dhcp-ignore=tag:samara-%s\n", e.Network)
	if e.Proxy {
		text = fmt.Sprintf("dhcp-boot=tag:samara-%s,\n", e.Network)
	}
	return text + e.lines(func(mac fleet.MAC, _ string) string {
		return fmt.Sprintf("dhcp-mac=set:samara-%s,%s\n", e.Network, mac)
	})
}

// lines returns a line for each machine, by the names of the nodes.
func (e exclusion) lines(line func(mac fleet.MAC, node string) string) string {
	text := ""
	for _, node := range slices.SortedFunc(maps.Keys(e.Nodes), hostlist.Compare) {
		for _, mac := range e.Nodes[node] {
			text += line(mac, node)
		}
	}
	return text
}

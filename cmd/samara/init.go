package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// hostFlags describe the controller that init, join and restore create on this machine.
type hostFlags struct {
	dir, id, address string
	ports            fleet.Ports
}

func (h *hostFlags) add(cmd *cobra.Command) {
	h.ports = fleet.DefaultPorts
	f := cmd.Flags()
	f.StringVar(&h.dir, "dir", defaultDir, "state `directory` of the controller")
	f.StringVar(&h.id, "id", "", "`name` of this controller (default: the host name)")
	f.StringVar(&h.address, "address", "", "`IP` address of this machine for nodes and other controllers")
	portFlags(cmd, &h.ports)
}

// complete makes the directory absolute, and derives the controller's name from the host name.
func (h *hostFlags) complete(a *app) error {
	var err error
	if h.dir, err = filepath.Abs(h.dir); err != nil || h.id != "" {
		return err
	}
	name, err := a.hostname()
	if err != nil {
		return fmt.Errorf("host name: %w; name the controller with --id", err)
	}
	h.id, _, _ = strings.Cut(strings.ToLower(name), ".")
	if err := fleet.CheckName("controller", h.id); err != nil {
		return fmt.Errorf("%w; name the controller with --id", err)
	}
	return nil
}

func (h *hostFlags) missingAddress(cmd *cobra.Command, local []netip.Prefix) error {
	return usagef("%s: --address is missing; want the IP address of this machine on the nodes' network; it has %s", cmd.Name(), joinPrefixes(local))
}

func parseAddress(flag, s string) (netip.Addr, error) {
	if p, err := netip.ParsePrefix(s); err == nil {
		return netip.Addr{}, usagef("--%s %q: want %s alone, without the length of a prefix", flag, s, p.Addr())
	}
	a, err := netip.ParseAddr(s)
	if err != nil || a.Is4In6() || a.Zone() != "" {
		return netip.Addr{}, usagef("--%s %q: want an IP address such as 10.1.0.11 or fd00:1::11", flag, s)
	}
	return a, nil
}

func joinPrefixes(local []netip.Prefix) string {
	if len(local) == 0 {
		return "no IP address"
	}
	return strings.Join(mapSlice(local, netip.Prefix.String), ", ")
}

func newInit(a *app) *cobra.Command {
	var host hostFlags
	var cluster, network string
	var keyFiles []string
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster with this machine as its first controller",
		Long: `Create a cluster with this machine as its first controller: its certificate
authority, its keys, and the network that nodes boot on. On a terminal, the
command asks for missing settings. Then start the controller with "samara
serve". A cluster needs three controllers to survive the loss of one: add two
machines with "samara controller join".

The network is IPv4 or IPv6, as --subnet is. Machines boot over IPv6 only after
a router advertisement: with --no-router the controllers send it, and otherwise
your router must, with the managed flag. The controllers answer DNS for the
nodes, unless port 53 is in use.`,
		Example: `  samara init
  samara init --name hall3 --address 10.1.0.1 --subnet 10.1.0.0/16 --gateway 10.1.0.254 \
      --domain hall3.internal --ssh-key /root/.ssh/id_ed25519.pub
  samara init --name hall3 --address fd00:1::1 --subnet fd00:1::/64 --no-router`,
		Args:    cobra.NoArgs,
		PreRunE: a.refuseContext,
		RunE: func(cmd *cobra.Command, _ []string) error {
			keys, err := readSSHKeys(cmd, keyFiles)
			if err != nil {
				return err
			}
			if err := host.complete(a); err != nil {
				return err
			}
			local, err := a.addresses()
			if err != nil {
				return fmt.Errorf("init: addresses of this machine: %w", err)
			}
			if a.isTerminal(cmd.InOrStdin()) {
				if err := a.askForFlags(cmd, local); err != nil {
					return err
				}
			}
			subnet := cmd.Flag("subnet").Value.String()
			switch {
			case cluster == "":
				return usagef("init: --name is missing; want a name such as hall3")
			case host.address == "":
				return host.missingAddress(cmd, local)
			case subnet == "":
				return usagef("init: --subnet is missing; want a prefix such as 10.1.0.0/16 or fd00:1::/64")
			}
			address, err := parseAddress("address", host.address)
			if err != nil {
				return err
			}
			n := fleet.NewObject(fleet.Ref{Kind: fleet.ObjectNetwork, Name: network})
			for _, f := range networkChanges(cmd) {
				if err := n.Set(f.field, f.value); err != nil {
					return fmt.Errorf("--%s: %w", f.flag, err)
				}
			}
			ofSubnet := func(p netip.Prefix) bool { return p.Addr().Is6() == n.Network.IsIPv6() }
			if address.Is6() != n.Network.IsIPv6() && !slices.ContainsFunc(local, ofSubnet) {
				return usagef("init: nodes in %s cannot reach --address %s, and this machine has no address of "+
					"their family; correct one of the two", n.Network.Subnet, address)
			}
			noDNS := a.checkDNS(address)
			if err := a.init(cmd.Context(), controller.InitOptions{Dir: host.dir, Cluster: cluster, ID: host.id, Address: address, Ports: host.ports,
				Networks: []fleet.Network{*n.Network}, AuthorizedKeys: keys, ServeDNS: noDNS == nil}); err != nil {
				return err
			}
			if err := a.print(cmd, result{
				data: map[string]any{
					"cluster": cluster, "id": host.id, "address": address,
					"network": network, "subnet": n.Network.Subnet, "dir": host.dir, "dns": noDNS == nil,
				},
				text: fmt.Sprintf("created cluster %s: controller %s at %s, network %s (%s), state in %s\n",
					cluster, host.id, address, network, n.Network.Subnet, host.dir),
			}); err != nil {
				return err
			}
			_, err = fmt.Fprint(cmd.ErrOrStderr(), dnsHint(noDNS), a.routerHint(*n.Network, address),
				doctorHint(host.dir), startHint(host.dir),
				"For access from another machine, then create a user: samara user add USER --role admin\n")
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&cluster, "name", "", "`name` of the cluster")
	f.StringVar(&network, "network", "boot", "`name` of the network that nodes boot on")
	networkFlags(cmd)
	f.StringArrayVar(&keyFiles, "ssh-key", nil, "`file` with public keys for root on every node (repeatable)")
	host.add(cmd)
	return cmd
}

// dnsHint tells why a new cluster has DNS switched off. It is "" if DNS is on.
func dnsHint(reason error) string {
	if reason == nil {
		return ""
	}
	return fmt.Sprintf("DNS is off: %v. To switch it on later: samara cluster set --dns on\n", reason)
}

// routerHint returns advice if a controller at own sees no router on an IPv6 network without no_router. Otherwise it
// returns "".
func (a *app) routerHint(n fleet.Network, own netip.Addr) string {
	if !n.IsIPv6() || n.NoRouter || n.DHCP == fleet.DHCPOff || !n.Subnet.Contains(own) || a.seesRouter(own) {
		return ""
	}
	return fmt.Sprintf("This machine sees no IPv6 router on %s, and machines cannot boot without router advertisements. "+
		"If there is no router: samara network set %s --no-router\n", n.Subnet, n.Name)
}

// doctorHint tells how to check the machine of a new controller.
func doctorHint(dir string) string {
	if dir == defaultDir {
		return "Check this machine before the first boot: samara doctor\n"
	}
	return "Check this machine before the first boot: samara doctor --dir " + phrase.ShellWord(dir) + "\n"
}

// startHint tells how to start a new controller.
func startHint(dir string) string {
	if dir == defaultDir {
		return "Start the controller: systemctl enable --now samara\n"
	}
	return "Start the controller: samara serve --dir " + phrase.ShellWord(dir) + "\n"
}

// askForFlags asks for the flags of init that are not given.
func (a *app) askForFlags(cmd *cobra.Command, local []netip.Prefix) error {
	p := newPrompt(cmd.InOrStdin(), cmd.ErrOrStderr())
	if _, err := fmt.Fprintf(cmd.ErrOrStderr(), "This machine has %s.\n", joinPrefixes(local)); err != nil {
		return err
	}
	isAddress := func(s string) error { _, err := parseAddress("address", s); return err }
	for _, q := range []struct {
		flag, question string
		check          func(string) error
	}{
		{"name", "Name of the cluster", func(s string) error { return fleet.CheckName("cluster", s) }},
		{"address", "Address of this machine for nodes", isAddress},
		{"subnet", "Subnet that nodes boot on", func(s string) error { _, err := netip.ParsePrefix(s); return err }},
		{"no-router", "Does a router send advertisements there, yes or no", oneOf("yes", "no")},
		{"gateway", "Gateway of the nodes, or none", func(s string) error {
			if s == "none" {
				return nil
			}
			return isAddress(s)
		}},
		{"dhcp", "DHCP mode: full, proxy (next to another DHCP server) or off", oneOf("full", "proxy", "off")},
	} {
		def, applies := a.defaultAnswer(cmd, q.flag, local)
		if !applies || cmd.Flags().Changed(q.flag) {
			continue
		}
		if err := p.ask(cmd.Context(), q.question, def, func(s string) error {
			if err := q.check(s); err != nil {
				return err
			}
			switch {
			case q.flag == "gateway" && s == "none":
				s = ""
			case q.flag == "no-router":
				s = strconv.FormatBool(s == "no")
			}
			return cmd.Flags().Set(q.flag, s)
		}); err != nil {
			return err
		}
	}
	return nil
}

// oneOf returns a check that accepts only these answers.
func oneOf(answers ...string) func(string) error {
	return func(s string) error {
		if last := len(answers) - 1; !slices.Contains(answers, s) {
			return usagef("%q: want %s or %s", s, strings.Join(answers[:last], ", "), answers[last])
		}
		return nil
	}
}

// defaultAnswer returns the answer that init proposes for a flag, given the flags so far. It returns false if the
// question does not apply.
func (a *app) defaultAnswer(cmd *cobra.Command, flag string, local []netip.Prefix) (answer string, applies bool) {
	own, _ := netip.ParseAddr(cmd.Flag("address").Value.String())
	subnet, _ := netip.ParsePrefix(cmd.Flag("subnet").Value.String())
	switch flag {
	case "name":
		return "samara", true
	case "address":
		near := slices.DeleteFunc(slices.Clone(local), func(p netip.Prefix) bool { return !subnet.Contains(p.Addr()) })
		if len(near) == 0 { // many machines have an IPv6 address that nobody has chosen
			near = slices.DeleteFunc(slices.Clone(local), func(p netip.Prefix) bool { return p.Addr().Is6() })
		}
		if len(near) == 0 {
			near = local
		}
		if len(near) == 1 { // if there are several, one may be on a network where a second DHCP server does harm
			return near[0].Addr().String(), true
		}
	case "subnet":
		if at := slices.IndexFunc(local, func(p netip.Prefix) bool { return p.Contains(own) && !p.IsSingleIP() }); at >= 0 {
			return local[at].Masked().String(), true
		}
	case "no-router":
		if !subnet.Addr().Is6() || cmd.Flag("gateway").Value.String() != "" {
			return "", false
		}
		if !subnet.Contains(own) || a.seesRouter(own) {
			return "yes", true
		}
		return "", true // a router may be silent for minutes, and only a person can tell that there is none
	case "gateway":
		return "none", cmd.Flag("no-router").Value.String() != "true"
	case "dhcp":
		return string(fleet.DHCPFull), true
	}
	return "", true
}

func newControllerJoin(a *app) *cobra.Command {
	var host hostFlags
	var token string
	cmd := &cobra.Command{
		Use:   "join ADDRESS",
		Short: "Add this machine to a cluster as a controller",
		Long: `Add this machine as a controller to the cluster of the running controller at
ADDRESS. Create a token there with "samara controller token". Then start the new
controller with "samara serve". It first replicates the state as a learner, and
becomes a voter once it has caught up.

"--token -" reads the token from standard input; without --token it is taken
from SAMARA_JOIN_TOKEN. Both hide it from other users of this machine, who can
see command lines.`,
		Example: `  samara controller join 10.1.0.1 --token -
  samara controller join 10.1.0.1:7600 --token - --id head2 --address 10.1.0.2 < token`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if !a.local() {
				return usagef("controller join: --server and --context have no effect; name the controller as ADDRESS")
			}
			at, err := withPort("ADDRESS", args[0])
			if err != nil {
				return err
			}
			if err := host.complete(a); err != nil {
				return err
			}
			o := controller.JoinOptions{Dir: host.dir, Address: at, ID: host.id, Ports: host.ports, Version: a.version}
			if o.OwnAddress, err = host.ownAddress(a, cmd, at); err != nil {
				return err
			}
			if o.Token, err = a.readJoinToken(cmd, token); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
			defer cancel()
			joined, err := a.join(ctx, o)
			switch {
			case errors.Is(err, fleet.ErrNotTrusted):
				return usagef("%w; the token is from another cluster than ADDRESS; on a controller of the cluster to join: samara controller token", err)
			case errors.Is(err, fleet.ErrNoAnswer):
				return fmt.Errorf("%w; check that ADDRESS is a controller, that samara is running there, and that no firewall blocks its TCP port", err)
			case err != nil:
				return err
			}
			if err := a.print(cmd, result{data: joined, text: fmt.Sprintf("joined cluster %s: controller %s at %s, state in %s\n", joined.Cluster, joined.ID, joined.Address, host.dir)}); err != nil {
				return err
			}
			_, err = fmt.Fprint(cmd.ErrOrStderr(), startHint(host.dir), "It becomes a voter once it has caught up: samara controller list\n")
			return err
		},
	}
	host.add(cmd)
	cmd.Flag("address").Usage += " (default: the one in the network of ADDRESS)"
	cmd.Flags().StringVar(&token, "token", "", "`token` from samara controller token, or - to read it from standard input")
	return cmd
}

// readJoinToken returns the token from the flag, standard input or the environment.
func (a *app) readJoinToken(cmd *cobra.Command, flag string) (string, error) {
	switch {
	case flag == "-" && a.isTerminal(cmd.InOrStdin()):
		return newPrompt(cmd.InOrStdin(), cmd.ErrOrStderr()).line(cmd.Context(), "Token:")
	case flag == "-":
		return readPipedLine(cmd)
	case flag != "":
		return flag, nil
	case a.joinToken != "":
		return a.joinToken, nil
	}
	return "", usagef("controller join: --token is missing; on a controller of the cluster: samara controller token")
}

// ownAddress returns --address, or this machine's only address in the network of another controller, or its only
// address of that family. A controller that is given by name counts as IPv4, unless this machine has only IPv6.
func (h *hostFlags) ownAddress(a *app, cmd *cobra.Command, other string) (netip.Addr, error) {
	if h.address != "" {
		return parseAddress("address", h.address)
	}
	local, err := a.addresses()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("controller join: addresses of this machine: %w", err)
	}
	host, _, _ := net.SplitHostPort(other)
	ip, _ := netip.ParseAddr(host) // the zero Addr, in no network, for a name
	near := slices.DeleteFunc(slices.Clone(local), func(p netip.Prefix) bool { return !p.Contains(ip) })
	if len(near) == 0 {
		near = slices.DeleteFunc(slices.Clone(local), func(p netip.Prefix) bool { return p.Addr().Is6() != ip.Is6() })
	}
	if len(near) == 0 && !ip.IsValid() {
		near = local
	}
	if len(near) != 1 {
		return netip.Addr{}, h.missingAddress(cmd, local)
	}
	return near[0].Addr(), nil
}

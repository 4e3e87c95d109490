package doctor

import (
	"context"
	"fmt"
	"net"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/boot/netboot"
)

// checkDHCP looks for other DHCP servers on each link, with one DISCOVER for each interface.
func checkDHCP(ctx context.Context, h Head, links []link) (findings []Finding) {
	if len(links) == 0 {
		return []Finding{needsAddress(h)}
	}
	if c := h.Cluster; c != nil && len(c.Controllers) > 1 && c.Format < dhcp.ProbeFormat {
		return []Finding{{
			Result: Unchecked,
			What:   "no request was sent, since a controller of an older release could take it for that of a new machine",
			Fix:    "upgrade and start all controllers",
		}}
	}
	offers := map[string][]dhcp.Offer{} // by interface; several networks may share one
	for _, l := range links {
		if l.isIPv6() {
			findings = append(findings, Finding{
				Result: Unchecked,
				What:   fmt.Sprintf("other DHCPv6 servers for %s are not looked for", l.network.Subnet),
				Fix:    "ask who runs that network; beside such a server, the network needs --dhcp proxy",
			})
			continue
		}
		if l.routed {
			findings = append(findings, Finding{
				Result: Unchecked,
				What:   fmt.Sprintf("network %s is behind a router, which does not pass the request on", l.network.Name),
				Fix:    "run this command on a machine in that network",
			})
			continue
		}
		if l.device.Flags&net.FlagRunning == 0 {
			findings = append(findings, Finding{
				Result: Unchecked,
				What:   "no DHCP request can be sent on " + l.device.Name + ", which has no link",
				Fix:    "see the check of the address",
			})
			continue
		}
		if _, asked := offers[l.device.Name]; !asked {
			found, err := netboot.FindDHCPServers(ctx, l.device)
			if err != nil {
				findings = append(findings, unchecked("no DHCP request can be sent on "+l.device.Name, err))
				continue
			}
			offers[l.device.Name] = found
		}
		findings = append(findings, judgeOffers(l, offers[l.device.Name])...)
	}
	return findings
}

// judgeOffers returns what the offers of other servers mean for the network of a link.
func judgeOffers(l link, offers []dhcp.Offer) (findings []Finding) {
	n := l.network
	for _, o := range offers {
		f := Finding{Result: OK, What: fmt.Sprintf("the DHCP server %s (%s) on %s offers %s",
			o.Server, o.MAC, l.device.Name, o.Contents())}
		switch {
		case n.DHCP == fleet.DHCPOff, o.Server == n.MigrateFrom:
		case o.Boots:
			f.Result, f.Fix = Problem, "switch that server off on this network, or make it offer no boot file to nodes"
		case n.DHCP == fleet.DHCPFull:
			f.Result = Problem
			f.Fix = "switch that server off on this network, or, if it is to give the nodes their addresses: " +
				fmt.Sprintf("samara network set %s --dhcp proxy", n.Name)
		case n.Name == "":
			f.Result = Warning
			f.Fix = "switch that server off on this network, or create the cluster with --dhcp proxy"
		}
		findings = append(findings, f)
	}
	if n.DHCP == fleet.DHCPProxy && !slices.ContainsFunc(offers, func(o dhcp.Offer) bool { return o.Address.IsValid() }) {
		findings = append(findings, Finding{
			Result: Warning,
			What:   fmt.Sprintf("network %s needs another DHCP server for its addresses, and none offers one", n.Name),
			Fix: "start that server, unless it answers only machines that it knows; or let the controllers assign them: " +
				fmt.Sprintf("samara network set %s --dhcp full", n.Name),
		})
	}
	return orPassed(findings, "no other DHCP server answers an unknown machine on %s", l.device.Name)
}

package doctor

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/ndp"

	"github.com/samara-hpc/samara/fleet"
)

// advertisementTimeout is how long a router may take to answer: MIN_DELAY_BETWEEN_RAS and MAX_RA_DELAY_TIME of RFC
// 4861, section 10, and a margin.
const advertisementTimeout = 4 * time.Second

// An advertisement is the answer of a router. The zero value stands for no answer.
type advertisement struct {
	ndp.RouterAdvertisement
	from netip.Addr
}

func (a advertisement) isManaged() bool { return a.ManagedConfiguration }

// offersRoute is false for the advertisements of controllers.
func (a advertisement) offersRoute() bool { return a.RouterLifetime > 0 }

// covers reports whether the advertisement puts a subnet on the link.
func (a advertisement) covers(subnet netip.Prefix) bool {
	return slices.ContainsFunc(a.Options, func(o ndp.Option) bool {
		p, ok := o.(*ndp.PrefixInformation)
		return ok && p.OnLink && int(p.PrefixLength) <= subnet.Bits() &&
			netip.PrefixFrom(p.Prefix, int(p.PrefixLength)).Contains(subnet.Addr())
	})
}

// checkRouters compares the router advertisements on this machine's IPv6 links with the settings of their networks.
func checkRouters(links []link) (findings []Finding) {
	for _, l := range links {
		n := l.network
		if !n.IsIPv6() || n.DHCP == fleet.DHCPOff || l.routed {
			continue
		}
		wanted := advertisement.isManaged
		if n.NoRouter {
			wanted = advertisement.offersRoute
		}
		switch a, err := solicit(l.device, wanted); {
		case n.NoRouter && a.offersRoute():
			findings = append(findings, Finding{
				Result:  Warning,
				What:    fmt.Sprintf("network %s has no_router, but %s on %s is a router", n.Name, a.from, l.device.Name),
				Fix:     "if nodes are to use it, make it advertise the subnet with the managed flag, and remove that setting",
				Command: shellLine("samara", "network", "set", n.Name, "--no-router=false"),
			})
		case err != nil:
			findings = append(findings, unchecked("no router solicitation can be sent on "+l.device.Name, err))
		case !n.NoRouter:
			findings = append(findings, checkAdvertisement(l, a))
		}
	}
	return findings
}

// checkAdvertisement checks a link on which nodes depend on the site's router. Without its managed flag, iPXE does not
// ask for an address.
func checkAdvertisement(l link, a advertisement) Finding {
	n, router := l.network, fmt.Sprintf("the router %s on %s", a.from, l.device.Name)
	switch {
	case a.isManaged() && a.covers(n.Subnet):
		return passed("%s on %s advertises the managed flag", a.from, l.device.Name)
	case a.isManaged():
		return Finding{
			Result: Warning,
			What: fmt.Sprintf("%s does not advertise %s as on-link, so firmware cannot reach the controllers directly",
				router, n.Subnet),
			Fix: "add that prefix to its advertisements",
		}
	case a.from.IsValid():
		return Finding{
			Result: Problem,
			What:   router + " does not advertise the managed flag, so nodes do not ask for DHCPv6",
			Fix:    "set that flag on the router; in radvd it is AdvManagedFlag",
		}
	}
	f := Finding{
		Result:  Problem,
		What:    fmt.Sprintf("no router on %s advertises the managed flag, so nodes do not ask for DHCPv6", l.device.Name),
		Fix:     "set that flag on the router, and let ICMPv6 in; or, if there is no router, let the controllers advertise",
		Command: shellLine("samara", "network", "set", n.Name, "--no-router"),
	}
	if n.Name == "" {
		f.Result, f.Command = Warning, ""
		f.Fix = "set that flag on the router; or, if there is no router, create the cluster with --no-router"
	}
	return f
}

// solicit sends one router solicitation, as every host does when its link comes up. It returns the first advertisement
// that is wanted, or else another one, if there is any.
func solicit(device net.Interface, wanted func(advertisement) bool) (heard advertisement, _ error) {
	conn, _, err := ndp.Listen(&device, ndp.LinkLocal)
	if err != nil {
		return heard, err
	}
	defer func() { _ = conn.Close() }()
	err = errors.Join(conn.SetDeadline(time.Now().Add(advertisementTimeout)),
		conn.WriteTo(&ndp.RouterSolicitation{}, nil, netip.IPv6LinkLocalAllRouters()))
	for packet := make([]byte, device.MTU); err == nil && !wanted(heard); {
		var n int
		var from netip.Addr
		n, _, from, err = conn.ReadRaw(packet) // ReadFrom ignores this machine, which may be the router
		message, _ := ndp.ParseMessage(packet[:n])
		if a, ok := message.(*ndp.RouterAdvertisement); ok {
			heard = advertisement{*a, from.WithZone("")}
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
	}
	return heard, err
}

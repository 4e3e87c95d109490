package doctor

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/mdlayher/ndp"

	"github.com/samara-hpc/samara/fleet"
)

// advertisementTimeout is how long a router may take to answer: MIN_DELAY_BETWEEN_RAS and MAX_RA_DELAY_TIME of RFC
// 4861, section 10, and a margin.
const advertisementTimeout = 4 * time.Second

// checkRouters checks the IPv6 links on which nodes depend on the site's router. Without its managed flag, iPXE does
// not ask for an address.
func checkRouters(links []link) (findings []Finding) {
	for _, l := range links {
		n := l.network
		if !n.IsIPv6() || n.NoRouter || n.DHCP == fleet.DHCPOff || l.routed {
			continue
		}
		f := Finding{
			Result:  Problem,
			What:    fmt.Sprintf("no router on %s advertises the managed flag, so nodes do not ask for DHCPv6", l.device.Name),
			Fix:     "set that flag on the router, and let ICMPv6 in; or, if there is no router, let the controllers advertise",
			Command: shellLine("samara", "network", "set", n.Name, "--no-router"),
		}
		switch router, managed, err := solicit(l.device); {
		case err != nil:
			f = unchecked("no router solicitation can be sent on "+l.device.Name, err)
		case managed:
			f = passed("%s on %s advertises the managed flag", router, l.device.Name)
		case router.IsValid():
			f.What = fmt.Sprintf("the router %s on %s does not advertise the managed flag, so nodes do not ask for DHCPv6",
				router, l.device.Name)
			f.Fix, f.Command = "set that flag on the router; in radvd it is AdvManagedFlag", ""
		case n.Name == "":
			f.Result, f.Command = Warning, ""
			f.Fix = "set that flag on the router; or, if there is no router, create the cluster with --no-router"
		}
		findings = append(findings, f)
	}
	return findings
}

// solicit sends one router solicitation, as every host does when its link comes up. It returns the first machine that
// advertises the managed flag, or else another one that advertises, if any does.
func solicit(device net.Interface) (router netip.Addr, managed bool, _ error) {
	conn, _, err := ndp.Listen(&device, ndp.LinkLocal)
	if err != nil {
		return router, false, err
	}
	defer func() { _ = conn.Close() }()
	err = errors.Join(conn.SetDeadline(time.Now().Add(advertisementTimeout)),
		conn.WriteTo(&ndp.RouterSolicitation{}, nil, netip.IPv6LinkLocalAllRouters()))
	for packet := make([]byte, device.MTU); err == nil; {
		var n int
		var from netip.Addr
		n, _, from, err = conn.ReadRaw(packet) // ReadFrom ignores this machine, which may be the router
		message, _ := ndp.ParseMessage(packet[:n])
		if a, ok := message.(*ndp.RouterAdvertisement); ok && a.ManagedConfiguration {
			return from.WithZone(""), true, nil
		} else if ok {
			router = from.WithZone("")
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
	}
	return router, false, err
}

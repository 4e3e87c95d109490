package netif

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// An Outdated is a harmful combination of settings that a later overlay version gets right.
type Outdated struct {
	Overlays []string // it concerns only a node that has all of them
	Warning  string
}

// checkVersion notes what the overlays before version 4 get wrong for a link.
func (p *parser) checkVersion(l *Link) {
	version := p.state.OverlayVersion()
	if version >= 4 {
		return
	}
	note := func(harm string, overlays ...string) {
		const form = "interfaces.%s: at overlay version %d, %s; run samara overlay upgrade"
		p.Outdated = append(p.Outdated, Outdated{overlays, fmt.Sprintf(form, l.Name, version, harm)})
	}
	boots := func(o *Link) bool { return o.Boot }
	if l.Bond.Mode == "802.3ad" && (l.Boot || slices.ContainsFunc(l.Members, boots)) {
		note("a crash dump is sent without this bond, and is lost if the switch needs LACP", "samara.kdump")
	}
	if l.AcceptRA == nil || !*l.AcceptRA {
		return
	}
	if network, _ := p.state.NetworkOf(l.from.IP6); network.DHCP != fleet.DHCPFull {
		const harm = "NetworkManager waits for an address from the DHCPv6 server of the site, and the node sends from it"
		note(harm, "NetworkManager")
		note(harm, "ifcfg")
	}
	for _, service := range []string{"ifcfg", "ifupdown", "wicked"} {
		note("a node with "+service+" loses its IPv6 default route when Kubernetes switches forwarding on",
			service, fleet.KubernetesOverlay)
	}
}

package rules

import (
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// linksRule returns the rule for the interfaces of nodes that have one of some overlays. These must all read the same
// values as the first one.
func linksRule(overlays ...string) rule {
	return rule{
		overlays: overlays,
		faults: func(s fleet.State, n fleet.Node) (faults tagvalue.Faults) {
			for _, f := range netif.Parse(s, n.Settings).Faults(overlays[0]) {
				if f.Severity > netif.Warning {
					faults = append(faults, tagvalue.Fault{Field: f.Field, Reason: f.Reason})
				}
			}
			return faults
		},
	}
}

package rules

import (
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/field"
	"github.com/samara-hpc/samara/internal/config/links"
)

// linksRule returns the rule for the interfaces of nodes that have one of some overlays. These must all read the same
// values as the first one.
func linksRule(overlays ...string) rule {
	return rule{
		overlays: overlays,
		faults: func(s fleet.State, n fleet.Node) (faults field.Faults) {
			for _, f := range links.Parse(s, n.Settings).Faults(overlays[0]) {
				if f.Severity > links.Warning {
					faults = append(faults, field.Fault{Field: f.Field, Reason: f.Reason})
				}
			}
			return faults
		},
	}
}

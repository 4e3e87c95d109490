package rules

import (
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/accounts"
	"github.com/samara-hpc/samara/internal/config/mounts"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/config/nodetime"
	"github.com/samara-hpc/samara/internal/config/slurm"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// The rules for mounts, users, time and MIG run the parsers that the templates use.
var (
	fstabRule      = resourceRule("fstab", mounts.Parse, "fstab")
	mountUnitsRule = unitsRule("systemd.mount", false)
	swapUnitsRule  = unitsRule("systemd.swap", true)
	usersRule      = resourceRule("localusers", accounts.ParseUsers, "syncuser")
	groupsRule     = resourceRule("localgroups", accounts.ParseGroups, "syncuser")

	rootPasswordRule = rule{
		overlays: []string{"syncuser"},
		key:      tagsKey("PasswordlessRoot"),
		faults:   func(_ fleet.State, n fleet.Node) tagvalue.Faults { return faultsOf(accounts.PasswordlessRoot(n.Tags)) },
	}
	timeZoneRule = rule{
		overlays: []string{"localtime"},
		key:      tagsKey("localtime"),
		faults:   func(_ fleet.State, n fleet.Node) tagvalue.Faults { return faultsOf(nodetime.Zone(n.Tags)) },
	}
	timeServersRule = rule{
		overlays: []string{"chrony", "systemd.timesyncd"},
		key:      tagsKey("ntp_server", "ntp_servers"),
		faults:   func(_ fleet.State, n fleet.Node) tagvalue.Faults { return faultsOf(nodetime.Servers(n.Tags)) },
	}
	migRule = rule{
		overlays: []string{"mig"},
		key:      tagsKey("gpuMigProfiles"),
		faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
			return faultsOf(slurm.MIGProfiles(n.Tags, s.OverlayVersion()))
		},
	}
)

// faultsOf takes the results of a parser.
func faultsOf[T any](_ T, faults tagvalue.Faults) tagvalue.Faults { return faults }

func resourceRule[T any](name string, parse func(fleet.Resource, int) (T, tagvalue.Faults), overlay string) rule {
	return rule{
		overlays: []string{overlay},
		key:      func(n fleet.Node) string { return string(n.Resources[name]) },
		faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
			return faultsOf(parse(n.Resources[name], s.OverlayVersion()))
		},
	}
}

// formsRule wants a resource to be a list in all profiles of a node, or a map in all. One form replaces the other.
func formsRule(name, overlay string) rule {
	return rule{overlays: []string{overlay}, faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
		if n.Resources[name] == "" {
			return nil
		}
		forms := map[byte]string{'[': "list", '{': "map"}
		for _, profile := range s.ProfileOrder(n.Profiles) {
			p, _ := s.Profile(profile)
			if own := p.Resources[name]; len(own) > 2 && own[0] != n.Resources[name][0] {
				if lost, last := forms[own[0]], forms[n.Resources[name][0]]; lost != "" && last != "" {
					const reason = "this %s replaces the %s of profile %s, whose items are lost; write both in the same form"
					return tagvalue.Faults{{Field: "resources." + name, Reason: fmt.Sprintf(reason, last, lost, profile)}}
				}
			}
		}
		return nil
	}}
}

func unitsRule(overlay string, swap bool) rule {
	return rule{
		overlays: []string{overlay},
		faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
			return faultsOf(mounts.Units(mounts.FilesystemsOf(s, n), swap, s.OverlayVersion()))
		},
	}
}

func tagsKey(names ...string) func(fleet.Node) string {
	return func(n fleet.Node) (key string) {
		for _, name := range names {
			key += n.Tags[name] + "\x00" // no tag has a NUL
		}
		return key
	}
}

// linksRule returns the rule for the interfaces of nodes that have one of some overlays. These must all read the same
// values as the first one.
func linksRule(overlays ...string) rule {
	return rule{
		overlays: overlays,
		linkFaults: func(links *netif.Config) (faults tagvalue.Faults) {
			for _, f := range links.Faults(overlays[0]) {
				if f.Severity > netif.Warning {
					faults = append(faults, tagvalue.Fault{Field: f.Field, Reason: f.Reason})
				}
			}
			return faults
		},
	}
}

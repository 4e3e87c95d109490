package netif

import (
	"cmp"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// Declared returns the interfaces that the agent of a node compares with its machine. It returns none for a node with
// only the address that it boots from: each report shows that this one works.
func (c *Config) Declared() (all []fleet.DeclaredInterface) {
	onlyBoot := true
	for _, l := range c.Links {
		if !l.expected() {
			continue
		}
		i := fleet.DeclaredInterface{
			Name:      l.label(),
			Master:    l.Master.label(),
			Parent:    l.Parent.label(),
			NoCarrier: l.Kind == Bridge && len(l.Members) == 0,
		}
		if l.physical() {
			i.MAC = l.MAC[max(0, len(l.MAC)-guidOctets):].String()
		}
		if l.Master == nil {
			for _, p := range l.Addresses {
				i.Addresses = append(i.Addresses, p.Addr())
			}
		}
		all, onlyBoot = append(all, i), onlyBoot && l.Boot && len(l.Addresses) < 2
	}
	if len(all) == 1 && onlyBoot {
		return nil
	}
	return all
}

// expected reports whether a link must work once its node has booted. An MTU alone does not make it so: a profile may
// set one for a port that some of its nodes lack.
func (l *Link) expected() bool {
	switch {
	case !l.Up, l.Device == "" && l.MAC == nil:
		return false
	case l.Master != nil:
		return l.Master.expected()
	case l.Parent != nil && !l.Parent.Up:
		return false
	}
	if l.Kind == InfiniBand && len(l.VLANs) > 0 && len(l.Addresses) == 0 { // a profile may have the partitions
		return slices.ContainsFunc(l.VLANs, (*Link).expected)
	}
	return l.Kind == VLAN || len(l.Addresses)+len(l.Members)+len(l.VLANs) > 0 || l.MTU != 0 && l.MAC != nil
}

// label returns the name by which faults call a link: its device, or else its name in the settings. It is "" for nil.
func (l *Link) label() string {
	if l == nil {
		return ""
	}
	return cmp.Or(l.Device, l.Name)
}

// DeclaredOf returns the interfaces that must work on a node.
func DeclaredOf(state fleet.State, node string) []fleet.DeclaredInterface {
	n, _ := state.Resolve(node) // a node that does not exist has none
	return Parse(state, n.Settings).Declared()
}

package rules

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// KeepPrimary returns an edit that leaves each node its own address, and what the edit's author should know.
//
// Where primary_network is not set, the primary interface is derived, so a new interface could take that place, and the
// node's name with it. KeepPrimary sets the field in such a node. It does so again when the same files are applied
// again, so that these change nothing. If a change of a network or a profile would move a node's name, the error is a
// *fleet.Refusal.
func KeepPrimary(s fleet.State, edit fleet.Edit) (fleet.Edit, []string, error) {
	if !slices.ContainsFunc(edit.Puts, func(o fleet.Object) bool { return mayMovePrimary(s, o) }) {
		return edit, nil, nil
	}
	c, err := NewChange(s, fleet.Entry{Command: edit})
	if err != nil {
		return edit, nil, nil // the log refuses it, with the same reason
	}
	puts := map[string]int{}
	for at, o := range edit.Puts {
		if o.Node != nil {
			puts[o.Node.Name] = at
		}
	}
	edit.Puts = slices.Clone(edit.Puts)
	kept, moved := map[string][]string{}, map[string][]string{} // nodes by interface
	before := s.Resolver()
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		was, _ := before(n.Name)
		at, put := puts[n.Name]
		name := displacedPrimary(c, was, n, put)
		if name == "" {
			continue
		}
		if put {
			own := *edit.Puts[at].Node
			own.PrimaryNetwork = name
			edit.Puts[at].Node = &own
			kept[name] = append(kept[name], n.Name)
		} else if was.PrimaryNetwork == "" { // otherwise a profile has given up the field, on purpose
			moved[name] = append(moved[name], n.Name)
		}
	}
	if len(moved) > 0 {
		name := slices.Min(slices.Collect(maps.Keys(moved)))
		return edit, nil, &fleet.Refusal{Field: "primary_network", Err: fmt.Errorf(
			"%w change: it would move the own address of %s away from interface %s; first set --primary-network there",
			fleet.ErrInvalid, fleet.NodeRange(moved[name]), name)}
	}
	var warnings []string
	for _, name := range slices.Sorted(maps.Keys(kept)) {
		warnings = append(warnings, fmt.Sprintf(
			"%s: primary_network is set to %s, so that the name keeps its address; "+
				"--primary-network chooses another interface",
			fleet.NodeRange(kept[name]), name))
	}
	return edit, warnings, nil
}

// mayMovePrimary reports whether putting an object can change the primary interface of a node. It spares most edits
// the cost of being applied once more.
func mayMovePrimary(s fleet.State, o fleet.Object) bool {
	same := func(a, b fleet.Interface) bool {
		return a.Name == b.Name && a.IP == b.IP && a.IP6 == b.IP6 && a.MAC == b.MAC && a.Type == b.Type &&
			isUp(a) == isUp(b)
	}
	differs := func(a, b fleet.Settings) bool {
		return a.PrimaryNetwork != b.PrimaryNetwork || !slices.EqualFunc(a.Interfaces, b.Interfaces, same)
	}
	switch {
	case o.Node != nil:
		was, ok := s.Node(o.Node.Name)
		return ok && len(o.Node.Interfaces) > 1 &&
			(differs(was.Settings, o.Node.Settings) || !slices.Equal(was.Profiles, o.Node.Profiles))
	case o.Profile != nil:
		was, ok := s.Profile(o.Profile.Name)
		return ok && (differs(was.Settings, o.Profile.Settings) || !slices.Equal(was.Profiles, o.Profile.Profiles))
	case o.Network != nil:
		was, ok := s.Network(o.Network.Name)
		gainsAddresses := o.Network.IsIPv6() && was.Subnet != o.Network.Subnet // that were in no network
		return ok && was.DHCP != o.Network.DHCP || gainsAddresses
	}
	return false
}

func isUp(i fleet.Interface) bool { return i.OnBoot == nil || *i.OnBoot }

// displacedPrimary returns the interface that has a node's own address after a change, if the change makes another one
// primary without saying so; otherwise "". With andBoot it also counts if the node would boot from another one.
func displacedPrimary(c Change, was, now fleet.Node, andBoot bool) string {
	old, _ := c.Before.Primary(was.Settings)
	address := c.Before.AddressOf(old)
	if now.PrimaryNetwork != "" || !address.IsValid() {
		return ""
	}
	at := slices.IndexFunc(now.Interfaces, func(i fleet.Interface) bool { return i.HasAddress(address) })
	if at < 0 { // the address changes, too
		at = slices.IndexFunc(now.Interfaces, func(i fleet.Interface) bool {
			return i.Name == old.Name && c.After.AddressOf(i).IsValid()
		})
	}
	if at < 0 {
		return ""
	}
	pinned := now.Settings
	pinned.PrimaryNetwork = now.Interfaces[at].Name
	if next, _ := c.After.Primary(now.Settings); next.Name != pinned.PrimaryNetwork {
		return pinned.PrimaryNetwork
	}
	// At overlay version 1, a node without a MAC address boots from the first interface by name.
	sameName := func(a, b fleet.Interface) bool { return a.Name == b.Name }
	if andBoot && slices.EqualFunc(c.Before.BootInterfaces(was.Settings), []fleet.Interface{old}, sameName) &&
		!slices.EqualFunc(c.After.BootInterfaces(now.Settings), c.After.BootInterfaces(pinned), sameName) {
		return pinned.PrimaryNetwork
	}
	return ""
}

package nodestate

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// AllGroup is the group of all nodes. Every other group has an underscore in its name, which no node has.
const AllGroup = "all"

// HostGroups are all nodes, and their groups.
type HostGroups struct {
	Hosts    []InventoryHost     `json:"hosts"`
	Groups   map[string][]string `json:"groups"` // the names of the nodes in each; a group may be empty
	Warnings []string            `json:"warnings,omitempty"`
}

// An InventoryHost is a node, with the settings of its profiles. It has no secrets.
type InventoryHost struct {
	Name     string            `json:"name"`
	Address  netip.Addr        `json:"address,omitzero"` // what its name stands for
	Rack     string            `json:"rack,omitempty"`
	Group    string            `json:"group,omitempty"`
	Groups   []string          `json:"groups,omitempty"` // all that it is in, also Group
	Image    fleet.ImageRef    `json:"image,omitzero"`   // that it runs, or else boots next
	State    string            `json:"state"`
	Profiles []string          `json:"profiles,omitempty"` // also those that others bring, in the order of merging
	Tags     map[string]string `json:"tags,omitempty"`
}

// NewHostGroups returns the inventory of resolved nodes, sorted as by hostlist.Compare.
//
// Each profile, image and state has a group even if it is empty. Tools can then tell "all but the failing nodes"
// from a misspelt group.
func NewHostGroups(state fleet.State, nodes []NodeView) HostGroups {
	inv := HostGroups{Hosts: make([]InventoryHost, len(nodes)), Groups: map[string][]string{AllGroup: {}}}
	for i, n := range nodes {
		primary, _ := state.Primary(n.Settings)
		inv.Hosts[i] = InventoryHost{
			Name:     n.Name,
			Address:  state.AddressOf(primary),
			Rack:     n.Rack,
			Group:    n.Group,
			Groups:   n.AllGroups(),
			Image:    cmp.Or(n.Running, n.Next),
			State:    n.State,
			Profiles: state.ProfileOrder(n.Profiles),
			Tags:     n.Tags,
		}
	}
	slices.SortFunc(inv.Hosts, func(a, b InventoryHost) int { return hostlist.Compare(a.Name, b.Name) })

	profiles := map[string][]string{} // by the name of their group
	for p := range state.Profiles() {
		group := groupName("profile", p.Name)
		inv.Groups[group], profiles[group] = []string{}, append(profiles[group], p.Name)
	}
	for image := range state.Images() {
		inv.Groups[groupName("image", image.Name)] = []string{}
	}
	for _, s := range States() {
		inv.Groups[groupName("state", s)] = []string{}
	}
	for _, h := range inv.Hosts {
		for _, group := range h.groups() {
			inv.Groups[group] = append(inv.Groups[group], h.Name)
		}
	}
	// A group of two profiles would run commands on the wrong nodes. Other names have no dots or underscores.
	for _, group := range slices.Sorted(maps.Keys(profiles)) {
		if names := profiles[group]; len(names) > 1 {
			delete(inv.Groups, group)
			inv.Warnings = append(inv.Warnings, fmt.Sprintf(
				"the group %s is left out: the profiles %s would share it; samara profile rename %s NAME",
				group, strings.Join(names, " and "), names[1]))
		}
	}
	return inv
}

// groups returns the names of the groups of h.
func (h InventoryHost) groups() []string {
	names := []string{AllGroup}
	add := func(kind string, values ...string) {
		for _, value := range values {
			if value != "" {
				names = append(names, groupName(kind, value))
			}
		}
	}
	add("profile", h.Profiles...)
	add("rack", h.Rack)
	add("group", h.Groups...)
	add("image", h.Image.Name)
	add("state", h.State)
	return names
}

// groupName returns a name that Ansible accepts: one of letters, digits and underscores that begins with no digit.
func groupName(kind, value string) string {
	return kind + "_" + strings.ReplaceAll(strings.ReplaceAll(value, "-", "_"), ".", "_")
}

// GroupNames returns the names of all groups, sorted.
func (inv HostGroups) GroupNames() []string {
	return slices.SortedFunc(maps.Keys(inv.Groups), hostlist.Compare)
}

// GroupsOf returns the names of the groups of a node, sorted; none if there is no such node.
func (inv HostGroups) GroupsOf(node string) []string {
	return slices.DeleteFunc(inv.GroupNames(), func(g string) bool { return !slices.Contains(inv.Groups[g], node) })
}

package nodestate

import (
	"fmt"
	"net/netip"
	"slices"
)

// AnsibleVariables are the variables of a host. They have a prefix because Ansible reserves the name "tags", and roles
// use "state" and "group". All but the address are always defined.
type AnsibleVariables struct {
	Address  netip.Addr            `json:"ansible_host,omitzero"`
	Rack     string                `json:"samara_rack"`
	Group    string                `json:"samara_group"`
	Image    string                `json:"samara_image"`
	State    string                `json:"samara_state"`
	Profiles []string              `json:"samara_profiles"`
	Tags     map[string]unsafeText `json:"samara_tags"` // the only free text; all other values are checked names
}

// An unsafeText is a string that Ansible does not evaluate. It takes any other string of an inventory for a Jinja
// template, whose lookups run commands on the machine that runs Ansible.
type unsafeText struct {
	Text string `json:"__ansible_unsafe"`
}

// AnsibleVariables returns what an inventory script answers to --host.
func (h InventoryHost) AnsibleVariables() AnsibleVariables {
	tags := make(map[string]unsafeText, len(h.Tags))
	for name, text := range h.Tags {
		tags[name] = unsafeText{text}
	}
	return AnsibleVariables{
		Address:  h.Address,
		Rack:     h.Rack,
		Group:    h.Group,
		Image:    h.Image.String(),
		State:    h.State,
		Profiles: append([]string{}, h.Profiles...),
		Tags:     tags,
	}
}

// reservedByAnsible reports whether a node must not be a host. Ansible would give the variables of the hosts all and
// ungrouped to its groups of these names.
func reservedByAnsible(node string) bool {
	return node == AllGroup || node == "ungrouped"
}

// Ansible returns what an inventory script answers to --list, and a warning for each node that it leaves out.
func (inv HostGroups) Ansible() (list map[string]any, warnings []string) {
	variables := make(map[string]AnsibleVariables, len(inv.Hosts))
	for _, h := range inv.Hosts {
		if reservedByAnsible(h.Name) {
			const text = "node %s is left out: Ansible reserves that name; samara node rename %[1]s NAME"
			warnings = append(warnings, fmt.Sprintf(text, h.Name))
			continue
		}
		variables[h.Name] = h.AnsibleVariables()
	}
	// Without _meta, Ansible runs the script once more for each host.
	list = map[string]any{"_meta": map[string]any{"hostvars": variables}}
	for name, nodes := range inv.Groups {
		list[name] = map[string][]string{"hosts": slices.DeleteFunc(append([]string{}, nodes...), reservedByAnsible)}
	}
	return list, warnings
}

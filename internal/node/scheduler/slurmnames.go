package scheduler

// This file finds the nodes of Samara among those of Slurm, which may have other names.

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// matchNodes returns the nodes of Slurm by their names in Samara. NodeHostName and NodeAddr say which machine a node
// is, so its NodeName counts only if neither is known to Samara. A wrong match would drain or return another machine,
// so it leaves out a node for which those two differ, and all nodes that share a machine.
func matchNodes(shown map[string]slurmNode, state fleet.State) map[string]slurmNode {
	lookUp := newNodeLookup(state)
	matched, claims := make(map[string]slurmNode, len(shown)), make(map[string]int, len(shown))
	for _, n := range shown {
		byHost, byAddress := lookUp(n.host), lookUp(n.address)
		name := cmp.Or(byHost, byAddress, n.name)
		claims[name]++
		if byAddress == "" || byAddress == name {
			matched[name] = n
		}
	}
	maps.DeleteFunc(matched, func(name string, _ slurmNode) bool { return claims[name] > 1 })
	return matched
}

// newNodeLookup returns a function that returns the node with an address or a host name, or "". It accepts only the
// domains of the cluster's networks, since a host of another domain is another machine.
func newNodeLookup(state fleet.State) func(host string) string {
	domains, addresses := map[string]bool{"": true}, map[netip.Addr]string{}
	for network := range state.Networks() {
		domains[strings.ToLower(network.Domain)] = true
	}
	for n := range state.Nodes() {
		for _, i := range n.Interfaces {
			addresses[i.IP], addresses[i.IP6] = n.Name, n.Name
		}
	}
	return func(host string) string {
		if address, err := netip.ParseAddr(host); err == nil {
			return addresses[address]
		}
		name, domain, _ := strings.Cut(strings.ToLower(host), ".")
		if _, exists := state.Node(name); exists && domains[domain] {
			return name
		}
		return ""
	}
}

// expandNames returns the names that one item of a host list stands for. Unlike hostlist.Expand, it takes all names
// that Slurm allows, such as those with capitals or a domain.
func expandNames(item string) ([]string, error) {
	set := hostlistSet.FindStringIndex(item)
	if set == nil {
		return []string{item}, nil
	}
	numbers, err := hostlist.Expand(item[set[0]:set[1]])
	if err != nil {
		return nil, err
	}
	ends, err := expandNames(item[set[1]:])
	if err != nil {
		return nil, err
	}
	if len(numbers)*len(ends) > hostlist.MaxNames {
		return nil, fmt.Errorf("more than %d names", hostlist.MaxNames)
	}
	var names []string
	for _, number := range numbers {
		for _, end := range ends {
			names = append(names, item[:set[0]]+number+end)
		}
	}
	return names, nil
}

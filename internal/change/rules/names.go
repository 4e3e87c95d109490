package rules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// hostNamesRule is that each name in the hosts file stands for one machine. A node has its own name there, and
// NODE-INTERFACE for each further interface with an address. All names are in lower case: see fleet.CheckName.
var hostNamesRule = rule{faults: func(s fleet.State, n fleet.Node) (faults tagvalue.Faults) {
	check := func(path, host, fix string) {
		if owner := ownerOf(s, host, n.Name); owner != "" {
			reason := fmt.Sprintf("the host name %q is also that of %s; %s", host, owner, fix)
			faults = append(faults, tagvalue.Fault{Field: path, Reason: reason})
		}
	}
	check("name", n.Name, "give the node another name")
	for _, i := range furtherInterfaces(s, n) {
		field := "interfaces." + i.Name + ".ip"
		if !i.IP.IsValid() {
			field += "6"
		}
		check(field, n.Name+"-"+i.Name, "give the node or the interface another name")
	}
	return faults
}}

// fullHostnameRule is that a node with full_hostname has a domain, and that the kernel takes its name.
var fullHostnameRule = rule{faults: func(s fleet.State, n fleet.Node) tagvalue.Faults {
	if n.FullHostname == nil || !*n.FullHostname {
		return nil
	}
	primary, _ := s.Primary(n.Settings)
	var reason string
	name := hostnames.Hostname(s, n)
	switch network, known := s.NetworkOfInterface(primary); {
	case known && name == n.Name:
		reason = fmt.Sprintf("network %[1]s has no domain; set one: samara network set %[1]s --domain DOMAIN", network.Name)
	case len(name) > hostnames.MaxHostname:
		reason = fmt.Sprintf("the host name %q is longer than %d characters; shorten the node's name or the domain",
			name, hostnames.MaxHostname)
	default:
		return nil
	}
	return tagvalue.Faults{{Field: "full_hostname", Reason: reason}}
}}

// furtherInterfaces returns the interfaces of a resolved node that have host names of their own.
func furtherInterfaces(s fleet.State, n fleet.Node) (further []fleet.Interface) {
	if len(n.Interfaces) < 2 {
		return nil
	}
	primary, _ := s.Primary(n.Settings)
	for _, i := range n.Interfaces {
		if s.AddressOf(i).IsValid() && i.Name != primary.Name {
			further = append(further, i)
		}
	}
	return further
}

// ownerOf describes what has a host name, apart from one node. It returns "" if nothing has.
func ownerOf(s fleet.State, host, except string) string {
	if hostnames.IsLocal(host) && !strings.Contains(host, ".") {
		return "every machine's loopback or multicast address"
	}
	cluster, _ := s.Cluster()
	if _, ok := cluster.Controller(host); ok {
		return "controller " + host
	}
	return nodeWithHostName(s, host, except)
}

// nodeWithHostName describes the node or interface that has a host name, apart from one node, or returns "".
func nodeWithHostName(s fleet.State, host, except string) string {
	if host != except {
		if _, ok := s.Node(host); ok {
			return "node " + host
		}
	}
	for at, r := range host {
		if r != '-' || host[:at] == except {
			continue
		}
		if _, ok := s.Node(host[:at]); !ok {
			continue
		}
		isNamed := func(i fleet.Interface) bool { return i.Name == host[at+1:] }
		if n, _ := s.Resolve(host[:at]); slices.ContainsFunc(furtherInterfaces(s, n), isNamed) {
			return fmt.Sprintf("interface %s of node %s", host[at+1:], n.Name)
		}
	}
	return ""
}

// CheckControllerName returns an error that wraps fleet.ErrExists if a node has the host name of a new controller.
func CheckControllerName(s fleet.State, id string) error {
	owner := nodeWithHostName(s, id, "")
	for name, a := range aliasesOf(s) {
		if name == id {
			owner = "node " + a.node
		}
	}
	if node, isOfBMC := strings.CutSuffix(id, "-bmc"); isOfBMC {
		if n, _ := s.Resolve(node); n.BMC.Address.IsValid() {
			owner = "the BMC of node " + node
		}
	}
	if owner != "" {
		return fmt.Errorf("controller %s: the host name %w, as that of %s; choose another --id",
			id, fleet.ErrExists, owner)
	}
	return nil
}

package rules

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// clusterViolation returns a violation in a setting of the cluster.
func clusterViolation(field, format string, args ...any) Violation {
	return Violation{fleet.Ref{Kind: fleet.ObjectCluster}, field, fmt.Sprintf(format, args...)}
}

// checkDNS refuses records that cannot be read, a controller as a server to forward to, and aliases and records that
// take the name of another machine. An import only gets warnings about such names.
func checkDNS(c Change) (warnings []string, err error) {
	was, is := c.Before.Services().DNS, c.After.Services().DNS
	for _, text := range is.Records {
		if slices.Contains(was.Records, text) {
			continue
		}
		if _, err := hostnames.ParseRecord(text); err != nil {
			return nil, clusterViolation("dns.records", "record %.120q: %v", text, err).refusal()
		}
	}
	cluster, _ := c.After.Cluster()
	for _, text := range is.Forward {
		server, _ := fleet.ParseDNSServer(text) // Apply has checked it
		at := slices.IndexFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == server.Addr() })
		if at >= 0 && server.Port() == 53 && c.After.ServesDNS() && !slices.Contains(was.Forward, text) {
			const reason = "%s is controller %s, so queries would go in a circle; name a server of the site"
			return nil, clusterViolation("dns.forward", reason, text, cluster.Controllers[at].ID).refusal()
		}
	}
	if len(c.Nodes) == 0 && slices.Equal(was.Records, is.Records) {
		return nil, nil
	}
	conflicts := nameConflicts(c.After, c.Nodes)
	if len(conflicts) == 0 {
		return nil, nil
	}
	stored := map[Violation]bool{}
	for _, v := range nameConflicts(c.Before, c.Nodes) {
		stored[v] = true
	}
	for _, v := range conflicts {
		switch {
		case stored[v]:
		case c.Edit.Import:
			warnings = append(warnings, v.String())
		default:
			return nil, v.refusal()
		}
	}
	return warnings, nil
}

// An alias is a further host name of a node's interface.
type alias struct{ node, iface string }

// aliasesOf yields the aliases of all nodes, without their domains. Profiles have none.
func aliasesOf(s fleet.State) iter.Seq2[string, alias] {
	return func(yield func(string, alias) bool) {
		domains := hostnames.Domains(s)
		for n := range s.Nodes() {
			for _, i := range n.Interfaces {
				for _, name := range i.Aliases {
					if short, _ := hostnames.Short(name, domains); !yield(short, alias{n.Name, i.Name}) {
						return
					}
				}
			}
		}
	}
}

// nameConflicts returns the aliases and records whose names belong to something else. Of the conflicts between nodes it
// returns those of some nodes, which are sorted.
func nameConflicts(s fleet.State, nodes []string) (found []Violation) {
	concerns := func(node string) bool { _, ok := slices.BinarySearch(nodes, node); return ok }
	aliased := map[string]string{} // the node that has an alias
	report := func(node, path, name, owner, fix string) {
		reason := fmt.Sprintf("the host name %q is also that of %s; %s", name, owner, fix)
		found = append(found, Violation{fleet.Ref{Kind: fleet.ObjectNode, Name: node}, path, reason})
	}
	for name, a := range aliasesOf(s) {
		other, owner := aliased[name], ""
		switch {
		case other != "" && other != a.node && (concerns(a.node) || concerns(other)):
			owner = "node " + other
		case concerns(a.node):
			owner = ownerOf(s, name, a.node)
		}
		if aliased[name] = a.node; owner != "" {
			report(a.node, "interfaces."+a.iface+".aliases", name, owner, "remove the alias")
		}
	}
	if len(aliased) > 0 {
		for n := range nodestate.Resolve(s, nodes) {
			for _, h := range hostnames.OfNode(s, n) {
				if other := aliased[h.Name]; other != "" && other != n.Name && !concerns(other) {
					report(n.Name, "name", h.Name, "node "+other, "remove that alias, or choose another name")
				}
			}
		}
	}
	return append(slices.Compact(found), recordConflicts(s, aliased)...)
}

// recordConflicts returns the records that give the name of a machine to another one, and the CNAME records that are
// not alone (RFC 1034, 3.6.2). aliased has the node of each alias.
func recordConflicts(s fleet.State, aliased map[string]string) (found []Violation) {
	domains, records := hostnames.Domains(s), hostnames.Records(s)
	count := map[string]int{}
	for _, r := range records {
		name, _ := hostnames.Short(r.Name, domains)
		count[name]++
	}
	for _, r := range records {
		name, _ := hostnames.Short(r.Name, domains)
		kind, reason := r.RR.Header().Rrtype, ""
		owner := ownerOf(s, name, "")
		if owner == "" && aliased[name] != "" {
			owner = "node " + aliased[name]
		}
		switch {
		case owner != "" && (kind == dns.TypeCNAME || kind == dns.TypeA && !namesItsOwner(s, r, name, owner)):
			reason = fmt.Sprintf("the host name %q is that of %s", name, owner)
		case kind == dns.TypeCNAME && count[name] > 1:
			reason = fmt.Sprintf("%q has further records, which a CNAME excludes", name)
		case kind == dns.TypeCNAME && pointsTo(r, name, domains):
			reason = fmt.Sprintf("%q points to itself", name)
		default:
			continue
		}
		found = append(found, clusterViolation("dns.records",
			"%s; remove its %s record, or choose another name", reason, dns.TypeToString[kind]))
	}
	return found
}

// namesItsOwner reports whether an address record only repeats an address of the machine that ownerOf has described.
// So does a node's name with the domain of another network, such as n1.ipmi.example for its BMC.
func namesItsOwner(s fleet.State, r hostnames.Record, name, owner string) bool {
	h, _ := r.Host(s)
	if n, err := s.Resolve(name); err == nil {
		primary, _ := s.Primary(n.Settings)
		own, _ := s.NetworkOfInterface(primary)
		if other, _ := s.NetworkOf(h.Address); other.Domain != own.Domain && h.Name == name+"."+other.Domain {
			return true
		}
	}
	if n, ok := s.NodeByIP(h.Address); ok {
		return strings.HasSuffix(owner, "node "+n.Name)
	}
	cluster, _ := s.Cluster()
	return slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool {
		return c.Address == h.Address && owner == "controller "+c.ID
	})
}

// pointsTo reports whether the value of a CNAME record is a name, which is given without its domain.
func pointsTo(r hostnames.Record, name string, domains []string) bool {
	target, _ := hostnames.Short(strings.TrimSuffix(*hostnames.Target(r.RR), "."), domains)
	return target == name
}

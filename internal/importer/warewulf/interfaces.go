package warewulf

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// What Warewulf derives from the names of network devices becomes settings: bonds, the primary device and host names.

// devicesOf returns the names that a node's network devices have in Warewulf, sorted.
func (s *Site) devicesOf(oldName string) []string {
	var names []string
	for _, layer := range s.layersOf(s.conf.Nodes[oldName]) {
		names = slices.AppendSeq(names, maps.Keys(layer.NetDevs))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// joinBonds sets the tags of what the template ww4-managed.ww implies before 4.6: a device of the type bond-slave
// belongs to the bond that its name begins with, up to the first underscore, and that bond has the mode 802.3ad.
func (e *editor) joinBonds(oldName string, n *fleet.Node) {
	if e.release >= 46 {
		return
	}
	all, newNames, line := e.interfaces(n), e.newNames["interface"], e.conf.Nodes[oldName].Line
	const tag = "interfaces.*.tags.*"
	for _, name := range e.devicesOf(oldName) {
		port := all[newNames[name]]
		if port.Type != "bond-slave" || e.has(n, fleet.FieldPath(fleet.Field{Path: tag}, port.Name, "master")) {
			continue
		}
		master, _, _ := strings.Cut(name, "_")
		for _, other := range e.devicesOf(oldName) {
			if bond := all[newNames[other]]; bond.Type == "bond" && (other == master || bond.Device == master) {
				e.setDefault(n, setting{tag, value{cmp.Or(bond.Device, bond.Name), line}}, port.Name, "master")
				e.setDefault(n, setting{tag, value{"802.3ad", line}}, bond.Name, "mode")
				e.setDefault(n, setting{tag, value{"layer2+3", line}}, bond.Name, "xmit_hash_policy")
			}
		}
	}
}

// keepPrimary keeps the address that a node's name stands for, and returns the name of that interface. Without a
// primary network, Warewulf takes the first device by name since 4.5, and Samara the one that the node boots from.
func (e *editor) keepPrimary(oldName string, n *fleet.Node) string {
	all, line := e.interfaces(n), e.conf.Nodes[oldName].Line
	settings := fleet.Settings{PrimaryNetwork: n.PrimaryNetwork}
	if p, ok := e.State.Profile(e.ProfileWith(n, "primary_network")); ok {
		settings.PrimaryNetwork = cmp.Or(n.PrimaryNetwork, p.PrimaryNetwork)
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		settings.Interfaces = append(settings.Interfaces, all[name])
	}
	ours, _ := e.State.Primary(settings)
	devices := e.devicesOf(oldName)
	if settings.PrimaryNetwork != "" || e.release < 45 || len(devices) == 0 {
		return ours.Name
	}
	theirs := all[e.newNames["interface"][devices[0]]]
	if theirs.Name == ours.Name || !e.State.AddressOf(theirs).IsValid() {
		return ours.Name
	}
	boots := e.State.BootInterfaces(settings)
	settings.PrimaryNetwork = theirs.Name
	o := fleet.Object{Node: n}
	sameName := func(a, b fleet.Interface) bool { return a.Name == b.Name }
	if !slices.EqualFunc(boots, e.State.BootInterfaces(settings), sameName) {
		e.Add(migrate.Changed, e.nodesFile, line, o.Ref(), "primary_network", fmt.Sprintf("the node's name stands "+
			"for the address of %s, from which it boots; in Warewulf it is that of %s", ours.Name, theirs.Name))
		return ours.Name
	}
	e.set(o, setting{"primary_network", value{theirs.Name, line}})
	return theirs.Name
}

// The fields that Warewulf does not have, and that the import derives from names.
const (
	aliasesField      = "interfaces.*.aliases"
	fullHostnameField = "full_hostname"
)

// keepFullName lets a node keep the domain in its host name. That comes from an alias, or else from its network.
func (e *editor) keepFullName(oldName string, n *fleet.Node, primary string) {
	full, isFull := migrate.FullName(oldName, n.Name)
	if !isFull {
		return
	}
	line := e.conf.Nodes[oldName].Line
	e.hasFullNames = true
	e.set(fleet.Object{Node: n}, setting{fullHostnameField, value{"true", line}})
	i, ref := e.interfaces(n)[primary], fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name}
	domain := strings.TrimPrefix(full, n.Name+".")
	if !i.IP.IsValid() && !i.IP6.IsValid() {
		e.Add(migrate.NotTaken, e.nodesFile, line, ref, "", fmt.Sprintf("without an address, the domain %s is lost; "+
			"give them an address in a network with that domain, or an alias with it", domain))
	} else if network, known := e.State.NetworkOfInterface(i); known && network.Domain == "" {
		e.Add(migrate.NotTaken, e.nodesFile, line, ref, "", fmt.Sprintf(
			"their network has no domain; to make theirs the search domain: samara network set %s --domain %s",
			network.Name, domain))
	}
}

// addAliases gives a node the names of Warewulf's hosts file that it does not have anyway. These are NODE-NAME and
// NODE-DEVICE for each address, and NODE for that of the primary interface.
func (e *editor) addAliases(oldName string, n *fleet.Node, primary string) {
	all := e.interfaces(n)
	given := map[string]bool{}
	for _, i := range all {
		name := n.Name + "-" + i.Name
		if i.Name == primary {
			name = n.Name
		}
		network, _ := e.State.NetworkOfInterface(i)
		given[name], given[name+"."+network.Domain] = true, true
	}
	for _, device := range e.devicesOf(oldName) {
		i := all[e.newNames["interface"][device]]
		if !i.IP.IsValid() && !i.IP6.IsValid() {
			continue
		}
		names := []string{oldName + "-" + device}
		if i.Name == primary {
			names = append([]string{oldName}, names...)
		}
		if i.Device != "" {
			names = append(names, oldName+"-"+i.Device)
		}
		var aliases []string
		for _, name := range names {
			if name = strings.ToLower(name); !given[name] && !strings.ContainsAny(name, " \t,") {
				aliases, given[name] = append(aliases, name), true
			}
		}
		list := value{strings.Join(aliases, " "), e.conf.Nodes[oldName].Line}
		e.set(fleet.Object{Node: n}, setting{aliasesField, list}, i.Name)
	}
}

package difference

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
)

// RunningWarnings returns what follows for running nodes if a change of some objects renames or deletes them. runs
// reports whether a node of the state before runs.
func (c *Comparer) RunningWarnings(refs []fleet.Ref, runs func(node string) bool) []string {
	record := c.recordOf(refs)
	var from, to, deleted, warnings []string
	renamed := map[string]bool{}
	for _, r := range renamesIn(record) {
		if renamed[r.From.Name] = true; runs(r.From.Name) {
			from, to = append(from, r.From.Name), append(to, r.To.Name)
		}
	}
	for _, n := range record.Changed {
		if n.Before.Node != nil && n.After.Node == nil && !renamed[n.Name] && runs(n.Name) {
			deleted = append(deleted, n.Name)
		}
	}
	if len(from) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s: running, and renamed; the host name and the SSH host keys change "+
			"at the next boot; reboot required: samara reboot %s --drain", fleet.FoldNames(from), selection(to)))
	}
	if len(deleted) > 0 {
		warnings = append(warnings, fleet.FoldNames(deleted)+": running; a deleted node keeps running with its jobs, "+
			"but gets no more files, cannot be rebooted or switched off from here, and does not boot again")
	}
	return append(warnings, c.operationWarnings(record)...)
}

// operationWarnings names the nodes that a change renames or deletes before their operation is done with them.
func (c *Comparer) operationWarnings(record fleet.Record) (warnings []string) {
	isGone := map[string]bool{}
	for _, n := range record.Changed {
		isGone[n.Name] = n.After.Node == nil
	}
	for _, one := range outage.WithOperations(c.Before) {
		plansAgain := one.Purpose == fleet.PurposeClusterStop && !outage.PlannedFor(one).IsZero()
		if one.State.Ended() || plansAgain {
			continue
		}
		lost := slices.DeleteFunc(slices.Concat(one.Waves...), func(node string) bool {
			return !isGone[node] || !one.Concerns(node)
		})
		if len(lost) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: in %s %s, which skips a node that is renamed or deleted; "+
				"after a rename, repeat its command with the new name", fleet.FoldNames(lost), one.Noun(), one.Name))
		}
	}
	return warnings
}

// Renamed returns the nodes that a change of some objects renames, by their names before it.
func (c *Comparer) Renamed(refs []fleet.Ref) map[string]bool {
	names := map[string]bool{}
	for _, r := range renamesIn(c.recordOf(refs)) {
		names[r.From.Name] = true
	}
	return names
}

// recordOf returns the changes of the nodes among some objects.
func (c *Comparer) recordOf(refs []fleet.Ref) (record fleet.Record) {
	for _, r := range refs {
		if r.Kind != fleet.ObjectNode {
			continue
		}
		before, _ := c.Before.Object(r)
		after, _ := c.After.Object(r)
		record.Changed = append(record.Changed, fleet.Change{Kind: r.Kind, Name: r.Name, Before: before, After: after})
	}
	return record
}

// selection returns the names of nodes as one word for a shell.
func selection(nodes []string) string {
	slices.SortFunc(nodes, hostlist.Compare)
	return phrase.ShellWord(hostlist.Fold(nodes))
}

// BootWarnings names the nodes that controllers could boot before a change, and cannot afterwards.
func (c *Comparer) BootWarnings(changed []Difference, effects []Effect) (warnings []string) {
	lost := map[string][]string{} // nodes by their obstacle
	before, after := c.Before.Resolver(), c.After.Resolver()
	for _, name := range c.mayLoseBoot(changed, effects) {
		was, _ := before(name)
		is, _ := after(name)
		had := bootObstacles(c.Before, was)
		for _, obstacle := range bootObstacles(c.After, is) {
			if canBoot(c.Before, was) && !slices.Contains(had, obstacle) {
				lost[obstacle] = append(lost[obstacle], name)
				break
			}
		}
	}
	for _, obstacle := range slices.Sorted(maps.Keys(lost)) {
		names := lost[obstacle]
		warnings = append(warnings, fmt.Sprintf("%s %s; samara explain %s", fleet.FoldNames(names), obstacle, names[0]))
	}
	return warnings
}

// mayLoseBoot returns the nodes whose bootObstacles may differ by a change, sorted.
func (c *Comparer) mayLoseBoot(changed []Difference, effects []Effect) (names []string) {
	decides := func(f Field) bool {
		return f.Name == "image" && f.Is == "" || f.Name == "netboot" || f.Name == "dhcp" ||
			strings.HasSuffix(f.Name, ".mac") || strings.HasSuffix(f.Name, ".ip") || strings.HasSuffix(f.Name, ".ip6") ||
			f.Name == "subnet" // an IPv6 address may stay outside its former network
	}
	all := false
	for _, d := range changed {
		if d.Action == "set" && slices.ContainsFunc(d.Fields, decides) {
			if all = all || d.Kind == fleet.ObjectNetwork; d.Kind == fleet.ObjectNode {
				names = append(names, d.Name)
			}
		}
	}
	if all {
		names = append(names, overlay.NodeNames(c.After)...)
	}
	for _, e := range effects {
		if slices.ContainsFunc(e.Fields, decides) {
			names = append(names, e.Nodes...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// bootObstacles returns why controllers do not boot a resolved node, each as the rest of a sentence about nodes.
func bootObstacles(s fleet.State, n fleet.Node) (all []string) {
	if n.BootsLocally() {
		return nil
	}
	if !canBoot(s, n) {
		all = append(all, "can no longer boot, for lack of an image, a MAC address or an IP address")
	}
	if !s.Netboots(n) {
		return append(all, "will no longer be booted by controllers, and will need another boot server")
	}
	if !slices.ContainsFunc(s.BootInterfaces(n.Settings), func(i fleet.Interface) bool {
		network, known := s.NetworkOfInterface(i)
		return known && network.DHCP != fleet.DHCPOff
	}) {
		all = append(all, "will get no DHCP answer from controllers, and can boot only if another DHCP server or "+
			"a Redfish BMC names the loader")
	}
	return all
}

// canBoot reports whether a resolved node has an image, and an interface to boot it from.
func canBoot(s fleet.State, n fleet.Node) bool {
	return !n.Image.IsZero() && slices.ContainsFunc(s.BootInterfaces(n.Settings), func(i fleet.Interface) bool {
		return i.MAC != fleet.MAC{} && s.AddressOf(i).IsValid()
	})
}

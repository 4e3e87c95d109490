package rules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the rules for machines that boot their own disks. Only a ready port shows when such a machine is ready.

var localSchedulerRule = rule{faults: func(_ fleet.State, n fleet.Node) tagvalue.Faults {
	if !nodestate.LacksReadyPort(n) || n.Scheduler == "" || n.Scheduler == fleet.SchedulerNone {
		return nil
	}
	return tagvalue.Faults{{Field: "local_boot", Reason: "the node has a scheduler and no ready_port, so it would " +
		"never be returned after a drain; add --ready-port, such as 6818 for slurmd, or --scheduler none"}}
}}

// checkAwaitedPorts refuses a change after which a setting after names a profile with a node that lacks a ready port.
// An import only gets a warning, and operations then do not wait for that node.
func checkAwaitedPorts(c Change) (warnings []string, err error) {
	waiters := c.Edit.Refs()
	if len(lackingReadyPort(c.After, c.Nodes)) > 0 {
		waiters = nil
		for p := range c.After.Profiles() {
			waiters = append(waiters, fleet.Object{Profile: &p}.Ref())
		}
		for n := range c.After.Nodes() {
			waiters = append(waiters, fleet.Object{Node: &n}.Ref())
		}
	}
	reported, unchecked := map[string]bool{}, map[string][]string{}
	for _, ref := range waiters {
		for _, profile := range awaitedBy(c.After, ref) {
			nodes := memo.Get(unchecked, profile, func() []string { return uncheckedNodes(c.After, profile) })
			if len(nodes) == 0 || reported[profile] ||
				slices.Contains(awaitedBy(c.Before, ref), profile) && slices.Equal(nodes, uncheckedNodes(c.Before, profile)) {
				continue
			}
			v := Violation{ref, "after", fmt.Sprintf("it would wait for profile %s, but nothing shows when %s is ready, "+
				"which boots its own disk; name a TCP port that answers then: samara node set %[2]s --ready-port 22",
				profile, nodes[0])}
			if !c.Edit.Import {
				return nil, v.refusal()
			}
			warnings, reported[profile] = append(warnings, v.String()), true
		}
	}
	return warnings, nil
}

// awaitedBy returns the profiles in the setting after of a node or a profile itself.
func awaitedBy(s fleet.State, ref fleet.Ref) []string {
	var after []string
	if o, _ := s.Object(ref); o.Node != nil {
		after = s.Awaits(*o.Node)
	} else if o.Profile != nil {
		after = slices.Clone(o.Profile.After)
	}
	return slices.DeleteFunc(after, func(name string) bool { return strings.HasPrefix(name, "~") })
}

// uncheckedNodes returns the nodes of a profile that lack a ready port.
func uncheckedNodes(s fleet.State, profile string) []string {
	return lackingReadyPort(s, s.NodesUsing(profile))
}

// lackingReadyPort returns those of some nodes that lack a ready port.
func lackingReadyPort(s fleet.State, nodes []string) (names []string) {
	for n := range nodestate.Resolve(s, nodes) {
		if nodestate.LacksReadyPort(n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// LocalBootWarnings returns what a change of local_boot or ready_port means for nodes. unreachable returns the
// controllers that may not get the change.
func LocalBootWarnings(c Change, unreachable func() []string) []string {
	nodes, before := map[string][]string{}, c.Before.Resolver()
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		was, _ := before(n.Name)
		add := func(applies bool, text string) {
			if applies {
				nodes[text] = append(nodes[text], n.Name)
			}
		}
		add(n.BootsLocally() && !was.BootsLocally(), "the next boot is from the local disk, which must be in the "+
			"firmware's boot order; no image, overlay, check or disk setting applies then")
		if n.BootsLocally() && !was.BootsLocally() && was.Name != "" && len(unreachable()) > 0 {
			add(true, "a controller that is cut off would still boot the image and apply the disk settings; "+
				"do not reboot until these are back or off: "+strings.Join(unreachable(), ", "))
		}
		add(lacksMAC(n) && !lacksMAC(was), "without a MAC address, discovery may take the machine for a new node and "+
			"boot an image there; set --mac, or take the network out of its boot order")
		add(was.BootsLocally() && !n.BootsLocally(), "the next boot is from the network, and not from the local disk; "+
			"disk settings apply then; see samara node disks NODES")
		add(isIdlePort(n) && !isIdlePort(was) && !was.BootsLocally(), "ready_port has no effect without local_boot")
		add(escapesBudget(c.After, n) && !escapesBudget(c.Before, was), "without ready_port, max_down does not count "+
			"a node that boots its own disk")
	}
	return nodeWarnings(nodes)
}

func lacksMAC(n fleet.Node) bool {
	hasMAC := func(i fleet.Interface) bool { return i.MAC != fleet.MAC{} }
	return n.BootsLocally() && !slices.ContainsFunc(n.Interfaces, hasMAC)
}

func isIdlePort(n fleet.Node) bool { return n.ReadyPort != 0 && !n.BootsLocally() }

// escapesBudget reports whether a resolved node lacks a ready port, and has a profile with a budget.
func escapesBudget(s fleet.State, n fleet.Node) bool {
	return nodestate.LacksReadyPort(n) && slices.ContainsFunc(s.ProfileOrder(n.Profiles), func(name string) bool {
		p, _ := s.Profile(name)
		return p.MaxDown != ""
	})
}

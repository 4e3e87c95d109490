package precheck

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// checkRules applies the stricter rules to new values. What a rollback restores is only checked for lost TPMs.
func (c Checker) checkRules(_ context.Context, change rules.Change) ([]string, error) {
	if c.Restores {
		return lostTPMWarnings(change), nil
	}
	warnings, err := rules.Check(change)
	if c.Reverts {
		warnings = append(warnings, lostTPMWarnings(change)...)
	}
	return warnings, err
}

func (c Checker) warnOfLocalBoots(_ context.Context, change rules.Change) ([]string, error) {
	unreachable := func() []string { return nil }
	if c.Unreachable != nil {
		unreachable = sync.OnceValue(c.Unreachable)
	}
	return rules.LocalBootWarnings(change, unreachable), nil
}

func (c Checker) checkBMCs(_ context.Context, change rules.Change) ([]string, error) {
	return rules.BMCWarnings(change, c.ReadsSecrets), nil
}

func (c Checker) warnOfNetworks(_ context.Context, change rules.Change) ([]string, error) {
	return rules.NetworkWarnings(change, c.Addresses), nil
}

func checkMachines(now time.Time) check {
	return func(_ context.Context, change rules.Change) ([]string, error) {
		return rules.MachineWarnings(change, now), nil
	}
}

func warnOfConsoles(_ context.Context, change rules.Change) ([]string, error) {
	return rules.ConsoleWarnings(change), nil
}

func warnOfRollouts(_ context.Context, change rules.Change) ([]string, error) {
	return ownership.Warnings(change), nil
}

// checkRunning warns of running nodes that a change deletes, or moves to the other address family. Once a node is
// deleted, nothing is known of it.
func (c Checker) checkRunning(_ context.Context, change rules.Change) ([]string, error) {
	runs, by := c.runs(), difference.Comparer{Before: change.Before, After: change.After}
	return append(by.RunningWarnings(change.Edit.Refs(), runs), rules.FamilyWarnings(change, runs)...), nil
}

func warnOfNodeSecrets(_ context.Context, c rules.Change) ([]string, error) {
	return nodesecrets.EditWarnings(c.Before, c.Edit), nil
}

// warnOfRevoked names the nodes that get the machine of a deleted node which ran. Its certificate stays revoked.
func (c Checker) warnOfRevoked(_ context.Context, change rules.Change) (warnings []string, _ error) {
	var scheduled, others []string
	for node, former := range formerNames(change) {
		switch {
		case c.RanLast == nil || !c.RanLast(former):
		case change.After.SchedulerOfName(node) != "":
			scheduled = append(scheduled, node)
		default: // only its agent could drain it
			others = append(others, node)
		}
	}
	warn := func(nodes []string, advice string) {
		if slices.SortFunc(nodes, hostlist.Compare); len(nodes) > 0 {
			warnings = append(warnings, fleet.FoldNames(nodes)+": deleted while running; the old certificate stays "+
				"revoked, so reports are refused until a reboot; "+
				fmt.Sprintf(advice, phrase.ShellWord(hostlist.Fold(nodes))))
		}
	}
	warn(scheduled, "to reboot after the jobs have ended: samara reboot %s --drain")
	warn(others, "make sure that no job runs there, then reboot on the node itself or with: samara power cycle %s")
	return warnings, nil
}

// formerNames returns the nodes to which a change gives the MAC address of a deleted node, with the name of that one.
func formerNames(change rules.Change) map[string]string {
	gained, names := map[fleet.MAC]string{}, map[string]string{}
	for _, name := range change.Nodes {
		n, _ := change.After.Node(name)
		for _, i := range n.Interfaces {
			if _, owned := change.Before.NodeByMAC(i.MAC); !owned && i.MAC != (fleet.MAC{}) {
				gained[i.MAC] = name
			}
		}
	}
	for record := range change.Before.History() {
		if len(gained) == 0 {
			break
		}
		for _, c := range record.Changed {
			if c.Before.Node == nil {
				continue
			}
			for _, i := range c.Before.Node.Interfaces {
				if name, found := gained[i.MAC]; found && c.After.Node == nil {
					names[name] = c.Name
				}
				delete(gained, i.MAC) // only its last owner counts
			}
		}
	}
	return names
}

func (c Checker) checkMoves(_ context.Context, change rules.Change) ([]string, error) {
	runs := c.runs()
	return rules.SchedulerWarnings(change, runs), rules.CheckMoves(change, runs)
}

// runs returns a function that reports whether a node runs. Its first call finds that out for all nodes.
func (c Checker) runs() func(node string) bool {
	running := sync.OnceValue(c.Running)
	return func(node string) bool { return !running()(node).IsZero() }
}

// checkNamesInUse refuses to rename or delete a node that a wipe or an operation must find again.
func checkNamesInUse(_ context.Context, c rules.Change) ([]string, error) {
	renamed := sync.OnceValue(func() map[string]bool {
		return (&difference.Comparer{Before: c.Before, After: c.After}).Renamed(c.Edit.Refs())
	})
	if err := checkOpenWipes(c, renamed); err != nil {
		return nil, err
	}
	return nil, rollout.CheckNames(c.Before, c.After, renamed)
}

// checkOpenWipes refuses to part a machine from a wipe that is pending or has failed. A wipe stays with the name of its
// node, and only an admin may end it.
func checkOpenWipes(c rules.Change, renamed func() map[string]bool) error {
	for w := range c.Before.Wipes() {
		if !w.IsOpen() {
			continue
		}
		was, _ := c.Before.Node(w.Node)
		_, stays := c.After.Node(w.Node)
		losesMAC := func(i fleet.Interface) bool {
			owner, _ := c.After.NodeByMAC(i.MAC)
			return i.MAC != fleet.MAC{} && owner.Name != w.Node
		}
		var action string
		switch {
		case renamed()[w.Node]:
			action = "rename it"
		case !stays:
			action = "delete it"
		case slices.ContainsFunc(was.Interfaces, losesMAC):
			action = "change its MAC address"
		default:
			continue
		}
		return fmt.Errorf("node %s: %w by a wipe; %s when that is done, or after samara node wipe %[1]s --cancel",
			w.Node, fleet.ErrInUse, action)
	}
	return nil
}

// lostTPMWarnings names the nodes with attestation that a change brings back without a TPM.
func lostTPMWarnings(c rules.Change) []string {
	lost := slices.DeleteFunc(slices.Clone(c.Nodes), func(name string) bool {
		_, existed := c.Before.Node(name)
		_, enrolled := c.After.TPM(name)
		n, _ := c.After.Node(name)
		return existed || enrolled || c.After.AttestationOf(n) == fleet.AttestationOff
	})
	if len(lost) == 0 {
		return nil
	}
	return []string{"no TPM is restored for " + fleet.NodeRange(lost) + ": the next boot is a first enrollment"}
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func newNodeList(a *app) *cobra.Command {
	var o listFlags
	var long, secureBoot bool
	cmd := a.readCommand(&cobra.Command{
		Use:     "list [NODES]",
		Aliases: []string{"ls"},
		Short:   "List nodes and their state",
		Long: `List nodes with the settings that they inherit from profiles, and their state.
Nodes that show the same share a row, except with -o csv. IMAGE is the version
that a node boots next; "debian:3 -> debian:4" means that it runs another one
now. "reboot pending" names the other settings that have changed since it
booted, and that only a boot applies. STATE begins with one of these words:

  ready        the node is up and passes its health checks
  unseen       no controller has ever received anything from it
  failing      a step of its boot fails and is retried, or no controller can serve it
  quarantined  it is up and fails a health check
  stuck        its boot makes no progress
  flapping     it is up, and has rebooted three times in an hour without an order
  off          it was switched off with samara power
  rebooting    it was rebooted on purpose, and has not asked for anything yet
  panic        its logged console shows a kernel panic
  dead         it has stopped, and nobody has ordered that
  silent       nothing was received from it for more than a day
  unknown      this controller is cut off, and cannot see it
  maintenance  it is in maintenance (see samara maintenance list)
  burn-in      it runs its long checks
  updating     a rollout updates its firmware; do not reset it
  local        it boots its own disk
  unready      it boots its own disk, and its ready_port does not answer
  external     another server boots it (see samara explain)
  discovering  the node waits for an unknown machine (see samara node discover)

A node that boots shows the last phase that it has reached: power, dhcp, loader,
script, kernel, initramfs, agent, network, manifest, first-byte, image,
verified, mounted, switched or booted. These words may follow:

  waiting      it takes jobs until its maintenance drains it
  draining     it gets no new jobs, and jobs may still run there
  drained      its drain is over, and it has not been switched off
  off          in a maintenance: its power is off
  degraded     it lacks a mount or an interface, or has a failed unit
  drifted      files of its overlays were changed on the node
  held at      it gets the configuration of that revision (see samara node hold)

"refresh for new files" or "reboot for new files" names what would bring it the
files of changed overlays. The table truncates the reason or the jobs at its
end. "samara node show" and -o json have all of it.

With -o csv and -o json, the state of a node that is off or dead is "silent".
The fields down, service and reboot_pending have what the table adds; for CSV,
name them with --fields.`,
		Example: `  samara node list
  samara node list '@rack3,!n7' -l
  samara node list --fields image,kernel_args,interfaces.*.ip
  samara node list 'n[001-100]' -o json
  samara node list '&profile=gpu' -o name
  samara node list '&running=debian,&running!=debian:4'
  samara node list '&reboot_pending=true' --fields reboot_pending
  samara node list '@rack3,&state=draining'
  samara node list '&state=failing'`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: a.completeNodes,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		now := time.Now()
		def := columns{[]string{"PROFILES", "IMAGE", "RACK", "STATE"}, func(n *listItem) [][]string {
			return [][]string{{strings.Join(n.view.(*api.NodeView).Profiles, ","), n.image(), n.settings.Rack, n.state}}
		}}
		if long {
			def = longColumns(now)
		}
		if secureBoot {
			def = secureBootColumns()
		}
		shown, err := o.columns(def)
		if err != nil {
			return result{}, err
		}
		query := api.NodeQuery{Select: joinArgs(args), AllowEmpty: !a.failEmpty}
		query.Brief = a.output != "json" && a.output != "yaml" && !long && !o.choosesColumns()
		nodes, err := c.ListNodePointers(ctx, query)
		if err != nil {
			return result{}, err
		}
		items := mapSlice(nodes, func(n *api.NodeView) listItem { return nodeItem(n, now, a.output != "table") })
		if len(args) == 0 {
			slices.SortFunc(items, func(a, b listItem) int { return hostlist.Compare(a.name, b.name) })
		}
		if o.all {
			shown, err = provenanceColumns(ctx, c, items) // the controller warns if disks are off
		} else if a.output != "name" {
			err = a.warnOfDisksOff(ctx, c, fleet.ObjectNode, items)
		}
		if err != nil {
			return result{}, err
		}
		return a.listResult(fleet.ObjectNode, items, shown, o.fields), nil
	})
	o.add(cmd)
	a.failEmptyFlag(cmd)
	cmd.Flags().BoolVarP(&long, "long", "l", false, "show addresses, and when the state changed")
	cmd.Flags().BoolVar(&secureBoot, "secure-boot", false, "show which nodes run under Secure Boot, and their attestation")
	cmd.MarkFlagsMutuallyExclusive("fields", "all", "net", "bmc", "long", "secure-boot")
	return cmd
}

// nodeItem returns a node in a list, which is for scripts or else a table.
func nodeItem(n *api.NodeView, now time.Time, forScripts bool) listItem {
	values := func(yield func(string, string) bool) { n.Values()(yield) } // which copies the node, and few lists need
	return listItem{
		name:     n.Name,
		settings: &n.Settings,
		values:   values,
		state:    nodeStateAndReason(*n, now, forScripts),
		running:  n.Running.String(),
		next:     n.Next.String(),
		down:     n.Down,
		service:  n.Service,
		pending:  strings.Join(n.RebootPending, " "),
		view:     n,
	}
}

// image returns the version that a node boots next, after the one that it runs if that is another: "debian:3 -> debian:4".
func (n *listItem) image() string {
	if v, ok := n.view.(*api.NodeView); ok && v.LocalSystem != "" {
		return ""
	}
	next := cmp.Or(n.next, n.settings.Image.String()) // it may not exist
	if n.running == "" || n.running == next {
		return next
	}
	return n.running + " -> " + orDash(next)
}

// longColumns has a row for each network interface.
func longColumns(now time.Time) columns {
	return columns{[]string{"MAC", "IP", "IMAGE", "SINCE", "STATE"}, func(n *listItem) [][]string {
		interfaces := n.settings.Interfaces
		if len(interfaces) == 0 {
			interfaces = []fleet.Interface{{}}
		}
		rows := mapSlice(interfaces, func(i fleet.Interface) []string {
			return []string{i.MAC.String(), addressText(cmp.Or(i.IP, i.IP6))}
		})
		rows[0] = append(rows[0], n.image(), ago(n.view.(*api.NodeView).Since, now), n.state)
		return rows
	}}
}

// secureBootColumns shows what machines run with, whatever their settings are.
func secureBootColumns() columns {
	return columns{[]string{"SECURE BOOT", "ATTESTATION", "STATE"}, func(n *listItem) [][]string {
		v := n.view.(*api.NodeView)
		return [][]string{{string(v.RunningSecureBoot), cmp.Or(v.Attested, string(fleet.AttestationOff)), n.state}}
	}}
}

func nodeState(n api.NodeView, now time.Time) string {
	if now.Before(n.Discover) {
		return "discovering until " + clock(n.Discover)
	}
	return n.Label()
}

// maxReason is the length of a reason in a list.
const maxReason = 40

// nodeStateAndReason returns a node's state, with the start of what is wrong. The node's name is left out, so that
// nodes with the same problem share a row. Scripts get the whole reason, and only the words that they have always got.
func nodeStateAndReason(n api.NodeView, now time.Time, forScripts bool) string {
	if forScripts {
		n.Liveness, n.RebootPending, n.JobList = nodestate.Liveness{}, nil, scheduler.JobList{}
	}
	state, reason := nodeState(n, now), n.Failure
	if reason == "" && len(n.Warnings) > 0 {
		reason = n.Warnings[0]
	}
	reason = cmp.Or(reason, n.DescribeJobs())
	state = strings.Join(append([]string{state}, n.ServiceWords()...), ", ")
	if now.Before(n.Discover) {
		return state
	}
	if n.Flapping && n.Label() != nodestate.LabelFlapping {
		state += ", flapping"
	}
	if len(n.Degraded) > 0 {
		state += ", degraded"
		faults := n.Degraded
		if !forScripts {
			faults = faults[:1]
		}
		reason = cmp.Or(n.Failure, strings.Join(mapSlice(faults, fleet.Fault.String), "; "))
	}
	if n.Files.Drift != "" {
		state += ", drifted"
	}
	if settings := pendingSettings(n); settings != "" {
		state += ", reboot pending (" + truncate(settings, maxReason) + ")"
	}
	if reason == "" {
		if n.Files.Needs == fleet.NeedsRefresh || n.Files.Needs == fleet.NeedsReboot && n.RebootPending == nil {
			state += ", " + n.Files.Needs.String() + " for new files"
		}
		if n.HeldAt != 0 {
			state += fmt.Sprintf(", held at %d", n.HeldAt)
		}
		return state
	}
	if rest, ok := strings.CutPrefix(reason, "node "+n.Name); ok {
		reason = strings.TrimLeft(rest, ": ")
	}
	if !forScripts {
		reason = truncate(reason, maxReason)
	}
	return state + ": " + reason
}

// pendingSettings returns the reasons for a node's reboot except its image, which has a column of its own.
func pendingSettings(n api.NodeView) string {
	isImage := func(reason string) bool { return reason == pending.Image }
	return strings.Join(slices.DeleteFunc(slices.Clone(n.RebootPending), isImage), ", ")
}

// clock formats a time of today.
func clock(t time.Time) string { return t.Local().Format("15:04") }

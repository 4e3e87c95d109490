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
	"github.com/samara-hpc/samara/internal/api"
)

func newNodeUnknown(a *app) *cobra.Command {
	return a.showCommand(&cobra.Command{
		Use:   "unknown",
		Short: "List unknown machines that tried to boot, and unknown BMCs",
		Long: `List machines that asked by DHCP and whose MAC address no node has. They get
nothing to boot. To boot such a machine, set its MAC address on a node. For many
machines, add the nodes and assign the machines in the order in which they boot
with "samara node discover".

If a switch or a relay agent names a machine's port (DHCP option 82, DHCPv6
option 18), the list has it as --switch-port takes it. If a node has that port,
or the machine's UUID, a line below the list has the command that makes the
machine that node.

A BMC on a network with --bmc-pool is listed with its address, until a node has
that address as --bmc-address.`,
		Example: `  samara node unknown
  samara node add n1 --mac 52:54:00:12:34:56 --ip 10.1.0.11`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		machines, err := api.ListUnknown.Get(ctx, c)
		t := unknownTable(machines, time.Now())
		names := mapSlice(machines, func(m fleet.UnknownMachine) string { return m.MAC.String() })
		return result{data: machines, table: t, text: t.String() + unknownNotes(machines), names: names}, err
	})
}

// unknownTable has the columns for ports and BMCs only if a machine has a value there.
func unknownTable(machines []fleet.UnknownMachine, now time.Time) table {
	t := table{head: []string{"MAC", "LAST SEEN", "REQUESTS", "FROM", "FIRMWARE", "VENDOR CLASS"}, fit: true}
	for _, m := range machines {
		from := m.From
		if m.Relay.IsValid() && !strings.HasSuffix(from, " "+m.Relay.String()) {
			from += " via " + m.Relay.String()
		}
		port := cmp.Or(m.InfiniBand, m.MAC.String())
		if m.MACUnknown {
			port = ""
		}
		t.add(orDashes(port, ago(m.Last, now), fmt.Sprint(m.Requests), from, m.Firmware, m.VendorClass)...)
	}
	column := func(head string, value func(fleet.UnknownMachine) string) {
		cells := mapSlice(machines, value)
		if !slices.ContainsFunc(cells, func(cell string) bool { return cell != "" }) {
			return
		}
		t.head, t.fit = append(t.head, head), false // people copy these values
		for i, cell := range cells {
			t.rows[i] = append(t.rows[i], orDash(cell))
		}
	}
	column("HOST NAME", func(m fleet.UnknownMachine) string { return m.HostName })
	column("ADDRESS", func(m fleet.UnknownMachine) string { return addressText(m.Address) })
	column("SWITCH PORT", func(m fleet.UnknownMachine) string { return m.SwitchPort })
	return t
}

// unknownNotes returns the lines below the table, each once.
func unknownNotes(machines []fleet.UnknownMachine) string {
	var notes []string
	for _, m := range machines {
		note := m.Note
		if note == "" && m.Address.IsValid() {
			note = "to make a BMC that of a node: samara node set NODE --bmc-address ADDRESS"
		}
		if note != "" && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	return paragraph(notes)
}

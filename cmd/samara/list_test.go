package main

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

func TestNodesThatShowTheSameShareARow(t *testing.T) {
	var items []listItem
	for i := range 1000 {
		items = append(items, listItem{name: fmt.Sprintf("n%04d", i), state: []string{"ready", "failing"}[min(1, i/999)]})
	}
	state := columns{[]string{"STATE"}, func(n *listItem) [][]string { return [][]string{{n.state}} }}
	if want, got := [][]string{{"n[0000-0998]", "ready"}, {"n0999", "failing"}}, foldedTable("node", items, state).rows; cmp.Diff(want, got) != "" {
		t.Errorf("rows: got %v, want %v", got, want)
	}
	for i := range items {
		items[i].state = []string{"ready", "failing"}[i%2]
	}
	table := foldedTable("node", items, state)
	var names []string
	for _, row := range table.rows {
		if len(row[0]) > maxNameWidth {
			t.Errorf("%q is too wide", row[0])
		}
		listed, err := hostlist.Expand(row[0])
		if err != nil {
			t.Error(err)
		}
		names = append(names, listed...)
	}
	if len(names) != len(items) || len(table.rows) > 200 || table.rows[0][0] != "n[0000,0002,0004,0006,0008,0010]" || table.rows[1][0] != "n[0012,0014,0016,0018,0020,0022]" {
		t.Errorf("%d names in %d rows, from %q on", len(names), len(table.rows), table.rows[:2])
	}
	a := app{output: "csv"}
	if got := len(a.listResult("node", items, state, nil).table.rows); got != len(items) {
		t.Errorf("csv has %d rows, want one for each of %d nodes", got, len(items))
	}
}

func TestWildcards(t *testing.T) {
	for pattern, c := range map[string][2]string{
		"tags.*":                        {"tags.role", "role"},
		"interfaces.*.mac":              {"interfaces.ib0.mac", "ib0"},
		"disks.*.partitions.*.size_mib": {"disks./dev/sda.partitions.root.size_mib", "/dev/sda.root"},
		"interfaces.*.tags.*":           {"interfaces.default.tags.DNS1", "default.DNS1"},
	} {
		if got := wildcards(pattern, c[0]); got != c[1] {
			t.Errorf("%s in %s: %q, want %q", pattern, c[0], got, c[1])
		}
	}
}

func TestLongListHasARowForEachInterface(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	n := api.NodeView{
		Node: fleet.Node{Name: "n1", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian", Version: 3}, Interfaces: []fleet.Interface{
			{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, IP: netip.MustParseAddr("10.1.0.11")}, {Name: "ib0", IP: netip.MustParseAddr("10.2.0.11")}}}},
		State: "ready", Since: now.Add(-90 * time.Second),
	}
	want := "NAME  MAC                IP         IMAGE     SINCE      STATE\n" +
		"n1    02:00:00:00:00:01  10.1.0.11  debian:3  1m30s ago  ready\n" +
		"      -                  10.2.0.11\n"
	got := foldedTable("node", []listItem{nodeItem(&n, now, false)}, longColumns(now)).String()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestTablesShowAPendingRebootAndFieldsKeepTheirValues(t *testing.T) {
	now, newFiles := time.Now(), fleet.OverlayStatus{Needs: fleet.NeedsReboot}
	for _, c := range []struct {
		node         api.NodeView
		table, field string
	}{
		{api.NodeView{RebootPending: []string{"image"}}, "ready", "ready"},
		{api.NodeView{RebootPending: []string{"image", "init", "kernel_args"}, HeldAt: 7},
			"ready, reboot pending (init, kernel_args), held at 7", "ready, held at 7"},
		{api.NodeView{RebootPending: []string{"system_overlays"}, Files: newFiles},
			"ready, reboot pending (system_overlays)", "ready, reboot for new files"},
		{api.NodeView{Files: newFiles}, "ready, reboot for new files", "ready, reboot for new files"},
		{api.NodeView{RebootPending: []string{"init"}, Warnings: []string{"a warning"}},
			"ready, reboot pending (init): a warning", "ready: a warning"},
	} {
		c.node.State = nodestate.StateReady
		table, field := nodeItem(&c.node, now, false).state, nodeItem(&c.node, now, true).state
		if table != c.table || field != c.field {
			t.Errorf("%v: got %q and %q, want %q and %q", c.node.RebootPending, table, field, c.table, c.field)
		}
	}
}

func TestTablesShowWhyANodeIsDownAndFieldsKeepTheirValues(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		state       string
		is          nodestate.Liveness
		table, note string
	}{
		{"silent", nodestate.Liveness{Down: "off"}, "off", "switched off on purpose"},
		{"silent", nodestate.Liveness{Down: "panic"}, "panic", "shows a kernel panic"},
		{"silent", nodestate.Liveness{Down: "dead", Flapping: true}, "dead, flapping", "nobody has ordered that"},
		{"ready", nodestate.Liveness{Down: "rebooting"}, "rebooting", "rebooted on purpose"},
		{"ready", nodestate.Liveness{Unconfirmed: true}, "unknown", "its last known state is ready"},
		{"ready", nodestate.Liveness{UnorderedReboots: 1}, "ready", "1 reboot in the last hour"},
		{"ready", nodestate.Liveness{UnorderedReboots: 5, Flapping: true}, "flapping", "5 reboots in the last hour"},
	} {
		n := api.NodeView{State: c.state, Liveness: c.is}
		table, field := nodeItem(&n, now, false), nodeItem(&n, now, true)
		if table.state != c.table || field.state != c.state || field.down != c.is.Down {
			t.Errorf("%+v: got %q in a table, and the fields %q and %q", c, table.state, field.state, field.down)
		}
		if shown := nodeTable(n, now).String(); !strings.Contains(shown, c.note) {
			t.Errorf("%+v: node show prints\n%s", c, shown)
		}
	}
}

func TestStatusAndTopCountNodesByTheWordsOfTables(t *testing.T) {
	s := api.Status{Nodes: map[string]int{"ready": 5, "silent": 3}}
	if got := statusTable(s).String(); !strings.Contains(got, "8: 5 ready, 3 silent\n") {
		t.Errorf("of a controller of an earlier release:\n%s", got)
	}
	s.Labels = map[string]int{"ready": 5, "off": 2, "dead": 1}
	if got := statusTable(s).String(); !strings.Contains(got, "8: 5 ready, 1 dead, 2 off\n") {
		t.Errorf("status:\n%s", got)
	}
	if got := stateTable(s).String(); !strings.Contains(got, "\ndead ") || strings.Contains(got, "silent") {
		t.Errorf("top:\n%s", got)
	}
}

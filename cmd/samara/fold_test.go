package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// deliveryTable writes a table of nodes that have serial numbers, and returns its path.
func deliveryTable(t *testing.T, nodes int) string {
	t.Helper()
	text := "name,bmc.address,tags.serial,Colour\n"
	for i := 1; i <= nodes; i++ {
		text += fmt.Sprintf("n%03d,10.2.%d.%d,SN%d,red\n", i, i/200, 1+i%200, i)
	}
	name := filepath.Join(t.TempDir(), "delivery.csv")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func onTerminal(e environment) environment {
	e.isTerminal = func(any) bool { return true }
	return e
}

func TestLongPlansAreFoldedOnATerminal(t *testing.T) {
	_, e := fakeCluster(t)
	table := deliveryTable(t, 600)
	check := func(line string, want ...string) {
		t.Helper()
		whole, folded := runLine(t, e, line).out, runLine(t, onTerminal(e), line).out
		hint := fmt.Sprintf("To see all %d lines, pipe the command into less.\n", strings.Count(whole, "\n"))
		if strings.Count(folded, "\n") > maxPlanLines || !strings.Contains(whole, "n300") {
			t.Errorf("samara %s: got\n%s\nwant a short plan, and all of it in a pipe", line, folded)
		}
		rest := strings.Join(strings.Fields(folded), " ")
		for _, part := range append([]string{strings.TrimSpace(hint)}, want...) {
			var found bool
			if _, rest, found = strings.Cut(rest, part); !found {
				t.Fatalf("samara %s: got\n%s\nwant %q next", line, folded, part)
			}
		}
		line += " -o json"
		if runLine(t, e, line).out != runLine(t, onTerminal(e), line).out {
			t.Errorf("samara %s differs on a terminal", line)
		}
	}
	check("import csv --dry-run "+table,
		"add node n[001-600]", "tags.serial SN1 … SN600 (600 values)", "add 600 nodes", "warning: ", "Colour")
	mustRun(t, e, "import csv --yes "+table, "node add spare")
	check("power on @all --dry-run",
		"n[001-600]", "10.2.0.2 … 10.2.3.1 (600 values)", "spare", "nothing was sent",
		"warning: spare: no BMC address")
	check("node set n[001-600] --tag serial=none --dry-run", "SN1 … SN600 (600 values) -> none", "set 600 nodes")
}

func TestShortPlansAreNotFolded(t *testing.T) {
	_, e := fakeCluster(t)
	line := "import csv --dry-run " + deliveryTable(t, 5)
	if got, want := runLine(t, onTerminal(e), line), runLine(t, e, line); got != want || got.status != exitOK {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestFoldedQuestionNamesTheDryRun(t *testing.T) {
	m, e := fakeCluster(t)
	got := runIn(t, onTerminal(e), "y\n", "import", "csv", deliveryTable(t, 600))
	if !strings.Contains(got.out, "add --dry-run and pipe the command") || m.State().CountNodes() != 600 {
		t.Errorf("got %+v and %d nodes, want a folded plan and 600 nodes", got, m.State().CountNodes())
	}
}

func TestFileGetsTheWholePlan(t *testing.T) {
	_, e := fakeCluster(t)
	out, err := os.Create(filepath.Join(t.TempDir(), "plan"))
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"import", "csv", "--dry-run", deliveryTable(t, 200)}
	status := run(t.Context(), e, args, strings.NewReader(""), out, io.Discard)
	text, err := os.ReadFile(out.Name())
	if err != nil || out.Close() != nil || status != exitOK || !strings.Contains(string(text), "add node n100") {
		t.Errorf("got status %d, %v and\n%.300s\nwant a plan with each node", status, err, text)
	}
}

func TestFoldedPlanEndsWithWipesDeletionsRebootsAndWarnings(t *testing.T) {
	ch := api.Change{DryRun: true, Revision: 7, Warnings: []string{"n1 erases its disk"}, Changed: []api.Difference{
		{Kind: fleet.ObjectNode, Name: "old", Action: "delete"},
	}}
	for i := range 100 {
		ch.Changed = append(ch.Changed, api.Difference{
			Kind: fleet.ObjectNode, Name: fmt.Sprint("n", i), Action: "set",
			Fields: []api.Field{{Name: fmt.Sprint("tags.t", i), Is: "x", Needs: "reboot"}},
		})
	}
	ch.Changed[91].Fields = append(ch.Changed[91].Fields, api.Field{Name: "scratch_wipe", Is: "true"})
	ch.Changed[92].Fields = append(ch.Changed[92].Fields, api.Field{Name: "encrypt_disks", Was: "true", Is: "false"})
	ch.Effects = []api.Effect{{
		Nodes: []string{"n73"}, Fields: []api.Field{{Name: "rack", Is: "r1"}, {Name: "cache_wipe", Is: "true"}},
	}}
	const want = `… and 77 more lines
set node n90: scratch_wipe true
set node n91: encrypt_disks true -> false
via profiles, node n73: cache_wipe true
delete node old

plan at revision 7: delete 1 node, set 100 nodes
reboot required: n[0-99]
warning: n1 erases its disk
`
	if got := foldChange(ch); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", got, want)
	}
}

func TestFoldedPlanNamesTheNodesWithARareValue(t *testing.T) {
	var ch api.Change
	for i := range 100 {
		ch.Changed = append(ch.Changed, api.Difference{
			Kind: fleet.ObjectNode, Name: fmt.Sprint("n", i), Action: "set",
			Fields: []api.Field{{Name: "rack", Is: fmt.Sprint("r", i)}, {Name: "scratch_wipe", Is: fmt.Sprint(i == 0)}},
		})
	}
	if got, want := foldDifferences(ch), "false; true on n0\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with %q", got, want)
	}
}

func TestFoldedTableKeepsRowsThatDiffer(t *testing.T) {
	disks := table{rows: [][]string{
		{"n1", "sda", "A", "erase"}, {"n1", "sdb", "B", "leave out"},
		{"n2", "sda", "C", "erase"}, {"n2", "sdb", "D", "erase"}, {"n3", "sda", "-", "erase"},
	}}
	const want = "[[n[1-2] sda A; C on n2 erase] [n1 sdb B leave out] [n2 sdb D erase] [n3 sda - erase]]"
	if got := fmt.Sprint(disks.foldNodes(2).rows); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

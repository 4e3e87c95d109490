package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
)

func TestThePlanOfAnImportLacksTheCopyOfWarewulfsConfiguration(t *testing.T) {
	fields := []difference.Field{{Name: "resources.warewulf", Is: `{"a":1}`}, {Name: "resources.warewulf2", Is: "kept"}}
	ch := api.Change{Changed: []api.Difference{{Kind: fleet.ObjectProfile, Name: "p", Action: "add", Fields: fields}}}
	ch.DryRun = true
	i := importer{app: &app{environment: hostEnvironment()}}
	got := i.report(&cobra.Command{}, ch).text
	if strings.Count(got, "resources.warewulf") != 1 || !strings.Contains(got, "kept") || fields[0].Is != `{"a":1}` {
		t.Errorf("got the fields %v and the plan\n%s\nwant only resources.warewulf2 in the plan", fields, got)
	}
}

func TestAnImportFindsTheLastOneBehindManyRecordsOfOperations(t *testing.T) {
	m, e := fakeCluster(t)
	conf := filepath.Join(t.TempDir(), "nodes.conf")
	importWith := func(comment string) {
		if err := os.WriteFile(conf, []byte("nodes: {n1: {comment: "+comment+"}}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		mustRun(t, e, "import warewulf -y "+filepath.Dir(conf))
	}
	importWith("first")
	for i := range fleet.MaxHistory {
		hold := fleet.HoldNodes{Names: []string{"n1"}, Hold: i%2 == 0}
		if _, err := m.Propose(t.Context(), fleet.Entry{Command: hold}); err != nil {
			t.Fatal(err)
		}
	}
	importWith("second")
	if n, _ := m.State().Node("n1"); n.Comment != "second" {
		t.Errorf("got the comment %q, want that of the second import", n.Comment)
	}
}

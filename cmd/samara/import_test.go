package main

import (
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

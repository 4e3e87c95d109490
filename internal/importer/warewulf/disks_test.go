package warewulf

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

func TestReportShowsWhetherDisksArePartitioned(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "nodes.conf"), "nodes: {n1: {disks: {/dev/sda: {wipe_table: true}}}}\n")
	site, err := Read(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	for on, want := range map[bool]migrate.Outcome{false: migrate.DisksOff, true: migrate.OnDisks} {
		_, findings := importSite(t, apply(t, newCluster(t), fleet.EnableDisks{Enabled: on}), site, nil)
		findings = slices.DeleteFunc(findings, func(f migrate.Finding) bool { return f.Field != "disks" })
		if len(findings) != 1 || findings[0].Outcome != want {
			t.Errorf("disks on %t: got %+v, want one that is %q", on, findings, want)
		}
	}
}

func TestResourcesThatSetUpDisksAreReported(t *testing.T) {
	dir := t.TempDir()
	const conf = "nodes: {n1: {resources: {ignition: {a: b}, sfdisk: {a: b}, mkfs: [a], mkswap: [a], own: [a]}}}\n"
	writeFile(t, filepath.Join(dir, "nodes.conf"), conf)
	site, err := Read(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	_, findings := importSite(t, newCluster(t), site, nil)
	for _, name := range []string{"ignition", "sfdisk", "mkfs", "mkswap", "own"} {
		want := name != "own"
		isOf := func(f migrate.Finding) bool { return f.Outcome == migrate.NotTaken && f.Field == "resources."+name }
		if slices.ContainsFunc(findings, isOf) != want {
			t.Errorf("%s: got %+v, want a finding: %t", name, findings, want)
		}
	}
}

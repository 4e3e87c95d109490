package warewulf

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestReportShowsWhetherDisksArePartitioned(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "nodes.conf"), "nodes: {n1: {disks: {/dev/sda: {wipe_table: true}}}}\n")
	site, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	for on, want := range map[bool]Outcome{false: DisksOff, true: OnDisks} {
		_, findings := importSite(t, apply(t, newCluster(t), fleet.EnableDisks{Enabled: on}), site, nil)
		findings = slices.DeleteFunc(findings, func(f Finding) bool { return f.Field != "disks" })
		if len(findings) != 1 || findings[0].Outcome != want {
			t.Errorf("disks on %t: got %+v, want one that is %q", on, findings, want)
		}
	}
}

package diskplan

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const (
	leftAlone = "disk nvme1n1 (serial S1) is left alone"
	consent   = "run samara node wipe NODE --serial S1"

	everyDisk = `"disks":[{"device":"all","wipe_table":true,"partitions":[{"label":"data"}]}]`
	byPath    = `"disks":[{"device":"/dev/disk/by-id/nvme-S1","wipe_table":true,"partitions":[{"label":"data"}]}],` +
		dataFS
)

// inBay returns a machine with the blank disk S0 and the disk S1, which earlier releases spared, after a boot with
// some settings by a release that had no such rule.
func inBay(t *testing.T, s1 fleet.FoundDisk, before string) *machine {
	t.Helper()
	m := newMachine(nvme(0), s1)
	if _, err := m.boot(layout(t, before), image); err != nil {
		t.Fatalf("%s: %v", before, err)
	}
	m.disks[1].Spared = true
	return m
}

func TestASparedDiskKeepsItsDataUntilItIsWiped(t *testing.T) {
	member := fleet.DiskContent{Type: fleet.ContentRAID, Label: "scratch", UUID: "a", Level: fleet.RAID0, Members: 1}
	named := fleet.DiskContent{Type: "xfs", Label: "scratch"}
	const array = `"raid":[{"name":"scratch","disks":"all","wipe":true}]`
	for what, c := range map[string]struct {
		disk             fleet.FoundDisk
		before, settings string
	}{
		"a filesystem":                      {holding(nvme(1), xfs), "", wiped},
		"unknown data":                      {holding(nvme(1), fleet.DiskContent{Type: fleet.ContentUnknown}), "", wiped},
		"a member of an array of that name": {holding(nvme(1), member), "", wiped},
		"partitions":                        {foreign(nvme(1), xfs, lvm), "", wiped},
		"a partition named scratch":         {foreign(nvme(1), named), "", wiped},
		"the same, for wipe of an array":    {foreign(nvme(1), named), "", array},
		"with swap and a cache":             {foreign(nvme(1), xfs), "", wiped + swap + root},
		"wipe_table":                        {foreign(nvme(1), lvm), "", everyDisk},
		"wipe_table without partitions":     {foreign(nvme(1), lvm), "", `"disks":[{"device":"all","wipe_table":true}]`},
		"no wipe setting":                   {foreign(nvme(1), lvm), "", scratch},
		"in use on the running node":        {holding(nvme(1), mounted), "", wiped},
		"set up by its path before":         {nvme(1), byPath, wiped},
		"wipe_partition_entry": {foreign(nvme(1), xfs), "",
			`"disks":[{"device":"all","partitions":[{"label":"data","size_mib":8,"wipe_partition_entry":true}]}]`},
	} {
		t.Run(what, func(t *testing.T) {
			m, l := inBay(t, c.disk, c.before), layout(t, c.settings)
			want := m.clone().disks[1]
			plan, err := m.boot(l, image)
			said := strings.Join(plan.Warnings, "\n")
			if err != nil || !strings.Contains(said, leftAlone) || !strings.Contains(said, consent) {
				t.Fatalf("got %v and the warnings %q, want %q and %q", err, said, leftAlone, consent)
			}
			if _, err := m.boot(l, image); err != nil || !reflect.DeepEqual(m.disks[1], want) {
				t.Fatalf("after two boots: got %v and the disk %+v, want %+v", err, m.disks[1], want)
			}

			m.fill("/dev/nvme1n1", fleet.DiskContent{Type: fleet.ContentGPT, UUID: m.newID()}) // as a wipe does
			ordinary := m.clone()
			ordinary.disks[1].Spared = false
			wantPlan, _ := ordinary.boot(l, image)
			if got, err := m.boot(l, image); err != nil || !slices.Equal(got.Steps, wantPlan.Steps) || got.Warnings != nil {
				t.Errorf("after the wipe: got %+v and %v, want %+v", got, err, wantPlan)
			}
		})
	}
}

func TestASparedDiskIsUsedIfThatCostsNoForeignData(t *testing.T) {
	const adopted = `"disks":[{"device":"serial=S1","wipe_table":true,"partitions":[{"label":"data"}]}],` + dataFS
	for what, c := range map[string]struct {
		disk             fleet.FoundDisk
		before, settings string
	}{
		"blank":                        {nvme(1), "", wiped},
		"an empty table":               {foreign(nvme(1)), "", wiped},
		"emptied at each boot":         {holding(nvme(1), xfs), wiped + swap, wiped + swap},
		"a member of a stripe":         {nvme(1), scratch, scratch},
		"a member of a mirror":         {nvme(1), mirror, mirror},
		"a member that now gets wiped": {nvme(1), scratch, wiped},
		"a partition that matches":     {foreign(nvme(1), xfs), adopted, adopted},
		"named by its path":            {holding(nvme(1), lvm), "", byPath},
		"chosen by no selector":        {holding(nvme(1), lvm), "", `"scratch":"serial=S0","scratch_wipe":true`},
	} {
		m, l := inBay(t, c.disk, c.before), layout(t, c.settings)
		ordinary := m.clone()
		ordinary.disks[1].Spared = false
		want, _ := ordinary.boot(l, image)
		if got, err := m.boot(l, image); err != nil || !slices.Equal(got.Steps, want.Steps) || got.Warnings != nil {
			t.Errorf("%s: got %+v and %v, want %+v", what, got, err, want)
		}
	}
}

func TestTheAdviceKeepsADiskInABayUnderALaterKernel(t *testing.T) {
	for _, serial := range []string{"S1", "S 1,a", ""} {
		m := inBay(t, holding(nvme(1), xfs), "")
		m.disks[1].InBay, m.disks[1].Serial, m.disks[1].BusPath = true, serial, "pci-0000:01:00.0-ata-2"
		plan, err := m.boot(layout(t, wiped), image)
		term := regexp.MustCompile(`add (.*) to the selector`).FindStringSubmatch(strings.Join(plan.Warnings, "\n"))
		if err != nil || term == nil {
			t.Fatalf("serial %q: got %v and the warnings %q, want a term to add", serial, err, plan.Warnings)
		}
		m.disks[1].InBay, m.disks[1].Spared = false, false
		want := m.clone().disks[1]
		_, err = m.boot(layout(t, `"scratch":"all,`+term[1]+`","scratch_wipe":true`), image)
		if err != nil || !reflect.DeepEqual(m.disks[1], want) {
			t.Errorf("with %s: got %v and the disk %+v, want %+v", term[1], err, m.disks[1], want)
		}
	}
}

func TestTheAdviceForADiskThatNoTermExcludes(t *testing.T) {
	m := inBay(t, holding(nvme(1), xfs), "")
	m.disks[1].InBay, m.disks[1].Serial, m.disks[1].BusPath = true, "", ""
	plan, err := m.boot(layout(t, wiped), image)
	const want = "to keep it, name the other disks by their paths"
	if err != nil || !strings.HasSuffix(strings.Join(plan.Warnings, "\n"), want) {
		t.Errorf("got %v and the warnings %q, want %q", err, plan.Warnings, want)
	}
}

func TestACountHoldsWithoutTheSparedDisks(t *testing.T) {
	for _, settings := range []string{
		`"scratch":"all,count=1"`,
		`"scratch":"all,count=1","scratch_wipe":true`,
		`"disks":[{"device":"all,count=1","wipe_table":true,"partitions":[{"label":"data"}]}]`,
		`"raid":[{"name":"scratch","disks":"all,count=1","wipe":true}]`,
		`"cache":"all,count=1"` + root,
		`"cache":"all,count=1"` + swap,
		`"cache":"all,count=1"` + swap + root,
	} {
		m := inBay(t, holding(nvme(1), xfs), "")
		second := foreign(nvme(2), lvm)
		second.Spared = true
		m.disks = append(m.disks, second)
		want := m.clone().disks[1:]
		plan, err := m.boot(layout(t, settings), image)
		if said := strings.Join(plan.Warnings, "\n"); err != nil || !strings.Contains(said, leftAlone) {
			t.Errorf("%s: got %v and the warnings %q, want %q", settings, err, said, leftAlone)
		}
		if !reflect.DeepEqual(m.disks[1:], want) || len(m.disks[0].Partitions) == 0 {
			t.Errorf("%s: got the disks %+v, want only the first one set up", settings, m.disks)
		}
	}
}

func TestASecondSelectorDoesNotMoveThePartitionsOfASparedDisk(t *testing.T) {
	m := inBay(t, nvme(1), byPath)
	want := m.clone().disks[1]
	_, err := m.boot(layout(t, byPath+","+wiped), image)
	if got := m.disks[1]; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v and the disk %+v, want %+v", err, got, want)
	}
}

func TestALayoutThatNeedsASparedDiskIsRefused(t *testing.T) {
	member := fleet.DiskContent{Type: fleet.ContentRAID, Label: "scratch", UUID: "a", Level: fleet.RAID0, Members: 2}
	for what, c := range map[string]struct {
		s0, s1   fleet.FoundDisk
		settings string
	}{
		"the only disk":   {nvme(0), holding(nvme(1), xfs), `"scratch":"serial=S1","scratch_wipe":true`},
		"one of a count":  {nvme(0), holding(nvme(1), xfs), `"scratch":"all,count=2","scratch_wipe":true`},
		"half a mirror":   {nvme(0), holding(nvme(1), xfs), mirror + `,"scratch_wipe":true`},
		"half of a RAID0": {foreign(nvme(0), member), foreign(nvme(1), member, lvm), wiped},
	} {
		c.s1.Spared = true
		_, err := New(layout(t, c.settings), fleet.DiskInventory{Disks: disks{c.s0, c.s1}}, image)
		if err == nil || !strings.HasPrefix(err.Error(), leftAlone) || !strings.Contains(err.Error(), consent) {
			t.Errorf("%s: got %v, want %q and %q", what, err, leftAlone, consent)
		}
	}
}

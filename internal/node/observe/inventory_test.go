package observe

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func someDisks(count int) *fleet.DiskInventory {
	var i fleet.DiskInventory
	for n := range count {
		i.Disks = append(i.Disks, fleet.FoundDisk{Name: fmt.Sprintf("nvme%dn1", n), Size: 1 << 40, SectorSize: 512})
	}
	return &i
}

func diskReport(boot, id string, i *fleet.DiskInventory) fleet.Report {
	return fleet.Report{
		BootID:    boot,
		Phases:    []fleet.PhaseReport{{Phase: fleet.PhaseAgent}},
		Disks:     fleet.DiskStatus{Inventory: id, Root: fleet.RootDisk},
		Inventory: i,
	}
}

func TestInventoryIsAskedForUntilItIsKnown(t *testing.T) {
	j, _ := newJournal()
	for _, step := range []struct {
		report fleet.Report
		lacks  bool
	}{
		{diskReport("b1", "", nil), false}, // an agent of an earlier release
		{diskReport("b1", "a", nil), true},
		{diskReport("b1", "a", someDisks(2)), false},
		{diskReport("b1", "a", nil), false},
		{diskReport("b1", "b", nil), true},
		{diskReport("b1", "b", someDisks(5000)), false},
	} {
		j.RecordReport("n1", testMAC, step.report)
		if got := j.LacksInventory("n1", step.report.Disks); got != step.lacks {
			t.Errorf("after a report of %q: got lacks %t, want %t", step.report.Disks.Inventory, got, step.lacks)
		}
	}
	if _, _, ok := j.Inventory("n1"); ok {
		t.Error("an inventory that is too large is known")
	}
}

func TestInventoryReachesOtherControllersAndTheNextProcess(t *testing.T) {
	j, now := newJournal()
	file := saved(t, j)
	j.RecordReport("n1", testMAC, diskReport("b1", "a", someDisks(2)))
	appendChanges(t, j, file)
	first := j.Since(t.Context(), 0, direct)
	for n := range 2 * maxBootsPerNode {
		*now = now.Add(time.Hour)
		j.RecordReport("n1", testMAC, diskReport(fmt.Sprint("again", n), "a", someDisks(2)))
		appendChanges(t, j, file)
	}
	later := j.Since(t.Context(), first.Next, direct)
	if len(later.Inventories) > 0 {
		t.Errorf("an inventory that has not changed is sent again: %v", later.Inventories)
	}
	peer, joined := New(j.nodeOf, j.now), New(j.nodeOf, j.now)
	peer.Merge(first)
	peer.Merge(later)
	joined.MergePage(peer.Page("", true))
	for name, other := range map[string]*Journal{"peer": peer, "joined": joined, "restarted": loaded(t, j, file)} {
		found, seen, _ := other.Inventory("n1")
		if !reflect.DeepEqual(found, *someDisks(2)) || !seen.Equal(*now) {
			t.Errorf("%s: got %v at %v, want two disks at %v", name, found, seen, *now)
		}
		if got := other.Present("n1").Disks.Root; got != fleet.RootDisk {
			t.Errorf("%s: got root mode %q, want disk", name, got)
		}
	}
}

func TestManyInventoriesAreExchangedInParts(t *testing.T) {
	const nodes = 60
	nodeOf := func(mac fleet.MAC) (string, bool) { return fmt.Sprint("n", mac[0]), true }
	j, peer, joined := New(nodeOf, time.Now), New(nodeOf, time.Now), New(nodeOf, time.Now)
	for n := range byte(nodes) {
		j.RecordReport(fmt.Sprint("n", n), fleet.MAC{n}, diskReport("b1", "a", someDisks(500)))
	}
	parts := 0
	for after := uint64(0); after != j.changes; parts++ {
		u := j.Since(t.Context(), after, direct)
		peer.Merge(u)
		after = u.Next
	}
	for p := (Page{Last: " "}); p.Last != ""; parts++ {
		p = j.Page(p.Last, true)
		joined.MergePage(p)
	}
	for _, other := range []*Journal{peer, joined} {
		if len(other.inventories) != nodes || len(other.records) != nodes || parts < 4 {
			t.Errorf("got %d inventories and %d boots in %d parts", len(other.inventories), len(other.records), parts)
		}
	}
}

func TestInventoryFollowsItsMachine(t *testing.T) {
	owner := "n1"
	j := New(func(fleet.MAC) (string, bool) { return owner, owner != "" }, time.Now)
	j.RecordReport("n1", testMAC, diskReport("b1", "a", someDisks(1)))
	file := saved(t, j)
	for _, owner = range []string{"n2", ""} {
		j.Reconcile(func(node string) bool { return node == owner })
		appendChanges(t, j, file)
		for _, node := range []string{"n1", "n2"} {
			if _, _, ok := loaded(t, j, file).Inventory(node); ok != (node == owner) {
				t.Errorf("the machine is of %q: got known %t for %s", owner, ok, node)
			}
		}
	}
}

func TestInventoryIsSafeToPrintAndPlanWith(t *testing.T) {
	j, _ := newJournal()
	i := someDisks(1)
	i.Disks[0].Model, i.Disks[0].SectorSize = "\x1b[2J\xff"+strings.Repeat("x", 1000), 0
	j.RecordReport("n1", testMAC, diskReport("b1", "a", i))
	found, _, _ := j.Inventory("n1")
	d := found.Disks[0]
	if !strings.HasPrefix(d.Model, "?[2J?x") || len(d.Model) > maxInventoryText || d.SectorSize == 0 || d.Failure == "" {
		t.Errorf("got %+v", d)
	}
}

func TestALargeReportMakesASmallBoot(t *testing.T) {
	j, _ := newJournal()
	long := strings.Repeat("x", 64<<10)
	r := diskReport("b1", "a", &fleet.DiskInventory{Disks: make([]fleet.FoundDisk, 20000)})
	r.Swarm.Paused, r.Swarm.Allowlist, r.Health.Checks, r.Image.Name = long, long, long, long
	r.Files.System.ID, r.Files.Runtime.ID = long, long
	recorded := j.RecordReport("n1", testMAC, r)
	remote := recorded
	remote.Swarm, remote.Files, remote.Health = r.Swarm, r.Files, r.Health
	remote.LastSeen = remote.LastSeen.Add(time.Second)
	j.mergeBoot(remote, "other")
	for _, b := range []fleet.Boot{recorded, j.Present("n1")} {
		if size := len(fmt.Sprint(b)); size > len(long) {
			t.Errorf("a boot has %d bytes", size)
		}
	}
	if _, seen, ok := j.Inventory("n1"); ok || seen.IsZero() {
		t.Errorf("too many disks: known %t, seen %v", ok, seen)
	}
}

func TestInventoryIsUnknownWhileTheNodeHasReportedAnother(t *testing.T) {
	j, now := newJournal()
	for i, step := range []struct {
		report fleet.Report
		disks  int
	}{
		{diskReport("b1", "a", someDisks(1)), 1},
		{diskReport("b1", "b", nil), 0},
		{diskReport("b2", "", nil), 0},
		{diskReport("b2", "c", someDisks(2)), 2},
		{diskReport("b3", "", nil), 2},
	} {
		*now = now.Add(time.Minute)
		j.RecordReport("n1", testMAC, step.report)
		found, seen, ok := j.Inventory("n1")
		if len(found.Disks) != step.disks || ok != (step.disks > 0) || seen.IsZero() == ok {
			t.Errorf("step %d: got %d disks at %v, known %t; want %d", i, len(found.Disks), seen, ok, step.disks)
		}
	}
}

func TestDiskWithAnImpossibleGeometryHasFailed(t *testing.T) {
	type partition = fleet.FoundPartition
	for name, c := range map[string]struct {
		size      int64
		sector    int
		partition partition
		valid     bool
	}{
		"the least values":     {0, 512, partition{Number: 1}, true},
		"the largest values":   {1<<60 - 1, 64 << 10, partition{Number: 1 << 16}, true},
		"a negative size":      {-1, 512, partition{Number: 1}, false},
		"a huge size":          {1 << 60, 512, partition{Number: 1}, false},
		"small sectors":        {0, 511, partition{Number: 1}, false},
		"huge sectors":         {0, 64<<10 + 1, partition{Number: 1}, false},
		"no number":            {0, 512, partition{}, false},
		"a huge number":        {0, 512, partition{Number: 1<<16 + 1}, false},
		"a negative start":     {0, 512, partition{Number: 1, Start: -1}, false},
		"a negative partition": {0, 512, partition{Number: 1, Size: -1}, false},
	} {
		j, _ := newJournal()
		d := fleet.FoundDisk{Size: c.size, SectorSize: c.sector, Partitions: []partition{c.partition}}
		j.RecordReport("n1", testMAC, diskReport("b1", "a", &fleet.DiskInventory{Disks: []fleet.FoundDisk{d}}))
		if found, _, _ := j.Inventory("n1"); (found.Disks[0].Failure == "") != c.valid ||
			(len(found.Disks[0].Partitions) == 1) != c.valid {
			t.Errorf("%s: got %+v, want it valid: %t", name, found.Disks[0], c.valid)
		}
	}
}

func TestEveryTextOfAnInventoryIsCleanedInACopy(t *testing.T) {
	with := func(text string) *fleet.DiskInventory {
		i, content := someDisks(1), fleet.DiskContent{Label: text}
		d := &i.Disks[0]
		d.Serial, d.WWID, d.IDs, d.Content = text, text, []string{text}, content
		d.Partitions = []fleet.FoundPartition{{Number: 1, Label: text, Content: content}}
		i.Arrays = []fleet.FoundArray{{Name: text, Content: content}}
		return i
	}
	j, _ := newJournal()
	reported := with("\x1b")
	j.RecordReport("n1", testMAC, diskReport("b1", "a", reported))
	if got, _, _ := j.Inventory("n1"); !reflect.DeepEqual(&got, with("?")) ||
		!reflect.DeepEqual(reported, with("\x1b")) {
		t.Errorf("got %+v of %+v", got, reported)
	}
}

func TestInventoryWithLongTextsIsTooLarge(t *testing.T) {
	for ids, want := range map[int]bool{900: true, 1000: false} {
		j, _ := newJournal()
		i := someDisks(1)
		i.Disks[0].IDs = slices.Repeat([]string{strings.Repeat("x", maxInventoryText)}, ids)
		j.RecordReport("n1", testMAC, diskReport("b1", "a", i))
		if _, _, known := j.Inventory("n1"); known != want {
			t.Errorf("%d long names: known is %t, want %t", ids, known, want)
		}
	}
}

func TestDevicesAreCountedBeforeTheyAreCopied(t *testing.T) {
	const most = maxInventory / textOverhead
	for _, more := range []int{0, 1} {
		i := someDisks(2)
		i.Arrays, i.Disks[0].Partitions = make([]fleet.FoundArray, 3), make([]fleet.FoundPartition, 5)
		i.Disks[0].IDs, i.Disks[1].IDs = make([]string, most-7*(2+3+5)), make([]string, more)
		if got := hasTooManyDevices(*i); got != (more > 0) {
			t.Errorf("with %d texts more than fit: got %t", more, got)
		}
	}
}

func TestOnlyTheInventoryThatHasChangedIsSentAndSaved(t *testing.T) {
	j, now := newJournal()
	j.RecordReport("n1", testMAC, diskReport("b1", "a", someDisks(1)))
	saved(t, j)
	before, seen := j.changes, *now
	*now = now.Add(time.Minute)
	j.RecordReport("n1", testMAC, diskReport("b1", "", someDisks(2)))
	j.Merge(Updates{Inventories: []Inventory{{Node: "n1", MAC: testMAC, ID: "a", Seen: *now}}})
	j.RecordReport("n2", testMAC, diskReport("b1", "a", someDisks(1)))
	sent, kept := j.updates(before, direct).Inventories, j.batchOf([]string{"n1", "n2"}, j.unsaved).Inventories
	if found, at, _ := j.Inventory("n1"); len(sent) != 1 || len(kept) != 1 || len(found.Disks) != 1 || !at.Equal(seen) {
		t.Errorf("sent %+v and saved %+v, want n2; n1 has %+v of %s, want its first disk", sent, kept, found, at)
	}
}

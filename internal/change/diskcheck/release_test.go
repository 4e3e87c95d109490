package diskcheck

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/node/pending"
)

// used returns a machine with scratch as release 0.4.0 makes it, and with a filesystem on the whole disk sda.
func used() Source {
	scratch := fleet.FoundDisk{Name: "nvme0n1", Serial: "S0", Kind: fleet.DiskNVMe, Size: 4e12, SectorSize: 512}
	scratch.Content = fleet.DiskContent{Type: fleet.ContentGPT, UUID: fleet.OwnGUIDPrefix + "1"}
	member := fleet.DiskContent{Type: fleet.ContentRAID, Label: "scratch", UUID: "a", Level: "raid0", Members: 1}
	member.InUse = "md127"
	scratch.Partitions = []fleet.FoundPartition{
		{Number: 1, Label: "scratch", Start: 1 << 20, Size: 3e12, GUID: fleet.OwnGUIDPrefix + "2", Content: member},
	}
	other := fleet.FoundDisk{Name: "sda", Serial: "Z", Kind: fleet.DiskHDD, Size: 4e12, SectorSize: 512}
	other.Content = fleet.DiskContent{Type: "ext4", UUID: "b"}
	found := fleet.DiskInventory{
		Disks: []fleet.FoundDisk{scratch, other},
		Arrays: []fleet.FoundArray{
			{Name: "md127", UUID: "a", Content: fleet.DiskContent{Type: "xfs", InUse: "/scratch"}},
		},
	}
	return Source{Inventory: func(string) (fleet.DiskInventory, time.Time, bool) { return found, time.Time{}, true }}
}

// waiting returns the devices of n1 that wait for a release.
func waiting(t *testing.T, s Source, state fleet.State) string {
	var devices []string
	for _, d := range s.Forecasts(t.Context(), state, []string{"n1"})[0].Unreleased {
		devices = append(devices, d.Device)
	}
	return strings.Join(devices, " ")
}

const (
	keptScratch  = "scratch=nvme "
	wipedScratch = keptScratch + "scratch_wipe=true "
	keptData     = "filesystems./dev/sda.format=ext4 filesystems./dev/sda.path=/data "
	wipedData    = keptData + "filesystems./dev/sda.wipe=true "
)

func TestLosingKeptDataIsAHarmWhoseReleaseCoversNothingElse(t *testing.T) {
	for name, c := range map[string]struct{ before, after, lost, waits string }{
		"scratch_wipe":         {keptScratch, wipedScratch, "/scratch", ""},
		"encrypt_disks":        {keptScratch, keptScratch + "encrypt_disks=true", "/scratch", ""},
		"wipe of a filesystem": {keptData, wipedData, "/data", ""},
		"another layout": {
			keptScratch, "disks.nvme.wipe_table=true disks.nvme.partitions.new.number=1", "/scratch", "",
		},
		"after a local boot": {
			wipedScratch + "local_boot=true", wipedScratch, "a member of the raid0 array scratch on /dev/nvme0n1p1", "",
		},
		"beside foreign data": {keptScratch, "scratch=all scratch_wipe=true", "/scratch", "/dev/sda"},
		"only foreign data":   {"", wipedData, "", "/dev/sda"},
		"no longer mounted":   {keptScratch, "", "", ""},
		"erased already":      {wipedScratch, wipedScratch + "swap=1G", "", "/dev/nvme0n1p1"},
	} {
		before := apply(t, newCluster(t), fleet.Put(node(t, "n1", c.before)))
		edit := fleet.Put(node(t, "n1", c.after))
		change := Change{Before: before, After: apply(t, before, edit), Nodes: []string{"n1"}}
		harms, releases := used().Erasures(change)
		edit.Releases = releases
		lost := ""
		for _, h := range harms {
			lost += strings.TrimPrefix(h.Text, "the next boot of node n1 erases data that is kept so far: ")
		}
		if got := waiting(t, used(), apply(t, before, edit)); lost != c.lost || got != c.waits {
			t.Errorf("%s: got the loss %q with %q waiting, want %q and %q", name, lost, got, c.lost, c.waits)
		}
	}
}

func TestReleaseEndsWithTheSettingWithARestoreAndWithItsNode(t *testing.T) {
	state := apply(t, newCluster(t), fleet.Put(node(t, "n1", wipedData)))
	_, release, _ := used().PlanRelease(state, []string{"n1"})
	state = apply(t, state, release)
	cluster, _ := state.Cluster()
	changeTo := func(fields string) []fleet.Command {
		edit := fleet.Put(node(t, "n1", fields))
		_, edit.Releases = used().Erasures(Change{Before: state, After: apply(t, state, edit), Nodes: []string{"n1"}})
		return []fleet.Command{edit}
	}
	for name, c := range map[string]struct {
		commands []fleet.Command
		stays    bool
	}{
		"another setting": {changeTo(wipedData + keptScratch), true},
		"no wipe setting": {changeTo(keptData), false},
		"a restore":       {[]fleet.Command{fleet.ReplaceControllers{Controllers: cluster.Controllers}}, false},
		"a namesake": {
			[]fleet.Command{fleet.Delete(fleet.ObjectNode, "n1"), fleet.Put(node(t, "n1", wipedData))}, false,
		},
	} {
		if got := used().Released(apply(t, state, c.commands...), "n1"); (len(got) == 1) != c.stays {
			t.Errorf("after %s: got the release %q, want one: %t", name, got, c.stays)
		}
	}
}

func TestHeldNodeIsReleasedForTheLayoutAfterItsHold(t *testing.T) {
	state := apply(t, newCluster(t), fleet.Put(node(t, "n1", "")), fleet.HoldNodes{Names: []string{"n1"}, Hold: true},
		fleet.Put(node(t, "n1", wipedData)))
	_, release, _ := used().PlanRelease(state, []string{"n1"})
	if got := waiting(t, used(), apply(t, state, release, fleet.HoldNodes{Names: []string{"n1"}})); got != "" {
		t.Errorf("%s waits for a release", got)
	}
}

func TestWhatTheLastBootHasFormattedCountsAsReleased(t *testing.T) {
	const scratch, data = "/dev/nvme0n1p1", "/dev/sda"
	same := func(*fleet.Boot) {}
	noSummary := func(b *fleet.Boot) { b.Phases[0].Detail = "" }
	for name, c := range map[string]struct {
		booted, now string
		change      func(*fleet.Boot)
		waits       string
	}{
		"scratch":              {wipedScratch, wipedScratch, same, ""},
		"a whole disk":         {wipedData, wipedData, same, ""},
		"after a soft reboot":  {wipedScratch, wipedScratch, noSummary, ""},
		"with a later change":  {wipedData, wipedData + "filesystems./dev/sda.mount_options=noatime", same, ""},
		"a setting alone":      {keptScratch + keptData, wipedScratch + wipedData, same, scratch + " " + data},
		"an idle setting":      {"scratch_wipe=true", wipedScratch, same, scratch},
		"a spared disk":        {"scratch=all scratch_wipe=true", "scratch=all scratch_wipe=true", same, data},
		"no report of formats": {wipedData, wipedData, noSummary, data},
		"a failure":            {wipedData, wipedData, func(b *fleet.Boot) { b.Disks.Failure = "refused" }, data},
		"an unfinished boot":   {wipedScratch, wipedScratch, func(b *fleet.Boot) { b.Phases = nil }, scratch},
		"no report of disks":   {wipedScratch, wipedScratch, func(b *fleet.Boot) { b.Disks.Inventory = "" }, scratch},
		"unknown settings":     {wipedScratch, wipedScratch, func(b *fleet.Boot) { b.Settings = "" }, scratch},
	} {
		then := apply(t, newCluster(t), fleet.Put(node(t, "n1", c.booted)))
		n, _ := then.Resolve("n1")
		b := fleet.Boot{Settings: pending.Target{State: then, Config: then}.Digest(n, nil, "")}
		b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseMounted, Detail: "9 files; disks: 2 found, format 1, mount 1"}}
		b.Disks.Inventory, b.Files.System.Revision = "1", then.Revision()
		c.change(&b)
		s := used()
		s.Boots = func(string) []fleet.Boot { return []fleet.Boot{{ID: "the boot that enrolls"}, b} }
		if got := waiting(t, s, apply(t, then, fleet.Put(node(t, "n1", c.now)))); got != c.waits {
			t.Errorf("%s: got %q waiting, want %q", name, got, c.waits)
		}
	}
}

func TestMarkOnAWholeDiskCountsOnlyUntilABootKeepsTheData(t *testing.T) {
	keeping := apply(t, newCluster(t), fleet.Put(node(t, "n1", keptData)))
	wiping := apply(t, keeping, fleet.Put(node(t, "n1", wipedData)))
	boot := func(s fleet.State, inventory, summary, failure string) fleet.Boot {
		n, _ := s.Resolve("n1")
		b := fleet.Boot{Settings: pending.Target{State: s, Config: s}.Digest(n, nil, "")}
		b.Disks.Inventory, b.Disks.Failure, b.Files.System.Revision = inventory, failure, s.Revision()
		if summary != "" {
			b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseMounted, Detail: "disks: " + summary}}
		}
		return b
	}
	const formats = "1 found, format 1, mount 1"
	emptied, kept := boot(wiping, "1", formats, ""), boot(keeping, "1", "1 found, keep 1, mount 1", "")
	unfinished, refused := boot(wiping, "1", "", ""), boot(wiping, "1", "failed", "the layout is refused")
	holding := func(uuid string) fleet.DiskInventory {
		found, _, _ := used().Inventory("n1")
		found.Disks[1].Content.UUID = uuid
		return found
	}
	n, _ := wiping.Resolve("n1")
	for name, c := range map[string]struct {
		boots  []fleet.Boot // the newest first
		erases bool
	}{
		"emptied":                   {[]fleet.Boot{emptied, kept}, true},
		"unfinished boots since":    {[]fleet.Boot{unfinished, {}, unfinished, emptied}, true},
		"a mount that failed later": {[]fleet.Boot{boot(wiping, "1", formats, "/data is read-only")}, true},
		"kept":                      {[]fleet.Boot{kept, emptied}, false},
		"kept without a report":     {[]fleet.Boot{boot(keeping, "", "", ""), emptied}, false},
		"kept, and then unfinished": {[]fleet.Boot{unfinished, kept, emptied}, false},
		"refused":                   {[]fleet.Boot{refused, emptied}, false},
		"a new node":                {nil, false},
	} {
		s := Source{
			Boots: func(string) []fleet.Boot { return c.boots },
			Inventory: func(string) (fleet.DiskInventory, time.Time, bool) {
				return holding(fleet.OwnGUIDPrefix + "reported"), time.Time{}, true
			},
		}
		o := diskplan.Options{Released: s.Released(wiping, "n1")}
		for uuid, want := range map[string]bool{
			fleet.OwnGUIDPrefix + "reported": c.erases, fleet.OwnGUIDPrefix + "newer": c.erases, "theirs": false,
		} {
			if _, err := diskplan.New(n.DiskLayout(), holding(uuid), o); (err == nil) != want {
				t.Errorf("%s, with the UUID %s: got %v, want it erased: %t", name, uuid, err, want)
			}
		}
	}
}

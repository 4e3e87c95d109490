package diskplan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/samara-hpc/samara/fleet"
)

func TestWipeSettingErasesOnlyWhatIsMarkedOrReleased(t *testing.T) {
	const onPartition = "/dev/disk/by-partlabel/data"
	wipedAt := func(device string) string { return filesystem(device, `,"format":"xfs","wipe":true`) }
	data := onS0(`{"label":"data"}`, "") + ","
	boot := func(settings string) func(*machine) {
		return func(m *machine) { _, _ = m.boot(layout(t, settings), image) }
	}
	keptAt := func(device string) string { return filesystem(device, `,"format":"xfs"`) }
	const onDisks = `"raid":[{"name":"r","devices":["/dev/nvme0n1","/dev/nvme1n1"]}],`
	inTheirTable := func(then string) given {
		return given{disks{foreign(nvme(0), xfs)}, "", func(m *machine) {
			m.release(layout(t, wipedAt("/dev/nvme0n1p1")), image)
			boot(wipedAt("/dev/nvme0n1p1"))(m)
			m.released = nil
			boot(then)(m)
		}}
	}
	reformat := func(path string) func(*machine) { return func(m *machine) { *m.content(path) = xfs } }
	for name, c := range map[string]struct {
		given    given
		settings string
		waits    string // the devices that need a release
	}{
		"scratch on a filesystem":      {with(holding(nvme(0), xfs), nvme(1)), wiped, "nvme0n1"},
		"scratch on partitions":        {with(foreign(nvme(0), xfs, lvm)), wiped, "nvme0n1p1 nvme0n1p2"},
		"a partition that looks blank": {with(foreign(nvme(0), fleet.DiskContent{})), wiped, "nvme0n1p1"},
		"wipe_table":                   {with(foreign(nvme(0), xfs)), onS0("", `,"wipe_table":true`), "nvme0n1p1"},
		"wipe_partition_entry": {with(foreign(nvme(0), xfs)),
			onS0(`{"label":"new","number":1,"wipe_partition_entry":true}`, ""), "nvme0n1p1"},
		"wipe of an array": {with(holding(nvme(0), lvm)),
			`"raid":[{"name":"r","disks":"nvme","wipe":true}]`, "nvme0n1"},
		"wipe of a filesystem":   {with(holding(nvme(0), xfs)), wipedAt("/dev/nvme0n1"), "nvme0n1"},
		"kept scratch":           {two(scratch), wiped, "nvme0n1p1 nvme1n1p1"},
		"encrypted kept scratch": {after(scratch), scratch + encrypt, "nvme0n1p1"},
		"a kept partition":       {after(data + dataFS), data + wipedAt(onPartition), "nvme0n1p1"},
		"emptied, and then kept": {two(wiped, boot(scratch)), wiped, "nvme0n1p1 nvme1n1p1"},
		"a foreign disk joins":   {two(wiped, insert(holding(nvme(2), xfs))), wiped, "nvme2n1"},
		"our partition, reused": {two(data+wipedAt(onPartition), reformat("/dev/nvme0n1p1")),
			data + wipedAt(onPartition), "nvme0n1p1"},
		"a cache": {with(foreign(nvme(0), xfs)), onS0(
			`{"label":"samara-cache","size_mib":30720},{"label":"samara-rw"}`, `,"wipe_table":true`) + root,
			"nvme0n1p1"},
		"a disk, emptied and then kept": {two(wipedAt("/dev/nvme0n1"), boot(keptAt("/dev/nvme0n1"))),
			wipedAt("/dev/nvme0n1"), "nvme0n1"},
		"their partition, likewise": {inTheirTable(keptAt("/dev/nvme0n1p1")), wipedAt("/dev/nvme0n1p1"), "nvme0n1p1"},
		"an array of disks, likewise": {two(onDisks+wipedAt("/dev/md/r"), boot(onDisks+keptAt("/dev/md/r"))),
			onDisks + wipedAt("/dev/md/r"), "nvme0n1 nvme1n1"},

		"their emptied partition":   {inTheirTable(wipedAt("/dev/nvme0n1p1")), wipedAt("/dev/nvme0n1p1"), ""},
		"an emptied array of disks": {two(onDisks + wipedAt("/dev/md/r")), onDisks + wipedAt("/dev/md/r"), ""},

		"blank disks":              {two(""), wiped, ""},
		"emptied scratch":          {two(wiped), wiped, ""},
		"swap beside it":           {two(wiped), wiped + swap + root, ""},
		"encrypted scratch":        {two(scratch + encrypt), scratch + encrypt, ""},
		"an emptied partition":     {after(data + wipedAt(onPartition)), data + wipedAt(onPartition), ""},
		"an emptied disk":          {after(wipedAt("/dev/nvme0n1")), wiped, ""},
		"a cache that is not used": {after(`"cache":"nvme"` + root + swap), wiped, ""},
		"a mirror's new member": {two(mirror+`,"scratch_wipe":true`, lose(0), insert(nvme(2)),
			boot(mirror+`,"scratch_wipe":true`)), mirror + `,"scratch_wipe":true`, ""},
	} {
		m, l := c.given.machine(t), layout(t, c.settings)
		before := m.String()
		plan, err := m.boot(l, image)
		var waits []string
		for _, d := range plan.Unreleased() {
			waits = append(waits, strings.TrimPrefix(d.Device, "/dev/"))
		}
		says := strings.HasSuffix(NameNode(fmt.Sprint(err), "n1"), "run samara disks release n1") ||
			strings.HasSuffix(plan.NoCache, "run samara disks release NODE")
		if got := strings.Join(waits, " "); got != c.waits || says != (got != "") || says && m.String() != before {
			t.Errorf("%s: got %s with %q waiting, %v; want %q", name, m, got, err, c.waits)
		}
		m.release(l, image)
		for range 2 {
			if plan, err := renamed(m).boot(l, image); strings.Contains(fmt.Sprint(err, plan.NoCache), "released") {
				t.Errorf("%s, after the release: %v %s", name, err, plan.NoCache)
			}
			_, _ = m.boot(l, image)
			m.released = nil
		}
	}
}

func TestReleaseCoversOneDiskWithWhatItHolds(t *testing.T) {
	raw := holding(nvme(0), fleet.DiskContent{Type: fleet.ContentUnknown})
	nameless := holding(nvme(0), xfs)
	nameless.Serial = ""
	for name, c := range map[string]struct {
		disk   fleet.FoundDisk
		change func(*fleet.FoundDisk)
		covers bool
	}{
		"another name and port": {
			holding(nvme(0), xfs), func(d *fleet.FoundDisk) { d.Name, d.BusPath = "sdb", "" }, true,
		},
		"a mount since":          {holding(nvme(0), xfs), func(d *fleet.FoundDisk) { d.Fingerprint = "2" }, true},
		"a copy on another disk": {holding(nvme(0), xfs), func(d *fleet.FoundDisk) { d.Serial = "S9" }, false},
		"a new filesystem":       {holding(nvme(0), xfs), func(d *fleet.FoundDisk) { d.Content.UUID = "u2" }, false},
		"one in its partition": {
			foreign(nvme(0), xfs), func(d *fleet.FoundDisk) { d.Partitions[0].Content.UUID = "u2" }, false,
		},
		"other raw data":             {raw, func(d *fleet.FoundDisk) { d.Fingerprint = "2" }, false},
		"no serial, at another port": {nameless, func(d *fleet.FoundDisk) { d.BusPath = "pci-9" }, false},
	} {
		m := newMachine(c.disk)
		m.release(layout(t, wiped), image)
		c.change(&m.disks[0])
		if _, err := m.boot(layout(t, wiped), image); (err == nil) != c.covers {
			t.Errorf("%s: got %v, want that the release covers it: %t", name, err, c.covers)
		}
	}
}

func TestOwnReleasedCoversNoDataOfOthers(t *testing.T) {
	plan, _ := New(layout(t, wiped), two(scratch, insert(foreign(nvme(2), xfs))).machine(t).inventory(),
		Options{OwnReleased: true})
	if got := plan.Unreleased(); len(got) != 1 || got[0].Device != "/dev/nvme2n1p1" {
		t.Errorf("got %+v, want only the foreign partition", got)
	}
}

func one[T any](t *rapid.T, label string, of ...T) T { return rapid.SampledFrom(of).Draw(t, label) }

// drawLayout returns settings in which wipe settings are frequent.
func drawLayout(t *rapid.T) fleet.DiskLayout {
	wipe := func() *bool { return one(t, "wipe", new(true), new(true), nil) }
	selector := func() string { return one(t, "selector", "nvme", "serial=S0", "serial=S1", "serial!=S0") }
	var s fleet.Settings
	if one(t, "scratch", true, false) {
		s.Scratch, s.ScratchWipe, s.EncryptDisks = selector(), wipe(), one(t, "encrypt", nil, nil, new(true))
	}
	if one(t, "shares", false, false, true) {
		s.Cache, s.Swap, s.Root = selector(), one(t, "swap", "", "16GiB"), one(t, "root", "", fleet.RootDisk)
	}
	if one(t, "disks", false, true) {
		d := fleet.Disk{Device: selector(), WipeTable: wipe()}
		for _, label := range []string{"data", "more"}[:one(t, "partitions", 0, 1, 2)] {
			d.Partitions = append(d.Partitions, fleet.Partition{
				Label:              label,
				Number:             one(t, "number", 0, 0, 1, 2),
				SizeMiB:            one[int64](t, "size", 0, 1024, 102400, 204800),
				Resize:             one(t, "resize", nil, new(true)),
				ShouldExist:        one(t, "exists", nil, nil, nil, new(false)),
				WipePartitionEntry: wipe(),
			})
		}
		s.Disks = []fleet.Disk{d}
	}
	device := func() string {
		return one(t, "device", "/dev/nvme0n1", "/dev/nvme1n1", "/dev/nvme0n1p1", "/dev/nvme1n1p2",
			fleet.ByPartLabel+"data", byLabel+"data")
	}
	if one(t, "array", false, false, true) {
		r := fleet.RAID{Name: "r", Level: one(t, "level", fleet.RAID0, fleet.RAID1), Disks: selector(), Wipe: wipe()}
		if one(t, "listed", false, true) {
			r.Disks, r.Devices = "", []string{device(), device()}
		}
		s.RAID = []fleet.RAID{r}
		s.Filesystems = []fleet.Filesystem{{Device: r.Device(), Format: "xfs", Path: "/r", Wipe: wipe()}}
	}
	if one(t, "filesystem", false, true) {
		format := one(t, "format", "xfs", "ext4", formatSwap, formatNone)
		s.Filesystems = append(s.Filesystems, fleet.Filesystem{Device: device(), Format: format, Wipe: wipe()})
	}
	return s.DiskLayout()
}

// plant lets another owner write to a disk, or to one of its partitions.
func plant(t *rapid.T, m *machine) {
	content := func() fleet.DiskContent {
		c := one(t, "content", xfs, lvm, fleet.DiskContent{Type: "ext4", Label: "more"},
			fleet.DiskContent{Type: fleet.ContentRAID, Label: "theirs", Level: fleet.RAID0, Members: 1})
		c.UUID = "foreign-" + m.newID()
		return c
	}
	at := rapid.IntRange(0, len(m.disks)-1).Draw(t, "disk")
	switch d, how := &m.disks[at], one(t, "how", "disk", "table", "partition"); {
	case how == "partition" && len(d.Partitions) > 0:
		if p := &d.Partitions[0]; !holdsNoData(p.Label) {
			p.Content = content()
		}
	case how == "table":
		*d = foreign(nvme(at), []fleet.DiskContent{content(), content()}[:one(t, "count", 1, 2)]...)
	default:
		*d = holding(nvme(at), content())
	}
}

// precious returns the places of all that was not made to be emptied or was kept since, with the bytes that each takes.
func (m *machine) precious() map[string]int64 {
	all := map[string]int64{}
	add := func(serial string, start, size int64, c fleet.DiskContent) {
		inside := m.arrays[c.UUID]
		isKept := func(c fleet.DiskContent) bool { return strings.HasPrefix(c.UUID, "kept-") && c.Type != formatSwap }
		if strings.HasPrefix(c.UUID, "foreign-") || isKept(c) || m.kept[c.UUID] {
			all[fmt.Sprint(serial, " at ", start, ": ", c.UUID)] = size
		}
		if strings.HasPrefix(c.UUID, "kept-") && isKept(inside) {
			all[inside.UUID] = 0
		}
	}
	for _, d := range m.disks {
		add(d.Serial, 0, d.Size, d.Content)
		for _, p := range d.Partitions {
			add(d.Serial, p.Start, p.Size, p.Content)
		}
	}
	return all
}

func TestNoSequenceOfLayoutsErasesForeignOrKeptDataWithoutARelease(t *testing.T) {
	var planned, waited int
	rapid.Check(t, func(t *rapid.T) {
		m := newMachine(nvme(0), nvme(1), nvme(2))
		var l fleet.DiskLayout
		for range 40 {
			switch one(t, "event", "none", "none", "plant", "replace") {
			case "plant":
				plant(t, m)
			case "replace":
				at := one(t, "disk", 0, 1, 2)
				m.disks[at] = nvme(at)
			}
			if one(t, "same devices", false, true) {
				l.Filesystems = slices.Clone(l.Filesystems)
				for at := range l.Filesystems {
					l.Filesystems[at].Wipe = one(t, "wipe", new(true), nil)
				}
			} else {
				l = drawLayout(t)
			}
			before := m.precious()
			m.afterWrite = func(m *machine) {
				after := m.precious()
				for _, place := range slices.Sorted(maps.Keys(before)) {
					if size, ok := after[place]; !ok || size < before[place] {
						t.Fatalf("%s is lost; the disks are %s", place, m)
					}
				}
			}
			plan, err := m.boot(l, image)
			if err == nil && len(plan.Erased) > 0 {
				planned++
			} else if len(plan.Unreleased()) > 0 {
				waited++
			}
		}
	})
	if planned == 0 || waited == 0 {
		t.Errorf("%d boots have erased something, and %d have waited for a release; want some of each", planned, waited)
	}
}

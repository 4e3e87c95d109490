package diskplan

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/gpt"
)

// stepsOf returns the steps of a plan, with ! before those that destroy data, or else its refusal.
func stepsOf(t *testing.T, g given, settings string) string {
	t.Helper()
	plan, err := newReleased(layout(t, settings), g.machine(t).inventory(), image)
	if err != nil {
		return err.Error()
	}
	var all []string
	for _, s := range plan.Steps {
		all = append(all, map[bool]string{true: "!"}[s.Destroys]+path.Base(s.Device)+": "+s.Text)
	}
	return strings.Join(slices.Concat(all, plan.Warnings), "; ")
}

// checkSteps checks that the steps of plans have a text, in which ^ is their start and $ their end.
func checkSteps(t *testing.T, cases map[string]stepsCase) {
	t.Helper()
	for name, c := range cases {
		if got := "^" + stepsOf(t, c.given, c.settings) + "$"; !strings.Contains(got, c.want) {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, c.want)
		}
	}
}

type stepsCase struct {
	given          given
	settings, want string
}

func TestFilesystemIsFormattedOnlyIfItsDeviceIsBlankOrWiped(t *testing.T) {
	on := func(c fleet.DiskContent) given { return with(holding(nvme(0), c)) }
	whole := func(more string) string { return `"filesystems":[{"device":"/dev/nvme0n1"` + more + `}]` }
	unknown := fleet.DiskContent{Type: fleet.ContentUnknown}
	nameless := holding(nvme(0), xfs)
	nameless.Serial = ""
	checkSteps(t, map[string]stepsCase{
		"no format":             {on(xfs), whole(`,"wipe":true`), `^nvme0n1: keep xfs "data"$`},
		"no format and no path": {after(""), whole(""), "^nvme0n1: keep no signature$"},
		"a path": {
			on(xfs), whole(`,"path":"/data"`), `^nvme0n1: keep xfs "data"; nvme0n1: mount it at /data$`,
		},
		"the same UUID": {on(xfs), whole(`,"format":"xfs","label":"data","uuid":"U-1"`), "^nvme0n1: keep"},
		"another UUID":  {on(xfs), whole(`,"format":"xfs","uuid":"u2"`), "should have the UUID u2"},
		"the same driver": {
			on(fleet.DiskContent{Type: "ext3"}), whole(`,"format":"ext4"`), "^nvme0n1: keep ext3$",
		},
		"an unknown signature": {on(unknown), whole(`,"format":"f2fs"`), "^nvme0n1: keep unknown data$"},
		"no known signature":   {on(unknown), whole(`,"format":"xfs"`), "holds unknown data, and should have"},
		"a known signature":    {on(xfs), whole(`,"format":"f2fs"`), "should have the format f2fs"},
		"none on a blank disk": {after(""), whole(`,"format":"none","wipe":true`), "^nvme0n1: keep no signature$"},
		"none with wipe":       {on(xfs), whole(`,"format":"none","wipe":true`), `^!nvme0n1: erase xfs "data"$`},
		"wipe": {
			on(xfs), whole(`,"format":"xfs","wipe":true`), `^!nvme0n1: format it as xfs, which erases xfs "data"$`,
		},
		"wipe switched off": {on(xfs), whole(`,"format":"xfs","wipe":false`), "^nvme0n1: keep"},
		"a disk without a serial": {with(nameless), whole(`,"format":"ext4"`),
			`disk nvme0n1 holds xfs "data", and should have the format ext4; to erase it, overwrite the disk with`},
		"a failed disk": {two("", fail), filesystem("/dev/nvme1n1", `,"format":"xfs"`), "has failed"},
		"one of two partitions": {with(foreign(nvme(0), xfs, lvm)), filesystem("/dev/nvme0n1p1", `,"format":"ext4"`),
			"at every boot; to erase the whole disk, run"},
		"a disk with partitions": {with(foreign(nvme(0), xfs, lvm)), whole(`,"format":"ext4"`), "to erase it, run"},
		"a sole partition": {with(foreign(nvme(0), xfs)), filesystem("/dev/nvme0n1p1", `,"format":"ext4"`),
			`partition data (100 GiB) of disk nvme0n1 (serial S0) holds xfs "data", and should have the format ext4; ` +
				"to erase it, run"},
		"the swap of another system": {with(foreign(nvme(0), fleet.DiskContent{Type: "xfs", Label: fleet.SwapLabel})),
			filesystem(fleet.ByPartLabel+fleet.SwapLabel, `,"format":"swap"`), "should have the format swap"},
		"swap on our data": {after(fullS0 + dataFS), filesystem("/dev/nvme0n1p1", `,"format":"swap"`),
			"should have the format swap"},
		"a disk and its partition": {with(foreign(nvme(0), xfs)),
			`"filesystems":[{"device":"/dev/nvme0n1p1"},{"device":"/dev/nvme0n1"}]`, "both take disk"},
		"a partition and its disk": {with(foreign(nvme(0), xfs)),
			`"filesystems":[{"device":"/dev/nvme0n1"},{"device":"/dev/nvme0n1p1"}]`, "both take partition"},
		"a label that is remote too": {with(remote(holding(nvme(0), xfs)), holding(nvme(1), xfs)),
			filesystem(byLabel+"data", ""), "^nvme1n1: keep"},
		"a label on two paths to a LUN": {with(remote(holding(nvme(0), xfs)), remote(holding(nvme(1), xfs))),
			filesystem(byLabel+"data", ""), "^data: leave it to fstab, and never format it$"},
		"the label of an entry": {on(xfs),
			`"filesystems":[{"device":"` + byLabel + `data","format":"ext4","wipe":true},{"device":"/dev/nvme0n1"}]`,
			`^nvme0n1: keep xfs "data"; data: leave it to fstab`},
		"a UUID that another entry makes again": {with(foreign(nvme(0), xfs)),
			onS0(`{"label":"new"}`, `,"wipe_table":true`) +
				`,"filesystems":[{"device":"` + byUUID + `u1"},{"device":"/dev/nvme0n1p1","format":"xfs","uuid":"u1"}]`,
			"u1: leave it to fstab"},
		"a label that no entry makes": {with(foreign(nvme(0), xfs)), onS0(`{"label":"new"}`, `,"wipe_table":true`) +
			`,"filesystems":[{"device":"` + byLabel + `data"},{"device":"/dev/nvme0n1p1","label":"data"}]`,
			"would erase"},
	})
}

func TestPartitionIsKeptOnlyIfItIsAsDeclared(t *testing.T) {
	one, both := with(foreign(nvme(0), xfs)), with(foreign(nvme(0), xfs, lvm))
	data := func(more string) string { return onS0(`{"label":"data"`+more+`}`, "") }
	const kept = "^nvme0n1p1: keep partition data (100 GiB)$"
	dos := with(holding(nvme(0), fleet.DiskContent{Type: "dos"}))
	var many []string
	for n := range gpt.MaxPartitions + 1 {
		many = append(many, fmt.Sprintf(`{"label":"p%d","size_mib":1}`, n))
	}
	checkSteps(t, map[string]stepsCase{
		"all fields": {
			one, data(`,"number":1,"start_mib":1,"guid":"PART-1","type_guid":"` + typeLinux + `"`), kept,
		},
		"another start": {one, data(`,"start_mib":2`), "should start at 2 MiB"},
		"another type":  {one, data(`,"type_guid":"1"`), "should have the type 1"},
		"another GUID":  {one, data(`,"guid":"1"`), "should have the GUID 1"},
		"another label": {one, onS0(`{"label":"new","number":1}`, ""), "should have the label new"},
		"no resize":     {one, data(`,"size_mib":204800`), "should have 204800 MiB"},
		"a resize": {
			one, data(`,"size_mib":204800,"resize":true`), "^nvme0n1p1: resize partition data (200 GiB) from 100 GiB$",
		},
		"one to the end": {one, data(`,"size_mib":1048574,"resize":true`), "^nvme0n1p1: resize"},
		"one beyond it": {
			one, data(`,"size_mib":1048575,"resize":true`), "no room for the partition data of 1024 GiB; change",
		},
		"one of another type": {
			one, data(`,"size_mib":204800,"resize":true,"type_guid":"1"`), "should have 204800 MiB",
		},
		"one that is boxed in": {both, data(`,"resize":true`), kept},
		"one into a neighbour": {
			both, data(`,"size_mib":204800,"resize":true`), "beside partition pv (100 GiB); a partition with",
		},
		"wipe_table": {one, onS0(`{"label":"data","size_mib":1}`, `,"wipe_table":true`),
			`^!nvme0n1p1: remove partition data (100 GiB), which holds xfs "data"; nvme0n1p1: create partition data`},
		"our blank one": {
			after(data(`,"size_mib":1`)), data(`,"size_mib":2`), "^nvme0n1p1: remove partition data (1 MiB); ",
		},
		"our mounted one": {given{disks{nvme(0)}, fullS0 + dataFS, func(m *machine) {
			m.disks[0].Partitions[0].Content.InUse = "/other"
		}}, onS0(`{"label":"new"}`, `,"wipe_table":true`), "^!nvme0n1p1: remove"},
		"their mounted one that is declared": {with(foreign(nvme(0), mounted)),
			`"filesystems":[{"device":"/dev/nvme0n1p1","path":"/home","format":"xfs","wipe":true}]`,
			"^!nvme0n1p1: format"},
		"a disk in use without a wipe": {
			with(holding(nvme(0), mounted)), scratch, "(/home); to keep it, leave it out; ",
		},
		"an absent one": {with(holding(nvme(0), xfs)), data(`,"should_exist":false`), "^$"},
		"an absent one on a whole disk": {
			after(""), data(`,"should_exist":false`) + "," + filesystem("/dev/nvme0n1", `,"format":"xfs"`),
			"^nvme0n1: format",
		},
		"a table of DOS": {
			dos, onS0("", `,"wipe_table":true`), "^!nvme0n1: erase a partition table (dos)$",
		},
		"a table without wipe_table":  {dos, onS0("", ""), "^$"},
		"wipe_table without a table":  {with(holding(nvme(0), xfs)), onS0("", `,"wipe_table":true`), "^$"},
		"wipe_table of a disk in use": {with(foreign(nvme(0), mounted)), onS0("", `,"wipe_table":true`), "is in use"},
		"a filesystem after wipe_table": {dos, onS0("", `,"wipe_table":true`) + "," +
			filesystem("/dev/nvme0n1", `,"format":"xfs"`),
			"; nvme0n1: format it as xfs;"},
		"a filesystem after our cache": {after(`"cache":"nvme"` + root), filesystem("/dev/nvme0n1", `,"format":"xfs"`),
			"; nvme0n1: format it as xfs;"},
		"a GUID for two disks": {
			two(""), `"disks":[{"device":"nvme","partitions":[{"label":"a","guid":"1"}]}]`, "cannot share a guid",
		},
		"too many disks": {two(""), `"disks":[{"device":"nvme,count=1"}]`, "must match 1 disks"},
		"two equal entries": {after(""), `"disks":[{"device":"nvme","wipe_table":true,"partitions":[{"label":"a"}]},` +
			`{"device":"all","wipe_table":true,"partitions":[{"label":"a"}]}]`,
			"^nvme0n1p1: create partition a (1024 GiB)$"},
		"two entries that differ": {after(""), `"disks":[{"device":"nvme","partitions":[{"label":"a"}]},` +
			`{"device":"all","partitions":[{"label":"a","number":2}]}]`, "differ in the partition a"},
		"a full table":      {after(""), onS0(strings.Join(many[1:], ","), ""), "nvme0n1p128: create"},
		"an overfull table": {after(""), onS0(strings.Join(many, ","), ""), "more than 128 partitions"},
	})
}

func TestArrayIsMadeAnewOnlyIfItsDataMayGo(t *testing.T) {
	member := func(n int, uuid, level string, members int) fleet.FoundDisk {
		return holding(nvme(n), fleet.DiskContent{Type: fleet.ContentRAID, Label: "r", UUID: uuid, Level: level,
			Members: members})
	}
	array := func(level, more string) string {
		return `"raid":[{"name":"r","level":"` + level + `","devices":["/dev/nvme0n1","/dev/nvme1n1"]` + more + `}]`
	}
	const wipe, create, refusal = `,"wipe":true`, "r: create a raid0 array of 2 members$", "belongs to another array"
	halves, wholes := with(member(0, "a", "raid0", 2), member(1, "b", "raid0", 2)),
		with(member(0, "a", "raid0", 1), member(1, "b", "raid0", 1))
	halves.disks = append(halves.disks, member(2, "a", "raid0", 2), member(3, "b", "raid0", 2))
	mirrors := with(member(0, "a", "raid1", 2), member(1, "b", "raid1", 2))
	format := func(more string) string { return `,"filesystems":[{"device":"/dev/md/r"` + more + `}]` }
	stripe := with(member(0, "a", "raid0", 2), member(1, "a", "raid0", 2))
	elsewhere := func(d fleet.FoundDisk) given { return with(member(0, "a", "raid0", 3), nvme(1), d) }
	small := func(level string, size int) string {
		return fmt.Sprintf(`"disks":[{"device":"nvme","partitions":[{"label":"r","size_mib":%d}]}],`, size) +
			`"raid":[{"name":"r","level":"` + level + `","disks":"nvme"}]` + format(`,"format":"xfs"`)
	}
	checkSteps(t, map[string]stepsCase{
		"blank disks": {two(""), array("raid0", ""), "^" + create},
		"a whole array": {
			stripe, array("raid0", wipe), "^r: assemble the raid0 array of 2 members$",
		},
		"halves of two arrays": {halves, array("raid0", ""), refusal},
		"those with wipe": {
			halves, array("raid0", wipe), "!nvme1n1: erase a member of the raid0 array r; " + create,
		},
		"two whole arrays": {wholes, array("raid0", wipe), refusal},
		"those at each boot": {
			wholes, array("raid0", wipe) + format(`,"format":"xfs"`+wipe), "r: create",
		},
		"those without a format": {wholes, array("raid0", wipe) + format(wipe), refusal},
		"those beside a wiped disk": {
			wholes, array("raid0", wipe) + "," + filesystem("/dev/sda", `,"format":"xfs"`+wipe), refusal,
		},
		"those with only a wiped filesystem": {wholes, array("raid0", "") + format(`,"format":"xfs"`+wipe), refusal},
		"halves of two mirrors":              {mirrors, array("raid1", wipe), refusal},
		"a member is left out":               {elsewhere(member(2, "a", "raid0", 3)), array("raid0", wipe), create},
		"it is replaced with wipe_table": {with(member(0, "a", "raid0", 2), nvme(1)),
			array("raid0", "") + "," + onS0("", `,"wipe_table":true`), create},
		"it is remote": {
			elsewhere(remote(member(2, "a", "raid0", 3))), array("raid0", wipe), "only 2 are there",
		},
		"it is of another array": {
			elsewhere(member(2, "b", "raid0", 3)), array("raid0", wipe), "run samara node wipe NODE --serial S0,S1$",
		},
		"a member with data": {
			with(nvme(0), holding(nvme(1), xfs)), array("raid0", ""), "or set wipe for the RAID array r$",
		},
		"a member in use":  {with(nvme(0), holding(nvme(1), mounted)), array("raid0", wipe), "is in use"},
		"a missing member": {after(""), array("raid0", ""), "the member /dev/nvme1n1 does not exist"},
		"a failed member": {
			two("", fail), array("raid0", ""), "RAID array r: disk nvme1n1 (serial S1) has failed",
		},
		"a member with a table": {
			two(""), array("raid0", "") + "," + onS0(`{"label":"a"}`, ""), "the RAID array r takes all of",
		},
		"a member twice": {
			after(""), `"raid":[{"name":"r","devices":["/dev/nvme0n1","/dev/disk/by-path/pci-0"]}]`, "of 1 member$",
		},
		"one of two arrays": {after(""),
			`"raid":[{"name":"r","devices":["/dev/nvme0n1"]},{"name":"s","devices":["/dev/disk/by-path/pci-0"]}]`,
			"both take"},
		"half a mirror": {
			with(member(0, "a", "raid1", 2)), array("raid1", ""), "^r: assemble the mirror with 1 of its 2",
		},
		"its replacement": {
			with(member(0, "a", "raid1", 2), nvme(1)), array("raid1", ""), "; nvme1n1: add it to the mirror r$",
		},
		"that beside a missing disk": {with(member(0, "a", "raid1", 2), nvme(1)),
			array("raid1", "") + `,"disks":[{"device":"hdd"}]`, "hdd matches no disk"},
		"a spare": {
			with(member(0, "a", "raid0", 1), nvme(1)), array("raid0", ""), "; nvme1n1: leave it unused until",
		},
		"an unseen content": {
			stripe, array("raid0", "") + format(""), "; r: keep the filesystem with its data$",
		},
		"that with wipe": {
			stripe, array("raid0", "") + format(`,"format":"xfs"`+wipe),
			"; !r: format it as xfs, which erases what it holds$",
		},
		"that with none":                {stripe, array("raid0", "") + format(`,"format":"none"`+wipe), "; !r: erase"},
		"a small mirror":                {two(""), small("raid1", 299), "needs 300 MiB"},
		"a stripe that is large enough": {two(""), small("raid0", 150), "format it as xfs$"},
	})
}

func TestWhereNewPartitionsGo(t *testing.T) {
	const large = `"size_mib":1048000`
	for partitions, want := range map[string]string{ // NUMBER LABEL START+SIZE, in MiB
		`{"label":"a"},{"label":"b","size_mib":9}`:                                 "1 b 1+9, 2 a 10+1048565",
		`{"label":"a","size_mib":9},{"label":"b","size_mib":9,"number":1}`:         "1 b 1+9, 2 a 10+9",
		`{"label":"a","size_mib":9},{"label":"b","start_mib":10}`:                  "1 a 1+9, 2 b 10+1048565",
		`{"label":"a","start_mib":11},{"label":"b","start_mib":1,"size_mib":9}`:    "1 b 1+9, 2 a 11+1048564",
		`{"label":"a"},{"label":"b","start_mib":9,"size_mib":9}`:                   "1 b 9+9, 2 a 18+1048557",
		`{"label":"a"},{"label":"b","start_mib":1048566,"size_mib":9,"number":1}`:  "1 b 1048566+9, 2 a 1+1048565",
		`{"label":"a","size_mib":9},{"label":"b","number":1,"should_exist":false}`: "2 a 1+9",
		`{"label":"a","start_mib":1048567,"size_mib":9}`:                           "a of 9 MiB at 1048567 MiB;",
		`{"label":"a",` + large + `},{"label":"b",` + large +
			`}`: "GiB); change the sizes",
	} {
		plan, err := newReleased(layout(t, onS0(partitions, "")), after("").machine(t).inventory(), image)
		var all []string
		for _, table := range plan.Tables {
			for _, p := range table.Partitions {
				all = append(all, fmt.Sprintf("%d %s %d+%d", p.Number, p.Label, p.Start/mib, p.Size/mib))
			}
		}
		if got := strings.Join(all, ", "); got != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %s, %v, want %s", partitions, got, err, want)
		}
	}
}

func TestSharesGoToTheEndOfTheDiskAndLeaveRoomForAMember(t *testing.T) {
	plan, err := newReleased(layout(t, scratch+root+`,"swap":"1GiB"`), after("").machine(t).inventory(), image)
	if err != nil {
		t.Fatal(err)
	}
	table := plan.Tables[0]
	var got []string
	for _, p := range table.Partitions {
		got = append(got, fmt.Sprint(p.Label, " ", p.Size/mib, " ", p.TypeGUID))
	}
	want := []string{
		"scratch 842750 " + typeRAID, "samara-rw 102400 " + typeLinux, "samara-swap 1024 " + typeSwap,
		"samara-cache 102400 " + typeLinux,
	}
	if !slices.Equal(got, want) || !slices.Equal(table.New, []int{1, 2, 3, 4}) || table.HoldsOnlyRoot() {
		t.Errorf("got %q with the new ones %v, want %q", got, table.New, want)
	}
	if (Table{}).HoldsOnlyRoot() || !(Table{Partitions: table.Partitions[3:]}).HoldsOnlyRoot() {
		t.Error("want only a table with nothing but the cache to be for the root alone")
	}
	rest := func(size int) string {
		return scratch + "," + onS0(fmt.Sprintf(`{"label":"a","size_mib":%d}`, 1048574-size), "")
	}
	checkSteps(t, map[string]stepsCase{
		"the least member":        {after(""), rest(16), "create partition scratch (16 MiB)"},
		"less than that":          {after(""), rest(15), "no room for the partition scratch"},
		"swap without its disk":   {after(""), `"cache":"hdd"` + swap, "swap: hdd matches no disk"},
		"swap with too few disks": {after(""), `"cache":"nvme,count=2"` + swap, "must match 2 disks"},
		"declared swap": {
			after(""), `"cache":"hdd"` + swap + "," + onS0(`{"label":"samara-swap","size_mib":9}`, ""), "(9 MiB)",
		},
	})
}

func TestTableBecomesOursOnlyWhenNothingOfAnotherOwnerIsLeft(t *testing.T) {
	const data, more = `{"label":"data"}`, `{"label":"data"},{"label":"more"}`
	for settings, want := range map[string]string{
		onS0(data, `,"wipe_table":true`): "theirs", onS0(more, ""): "theirs", onS0(more, `,"wipe_table":true`): "",
	} {
		plan, err := newReleased(layout(t, settings), with(foreign(nvme(0), xfs)).machine(t).inventory(), image)
		if err != nil || len(plan.Tables) != 1 || plan.Tables[0].GUID != want {
			t.Errorf("%s: got %+v, %v, want a table with the GUID %q", settings, plan.Tables, err, want)
		}
	}
}

func TestVolumesKeepTheirPathsAndAreMountedFromTheTop(t *testing.T) {
	other := fleet.DiskContent{Type: "xfs", UUID: "u2"}
	l := layout(t, onS0(`{"label":"a","size_mib":999},{"label":"b/c"}`, "")+`,"filesystems":[`+
		`{"device":"/dev/nvme0n1p1","format":"xfs","path":"/c"},`+
		`{"device":"`+byLabel+`data","format":"xfs","wipe":true,"path":"/a/b"},`+
		`{"device":"`+byUUID+`u2","format":"xfs","wipe":true,"path":"/a"}]`)
	plan, err := newReleased(l,
		fleet.DiskInventory{Disks: disks{nvme(0), holding(nvme(1), xfs), holding(nvme(2), other)}}, image)
	var got []string
	for _, v := range plan.Volumes {
		got = append(got, fmt.Sprint(v.Filesystem.Path, ":", v.Filesystem.Label, v.Filesystem.UUID, ":", len(v.Marks)))
	}
	links := map[string]string{
		fleet.ByPartLabel + "a": "/dev/nvme0n1p1", byLabel + "data": "/dev/nvme1n1", byUUID + "u2": "/dev/nvme2n1",
	}
	if want := []string{"/a:u2:0", "/a/b:data:0", "/c::1"}; err != nil || !slices.Equal(got, want) ||
		!maps.Equal(plan.Links, links) {
		t.Errorf("got %q with the links %v, %v; want %q and %v", got, plan.Links, err, want, links)
	}
}

func TestAdviceOnUnequalMembersFitsHowTheyAreChosen(t *testing.T) {
	sized := func(size int64, small, large string) given {
		a, b := nvme(0), nvme(1)
		a.Size, a.Model, b.Size, b.Model = size, small, 900*gib, large
		return with(a, b)
	}
	const listed = `"raid":[{"name":"r","devices":["/dev/nvme0n1","/dev/nvme1n1"]}]`
	checkSteps(t, map[string]stepsCase{
		"two thirds":     {sized(600*gib, "A", "B"), listed, "of 2 members$"},
		"listed devices": {sized(599*gib, "A", "B"), listed, "choose other devices$"},
		"two models":     {sized(599*gib, "A", "B"), scratch, "add model!=A to the selector$"},
		"one model":      {sized(599*gib, "A", "A"), scratch, "add size=614400MiB- to the selector$"},
		"no model":       {sized(599*gib, "", "B"), scratch, "add size=614400MiB- to the selector$"},
	})
}

func TestWhereTheCacheGoesAndWhenTheRootFallsBack(t *testing.T) {
	const cache, declared = `"cache":"nvme"` + root, `{"label":"samara-cache","size_mib":30720},{"label":"samara-rw"}`
	const small = `{"label":"samara-cache","size_mib":1},{"label":"samara-rw"}`
	const onS1 = `{"device":"serial=S1","partitions":[{"label":"a"}]}`
	for name, c := range map[string]stepsCase{ // the cache and the writable layer, or why there is none
		"the disk with fewer wants": {
			two(""), cache + "," + onS0(`{"label":"a","size_mib":1}`, ""), "nvme1n1p2 nvme1n1p1",
		},
		"the first of equal disks": {two(""), cache, "nvme0n1p2 nvme0n1p1"},
		"not where data must move": {
			two(`"disks":[{"device":"serial=S0","partitions":[{"label":"a"}]}],` +
				filesystem("/dev/nvme0n1p1", `,"format":"xfs"`)), cache, "nvme1n1p2",
		},
		"a declared one":            {two(""), cache + "," + onS0(declared, ""), "nvme0n1p1 nvme0n1p2"},
		"a declared one on no disk": {with(nvme(1)), onS0(declared, "") + root, "serial=S0 matches no disk"},
		"too many disks":            {two(""), `"cache":"nvme,count=1"` + root, "must match 1 disks"},
		"as many disks as wanted":   {two(""), `"cache":"nvme,count=2"` + root, "nvme0n1p2"},
		"a remote disk":             {with(remote(nvme(0))), cache, "matches no local disk"},
		"a remote disk and another": {with(remote(nvme(0)), nvme(1)), cache, "nvme1n1p2"},
		"a small one beside a disk that is partitioned": {two(""),
			`"disks":[{"device":"serial=S0","partitions":[` + small + `]},` + onS1 + "]" + root, "too small"},
		"a small one beside a disk that is wiped": {with(nvme(0), foreign(nvme(1), xfs)),
			`"cache":"serial=S0","cache_size":"1GiB","disks":[{"device":"serial=S1","wipe_table":true}]` + root,
			"too small"},
		"too few disks beside scratch": {two(""), scratch + `,"cache":"nvme,count=3"` + root, "must match 3 disks"},
	} {
		plan, err := newReleased(layout(t, c.settings), c.given.machine(t).inventory(), image)
		if got := path.Base(plan.Cache) + " " + path.Base(plan.Writable) + plan.NoCache; err != nil ||
			!strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, %v, want %s", name, got, err, c.want)
		}
	}
	for spare, want := range map[int64]bool{128 << 10: true, 128<<10 - 1: false} {
		plan, err := newReleased(layout(t, cache), after("").machine(t).inventory(), Options{ImageSize: 100*gib - spare})
		if err != nil || (plan.NoCache == "") != want {
			t.Errorf("with %d bytes beside the image: got %q, %v", spare, plan.NoCache, err)
		}
	}
	checkSteps(t, map[string]stepsCase{
		"a filesystem on the cache": {
			after(""), cache + "," + filesystem(fleet.ByPartLabel+fleet.CacheLabel, `,"format":"xfs"`),
			"^samara-cache: leave it to fstab",
		},
		"a fallback with a wrong rest": {after(""), cache + `,"scratch":"hdd"`, "scratch: hdd matches no disk"},
		"a fallback keeps the other disks": {with(nvme(0), foreign(nvme(1), xfs)),
			`"cache":"hdd","disks":[{"device":"serial=S1","wipe_table":true}]` + root, "^!nvme1n1: erase"},
		"a fallback keeps no swap": {
			after(cache + swap), `"cache":"hdd"` + root, "remove partition samara-swap (16 GiB)$",
		},
		"a fallback makes room": {after(cache), `"cache":"hdd",` + scratch + root, "remove partition samara-cache"},
	})
}

func TestWhatIsNotDeclaredIsRemovedOnlyIfItHoldsNothing(t *testing.T) {
	marked := func(guid string) given {
		d := foreign(nvme(0), xfs, lvm)
		d.Partitions[1].Attributes, d.Partitions[1].GUID = Unfinished, guid
		return with(d)
	}
	const kept = "^nvme0n1p1: keep partition data (100 GiB)$"
	data := onS0(`{"label":"data"}`, "")
	blank := foreign(nvme(0), xfs)
	blank.Partitions[0].Content = fleet.DiskContent{}
	unaligned := foreign(nvme(0), xfs)
	unaligned.Partitions[0].Start = 34 * 512
	inUse := func(c fleet.DiskContent, use string) given { c.InUse = use; return with(holding(nvme(0), c)) }
	member := func(array string) fleet.DiskContent { return fleet.DiskContent{Type: fleet.ContentRAID, Label: array} }
	const array = `"raid":[{"name":"r","devices":["/dev/nvme0n1"],"wipe":true}]`
	checkSteps(t, map[string]stepsCase{
		"our unfinished partition": {
			marked(fleet.OwnGUIDPrefix + "1"), data, "^nvme0n1p2: remove partition pv (100 GiB); ",
		},
		"our blank one, for room": {
			after(data), onS0(`{"label":"data"},{"label":"b","size_mib":9}`, ""), "^nvme0n1p1: remove partition data",
		},
		"their use of that bit": {marked("theirs"), data, kept},
		"their swap": {
			with(foreign(nvme(0), xfs, fleet.DiskContent{Label: fleet.SwapLabel})), data, kept,
		},
		"their blank partition": {
			with(foreign(nvme(0), fleet.DiskContent{})), onS0(`{"label":"a","number":1}`, ""),
			"partition 1 (100 GiB) of disk nvme0n1 (serial S0) holds no signature",
		},
		"a second of that label": {with(foreign(nvme(0), xfs, xfs)), data, kept},
		"another number": {
			with(foreign(nvme(0), xfs)), onS0(`{"label":"data","number":2}`, ""), "is not in the configuration",
		},
		"a resize of no more room": {
			with(foreign(nvme(0), xfs)), onS0(`{"label":"data","size_mib":102400,"resize":true}`, ""), kept,
		},
		"a resize between two MiB": {with(unaligned), onS0(`{"label":"data","resize":true}`, ""), "^nvme0n1p1: resize"},
		"a resize behind a gap": {
			given{disks{foreign(nvme(0), lvm, xfs)}, "",
				func(m *machine) { m.disks[0].Partitions = m.disks[0].Partitions[1:] }},
			onS0(`{"label":"data","resize":true}`, ""), "resize partition data (924 GiB)"},
		"a new size moves the rest": {
			given{disks{nvme(0)}, onS0(`{"label":"a","size_mib":9},{"label":"data"}`, "") + "," + dataFS, nil},
			onS0(`{"label":"a","size_mib":99},{"label":"data"}`, `,"wipe_table":true`),
			"!nvme0n1p2: remove partition data"},
		"swap that is in use": {
			inUse(fleet.DiskContent{Type: "swap"}, "swap"),
			filesystem("/dev/nvme0n1", `,"format":"swap","wipe":true`), "^!nvme0n1: format",
		},
		"a member of this array": {
			inUse(member("r"), "md1"), array, "^!nvme0n1: erase a member of the RAID array r; ",
		},
		"a member of another": {inUse(member("s"), "md1"), array, "is in use (md1)"},
		"a filesystem of its name": {
			inUse(fleet.DiskContent{Type: "xfs", Label: "r"}, "/r"), array, "is in use (/r)",
		},
		"a member by its label": {
			with(holding(nvme(0), member("r"))), filesystem(byLabel+"r", `,"format":"xfs","wipe":true`),
			"^r: leave it to fstab",
		},
		"a blank declared partition": {
			with(blank),
			onS0(`{"label":"new"}`, `,"wipe_table":true`) + "," + dataFS, "data: leave it to fstab",
		},
	})
}

func TestOnlyPartitionsThatBecomeOursAreMarkedWhileTheyAreFormatted(t *testing.T) {
	const kept = `{"label":"data"},`
	for name, c := range map[string]struct {
		disks, number string
		marks         int
	}{
		"theirs, in their table":        {onS0(kept+`{"label":"new"}`, ""), "1", 0},
		"a new one in their table":      {onS0(kept+`{"label":"new"}`, ""), "2", 1},
		"one with a GUID of the layout": {onS0(kept+`{"label":"new","guid":"1"}`, ""), "2", 0},
		"theirs, in a table of ours":    {onS0(kept+`{"label":"new"}`, `,"wipe_table":true`), "1", 1},
	} {
		l := layout(t, c.disks+","+filesystem("/dev/nvme0n1p"+c.number, `,"format":"xfs","wipe":true`))
		plan, err := newReleased(l, fleet.DiskInventory{Disks: disks{foreign(nvme(0), xfs)}}, image)
		if err != nil || len(plan.Volumes[0].Marks) != c.marks {
			t.Errorf("%s: got %+v, %v, want %d marks", name, plan.Volumes, err, c.marks)
		}
	}
}

func TestWhatCountsAsAMemberOfAnArray(t *testing.T) {
	member := func(name, level string) fleet.DiskContent {
		return fleet.DiskContent{Type: fleet.ContentRAID, Label: name, UUID: "a", Level: level, Members: 2}
	}
	const array = `"raid":[{"name":"r","devices":["/dev/nvme0n1"],"wipe":true}]`
	named := member("r", "raid0")
	named.Type = "xfs"
	checkSteps(t, map[string]stepsCase{
		"half of this one": {with(holding(nvme(0), member("r", "raid0"))), array, "only 1 are there"},
		"half of another":  {with(holding(nvme(0), member("s", "raid0"))), array, "^!nvme0n1: erase"},
		"half of a mirror": {with(holding(nvme(0), member("r", "raid1"))), array, "^!nvme0n1: erase"},
		"only its name":    {with(holding(nvme(0), named)), array, "^!nvme0n1: erase xfs"},
		"a table within a partition": {
			with(foreign(nvme(0), fleet.DiskContent{Type: "dos"})),
			`"raid":[{"name":"r","devices":["/dev/nvme0n1p1"]}]`,
			"(serial S0) holds dos; ",
		},
	})
}

func TestPartitionsStayWhereTheyAreWhenOthersChange(t *testing.T) {
	const first, gone = `{"label":"a","size_mib":1024}`, `{"label":"a","should_exist":false,"wipe_partition_entry":true}`
	const second = `,{"label":"b","size_mib":1}`
	const swapEntry = `,{"label":"` + fleet.SwapLabel + `","size_mib":1}`
	checkSteps(t, map[string]stepsCase{
		"a blank one behind a gap": {after(onS0(first+second, "")), onS0(gone+second, ""), "p2: keep partition b"},
		"swap behind a gap": {
			after(onS0(first+swapEntry, "")), onS0(gone+swapEntry, ""), "p2: keep partition " + fleet.SwapLabel,
		},
		"one that grows, beside a new one": {with(foreign(nvme(0), xfs)),
			onS0(`{"label":"new","size_mib":1},{"label":"data","size_mib":204800,"resize":true}`, ""), "p1: resize"},
		"a cache without a disk": {after(""), onS0(first, "") + `,"root":"disk","cache":"serial=S9"`, "create partition a"},
		"a partition of a remote disk": {with(remote(foreign(nvme(0), xfs))),
			`"raid":[{"name":"r","devices":["/dev/nvme0n1p1"]}]`, "by NVMe-oF"},
	})
}

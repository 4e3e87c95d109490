package diskplan

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// layout reads settings in JSON, without the outer braces.
func layout(t *testing.T, settings string) fleet.DiskLayout {
	t.Helper()
	var s fleet.Settings
	d := json.NewDecoder(strings.NewReader("{" + settings + "}"))
	d.DisallowUnknownFields()
	if err := d.Decode(&s); err != nil {
		t.Fatalf("%s: %v", settings, err)
	}
	return s.DiskLayout()
}

const (
	scratch = `"scratch":"nvme"`
	wiped   = scratch + `,"scratch_wipe":true`
	swap    = `,"swap":"16GiB"`
	root    = `,"root":"disk"`
	mirror  = scratch + `,"raid":[{"name":"scratch","level":"raid1"}]`
	dataFS  = `"filesystems":[{"device":"/dev/disk/by-partlabel/data","format":"xfs","path":"/data"}]`

	stripe2 = "S0: 1 scratch 1024 GiB raid0/2 xfs; S1: 1 scratch 1024 GiB raid0/2 xfs"
)

// onS0 declares the disk S0 with partitions, and with further fields.
func onS0(partitions, more string) string {
	return `"disks":[{"device":"serial=S0","partitions":[` + partitions + `]` + more + `}]`
}

// fullS0 gives all of the disk S0 to the partition data, with wipe_table.
var fullS0 = onS0(`{"label":"data"}`, `,"wipe_table":true`) + ","

func filesystem(device, more string) string {
	return `"filesystems":[{"device":"` + device + `","path":"/data"` + more + `}]`
}

var (
	xfs     = fleet.DiskContent{Type: "xfs", Label: "data", UUID: "u1"}
	lvm     = fleet.DiskContent{Type: "LVM2_member", Label: "pv"}
	mounted = fleet.DiskContent{Type: "ext4", Label: "home", InUse: "/home"}
	image   = Options{ImageSize: 20 * gib}
)

type disks = []fleet.FoundDisk

// A given is a machine after a boot with some settings, and after a change of its hardware.
type given struct {
	disks  disks
	before string
	change func(*machine)
}

func two(before string, changes ...func(*machine)) given {
	return given{disks{nvme(0), nvme(1)}, before, func(m *machine) {
		for _, change := range changes {
			change(m)
		}
	}}
}

func with(d ...fleet.FoundDisk) given { return given{disks: d} }
func after(before string) given       { return given{disks: disks{nvme(0)}, before: before} }

func lose(n int) func(*machine) {
	return func(m *machine) { m.disks = slices.Delete(m.disks, n, n+1) }
}

func insert(d fleet.FoundDisk) func(*machine) {
	return func(m *machine) { m.disks = append(m.disks, d) }
}

func fail(m *machine) { m.disks[1].Failure = "it cannot be read" }

func remote(d fleet.FoundDisk) fleet.FoundDisk {
	d.Remote = "NVMe-oF"
	return d
}

func (g given) machine(t *testing.T) *machine {
	t.Helper()
	m := newMachine(g.disks...)
	if _, err := m.boot(layout(t, g.before), image); err != nil {
		t.Fatal(err)
	}
	if g.change != nil {
		g.change(m)
	}
	return m
}

type accepted struct {
	given    given
	settings string
	want     string // the disks afterwards
	destroys bool
	noCache  string // a part of the reason
}

func acceptedLayouts() map[string]accepted {
	const data = `{"label":"data","size_mib":102400}`
	small := nvme(1)
	small.Size, small.SectorSize = 60*gib, 4096
	return map[string]accepted{
		"all NVMe as scratch":  {given: two(""), settings: scratch, want: stripe2},
		"scratch on one disk":  {given: after(""), settings: scratch, want: "S0: 1 scratch 1024 GiB raid0/1 xfs"},
		"scratch is kept":      {given: two(scratch), settings: scratch, want: stripe2},
		"scratch_wipe empties": {given: two(scratch), settings: wiped, want: stripe2, destroys: true},
		"unequal members": {given: with(nvme(0), small), settings: scratch,
			want: "S0: 1 scratch 1024 GiB raid0/2 xfs; S1: 1 scratch 60 GiB raid0/2 xfs"},
		"a remote disk is not chosen": {given: with(nvme(0), remote(nvme(1))), settings: wiped,
			want: "S0: 1 scratch 1024 GiB raid0/1 xfs; S1: blank"},
		"scratch_wipe erases what others left": {given: with(foreign(nvme(0), xfs), holding(nvme(1), lvm)),
			settings: wiped, want: stripe2, destroys: true},
		"wipe_table of an overlapping selector": {given: with(nvme(0), holding(nvme(1), lvm)), destroys: true,
			settings: scratch + `,"disks":[{"device":"serial=S1","wipe_table":true}]`, want: stripe2},
		"partitions beside scratch": {given: two(""), settings: scratch + "," + onS0(data, "") + "," + dataFS,
			want: "S0: 1 data 100 GiB xfs, 2 scratch 924 GiB raid0/2 xfs; S1: 1 scratch 1024 GiB raid0/2 xfs"},
		"a new disk waits": {given: two(scratch, insert(nvme(2))), settings: scratch,
			want: stripe2 + "; S2: 1 scratch 1024 GiB"},
		"a new disk joins with wipe": {given: given{disks{nvme(0)}, scratch, insert(nvme(1))}, settings: wiped,
			want: stripe2, destroys: true},
		"a replaced disk with wipe": {given: two(scratch, lose(1), insert(nvme(1))), settings: wiped,
			want: stripe2, destroys: true},
		"a narrower selector with wipe": {given: two(scratch), settings: `"scratch":"serial=S0","scratch_wipe":true`,
			want: "S0: 1 scratch 1024 GiB raid0/1 xfs; S1: 1 scratch 1024 GiB raid0/2 xfs", destroys: true},

		"swap and cache spread out": {given: two(""), settings: scratch + swap + root,
			want: "S0: 1 scratch 1008 GiB raid0/2 xfs, 2 samara-swap 16 GiB swap; " +
				"S1: 1 scratch 824 GiB raid0/2 xfs, 2 samara-rw 100 GiB, 3 samara-cache 100 GiB"},
		"swap is added with wipe": {given: two(scratch), settings: wiped + swap, destroys: true,
			want: "S0: 1 scratch 1008 GiB raid0/2 xfs, 2 samara-swap 16 GiB swap; S1: 1 scratch 1024 GiB raid0/2 xfs"},
		"swap is dropped": {given: after(scratch + swap), settings: scratch,
			want: "S0: 1 scratch 1008 GiB raid0/1 xfs"},
		"swap shrinks": {given: after(scratch + swap), settings: scratch + `,"swap":"8GiB"`,
			want: "S0: 1 scratch 1008 GiB raid0/1 xfs, 2 samara-swap 8 GiB swap"},
		"a cache alone": {given: after(""), settings: `"cache":"nvme"` + root,
			want: "S0: 1 samara-rw 924 GiB, 2 samara-cache 100 GiB"},
		"the cache stays where it is": {given: given{disks{nvme(1)}, `"cache":"nvme"` + root, insert(nvme(0))},
			settings: `"cache":"nvme"` + root, want: "S0: blank; S1: 1 samara-rw 924 GiB, 2 samara-cache 100 GiB"},
		"the cache moves with its selector": {given: two(`"cache":"serial=S0"` + root),
			settings: `"cache":"serial=S1","cache_size":"30GiB"` + root,
			want:     "S0: gpt; S1: 1 samara-rw 30 GiB, 2 samara-cache 30 GiB"},
		"the cache avoids a foreign disk": {given: with(holding(nvme(0), lvm), nvme(1)),
			settings: `"cache":"nvme"` + root,
			want:     "S0: LVM2_member; S1: 1 samara-rw 924 GiB, 2 samara-cache 100 GiB"},
		"scratch joins a cache": {given: after(`"cache":"nvme"` + root), settings: scratch + root,
			want: "S0: 1 scratch 824 GiB raid0/1 xfs, 2 samara-cache 100 GiB, 3 samara-rw 100 GiB"},
		"a declared cache": {given: after(""), want: "S0: 1 samara-cache 30 GiB, 2 samara-rw 994 GiB",
			settings: onS0(`{"label":"samara-cache","size_mib":30720},{"label":"samara-rw"}`, "") + root},

		"no room for a cache": {given: two(scratch), settings: scratch + root, want: stripe2,
			noCache: "never shrunk, so choose another disk, or give up the data: run samara node wipe NODE --serial S0"},
		"a small cache": {given: with(small), settings: `"cache":"nvme"` + root, want: "S1: blank",
			noCache: "a cache of 15 GiB on disk nvme1n1 (serial S1) is too small for the image of 20 GiB"},
		"a cache outlasts a fallback": {given: after(`"cache":"nvme"` + root), noCache: "raise cache_size",
			settings: `"cache":"nvme","cache_size":"20GiB"` + root,
			want:     "S0: 1 samara-rw 924 GiB, 2 samara-cache 100 GiB"},
		"a dead cache disk displaces no data": {given: two(fullS0+dataFS+`,"cache":"nvme"`+root, lose(1)),
			settings: fullS0 + dataFS + `,"cache":"nvme"` + root, want: "S0: 1 data 1024 GiB xfs",
			noCache: "no room for the partition samara-cache unless partition data (1024 GiB) loses its data"},
		"a cache displaces what each boot formats": {given: after(fullS0 + dataFS), destroys: true,
			settings: fullS0 + filesystem("/dev/disk/by-partlabel/data", `,"format":"xfs","wipe":true`) +
				`,"cache":"nvme"` + root,
			want: "S0: 1 data 824 GiB xfs, 2 samara-rw 100 GiB, 3 samara-cache 100 GiB"},
		"a small cache on another disk": {given: two(""), noCache: "raise cache_size",
			settings: `"scratch":"serial=S0","cache":"serial=S1","cache_size":"1GiB"` + root,
			want:     "S0: 1 scratch 1024 GiB raid0/1 xfs; S1: blank"},
		"a missing cache disk": {given: two(""), settings: scratch + `,"cache":"hdd"` + root, want: stripe2,
			noCache: "cache: hdd matches no disk"},
		"a failed cache disk": {given: two("", fail), settings: `"scratch":"serial=S0","cache":"serial=S1"` + root,
			want: "S0: 1 scratch 1024 GiB raid0/1 xfs; S1: blank", noCache: "(serial S1) has failed"},
		"no cache disk": {given: after(""), settings: root[1:], want: "S0: blank", noCache: "no disk for its cache"},

		"a mirror that lost the disk with swap": {given: two(mirror+swap, lose(0)), settings: mirror + swap,
			want: "S1: 1 scratch 1024 GiB raid1/2 xfs"},
		"a mirror with a failed disk": {given: two(mirror, fail), settings: mirror,
			want: "S0: 1 scratch 1024 GiB raid1/2 xfs; S1: 1 scratch 1024 GiB raid1/2 xfs"},
		"a mirror gets a replacement": {given: two(mirror, lose(0), insert(nvme(2))), settings: mirror,
			want: "S1: 1 scratch 1024 GiB raid1/2 xfs; S2: 1 scratch 1024 GiB raid1/2 xfs"},
		"members by their label": {given: two(""), want: "S0: 1 m 1024 GiB raid1/2; S1: 1 m 1024 GiB raid1/2",
			settings: `"disks":[{"device":"nvme","partitions":[{"label":"m"}]}],` +
				`"raid":[{"name":"r","level":"raid1","devices":["/dev/disk/by-partlabel/m"]}]`},

		"what Ignition made is kept": {given: with(foreign(nvme(0), xfs, lvm)),
			settings: onS0(`{"label":"data","number":1}`, "") + "," + dataFS,
			want:     "S0: 1 data 100 GiB xfs, 2 pv 100 GiB LVM2_member"},
		"wipe_table keeps what matches": {given: with(foreign(nvme(0), xfs)),
			settings: onS0(data, `,"wipe_table":true`) + "," + dataFS, want: "S0: 1 data 100 GiB xfs"},
		"wipe_table removes the rest": {given: with(foreign(nvme(0), xfs, lvm)), destroys: true,
			settings: onS0(data, `,"wipe_table":true`), want: "S0: 1 data 100 GiB xfs"},
		"a label that another entry makes again": {given: with(foreign(nvme(0), xfs)), destroys: true,
			settings: onS0(`{"label":"new"}`, `,"wipe_table":true`) + `,"filesystems":[` +
				`{"device":"/dev/disk/by-label/data","path":"/data"},` +
				`{"device":"/dev/disk/by-partlabel/new","format":"xfs","label":"data"}]`,
			want: "S0: 1 new 1024 GiB xfs"},
		"wipe_partition_entry": {given: with(foreign(nvme(0), lvm, xfs)), destroys: true,
			settings: onS0(`{"label":"new","number":1,"size_mib":1024,"wipe_partition_entry":true}`, ""),
			want:     "S0: 1 new 1 GiB, 2 data 100 GiB xfs"},
		"should_exist": {given: with(foreign(nvme(0), lvm, xfs)), want: "S0: 2 data 100 GiB xfs", destroys: true,
			settings: onS0(`{"label":"x","number":1,"should_exist":false,"wipe_partition_entry":true}`, "")},
		"resize": {given: with(foreign(nvme(0), xfs)), settings: onS0(`{"label":"data","resize":true}`, ""),
			want: "S0: 1 data 1024 GiB xfs"},
		"a partition is added to ours": {given: after(onS0(data, "") + "," + dataFS),
			settings: onS0(`{"label":"more"}`, ""), want: "S0: 1 data 100 GiB xfs, 2 more 924 GiB"},
		"a partition is added to declared ones": {given: with(foreign(nvme(0), xfs)),
			settings: onS0(data+`,{"label":"more"}`, ""), want: "S0: 1 data 100 GiB xfs, 2 more 924 GiB"},
		"a whole disk": {given: after(""), settings: filesystem("/dev/disk/by-path/pci-0", `,"format":"ext4"`),
			want: "S0: ext4"},
		"a partition by its disk": {given: with(foreign(nvme(0), lvm)), want: "S0: 1 pv 100 GiB ext4", destroys: true,
			settings: filesystem("/dev/disk/by-id/nvme-S0-part1", `,"format":"ext4","wipe":true`)},
		"a filesystem by its label": {given: with(holding(nvme(0), xfs)), want: "S0: ext4", destroys: true,
			settings: filesystem("/dev/disk/by-label/data", `,"format":"ext4","wipe":true`)},
		"LVM is left to fstab": {given: after(""), settings: filesystem("/dev/vg/lv", `,"format":"xfs","wipe":true`),
			want: "S0: blank"},
		"a LUN is left to fstab": {given: with(remote(nvme(0))), want: "S0: blank",
			settings: filesystem("/dev/disk/by-id/nvme-S0", `,"format":"xfs","wipe":true`)},
	}
}

func TestPlanGivesTheDeclaredDisks(t *testing.T) {
	for name, c := range acceptedLayouts() {
		t.Run(name, func(t *testing.T) {
			m, l := c.given.machine(t), layout(t, c.settings)
			m.release(l, image)
			plan, err := m.boot(l, image)
			if err != nil || m.String() != c.want {
				t.Fatalf("got  %s, %v\nwant %s", m, err, c.want)
			}
			if got := slices.ContainsFunc(plan.Steps, func(s Step) bool { return s.Destroys }); got != c.destroys {
				t.Errorf("destroys data: got %t, want %t in %+v", got, c.destroys, plan.Steps)
			}
			hasCache := l.Root == fleet.RootDisk && c.noCache == ""
			if !strings.Contains(plan.NoCache, c.noCache) || (plan.Cache != "" && plan.Writable != "") != hasCache {
				t.Errorf("got the cache %q and the reason %q, want the reason %q", plan.Cache, plan.NoCache, c.noCache)
			}
		})
	}
}

// renamed returns m as a kernel finds it that numbers the disks the other way round.
func renamed(m *machine) *machine {
	m = m.clone()
	slices.Reverse(m.disks)
	for at := range m.disks {
		m.disks[at].Name = fmt.Sprintf("sd%c", 'a'+at)
	}
	return m
}

func TestSecondBootWritesOnlyWhatIsWipedAtEachBoot(t *testing.T) {
	for name, c := range acceptedLayouts() {
		m, l := c.given.machine(t), layout(t, c.settings)
		m.release(l, image)
		_, _ = m.boot(l, image)
		m.released = nil
		plan, err := renamed(m).boot(l, image)
		writes := func(s Step) bool {
			isWiped := s.Text == "format it as swap" || slices.ContainsFunc(l.Filesystems, wipes)
			return s.Action != Keep && s.Action != Mount && s.Action != Skip && (s.Action != Format || !isWiped)
		}
		if err != nil || slices.ContainsFunc(plan.Steps, writes) ||
			slices.ContainsFunc(plan.Tables, func(t Table) bool { return t.Write || t.Erase }) {
			t.Errorf("%s: got %+v, %v", name, plan.Steps, err)
		}
	}
}

func TestBootAfterAResetAtAnyWriteIsRight(t *testing.T) {
	for name, c := range acceptedLayouts() {
		m, l := c.given.machine(t), layout(t, c.settings)
		m.release(l, image)
		m.afterWrite = func(interrupted *machine) {
			next := renamed(interrupted)
			// If the first boot that empties a whole disk ends before its report, a controller knows no such boot. The
			// filesystem that it has made then needs a release of its own, as docs/reference/disk-rules.md states.
			for _, f := range l.Filesystems {
				if wipes(f) {
					next.emptied = append(next.emptied, EmptiedBy(f, next.inventory())...)
				}
			}
			if _, err := next.boot(l, image); err != nil || next.String() != c.want {
				t.Errorf("%s, reset at %s:\ngot  %s, %v\nwant %s", name, interrupted, next, err, c.want)
			}
		}
		m.wrote()
		_, _ = m.boot(l, image)
	}
}

func TestRefusals(t *testing.T) {
	const data = `{"label":"data","size_mib":102400}`
	for name, c := range map[string]struct {
		given          given
		settings, want string
	}{
		"a foreign signature": {with(nvme(0), holding(nvme(1), lvm)), scratch, `disk nvme1n1 (serial S1) holds ` +
			`LVM2_member "pv", which is not in the configuration; to keep it, add serial!=S1 to the selector; ` +
			"to erase it, run samara node wipe NODE --serial S1, " +
			"or set scratch_wipe, which also empties it at every boot"},
		"a foreign table with room": {with(foreign(nvme(0), xfs)), onS0(`{"label":"more"}`, ""),
			`partition data (100 GiB) with xfs "data"), which is not in the configuration; ` +
				"to erase it, run samara node wipe NODE --serial S0, or set wipe_table"},
		"a table that is declared in part": {with(foreign(nvme(0), xfs, lvm)), onS0(data+`,{"label":"more"}`, ""),
			"is not in the configuration"},
		"an empty foreign table": {with(foreign(nvme(0))), scratch, "holds a partition table (gpt)"},
		"a disk in use":          {with(holding(nvme(0), mounted)), wiped, "is in use (/home)"},
		"a partition in use":     {with(foreign(nvme(0), mounted)), wiped, "is in use (/home)"},
		"a blank disk in use":    {with(holding(nvme(0), fleet.DiskContent{InUse: "dm-0"})), wiped, "in use (dm-0)"},
		"formatting what is in use": {with(foreign(nvme(0), mounted)),
			filesystem("/dev/nvme0n1", `,"format":"xfs","wipe":true`), "is in use (/home)"},
		"no disk":         {two(""), `"scratch":"hdd"`, "scratch: hdd matches no disk (2 found)"},
		"an absent path":  {two(""), `"disks":[{"device":"/dev/sda"}]`, "/dev/sda matches no disk"},
		"too few disks":   {two(""), `"scratch":"nvme,count=4"`, "must match 4 disks and matches 2"},
		"too many disks":  {two(""), `"scratch":"nvme,count=1"`, "must match 1 disks and matches 2"},
		"a failed disk":   {two("", fail), wiped, "(serial S1) has failed: it cannot be read"},
		"a remote disk":   {with(remote(nvme(0))), `"scratch":"/dev/nvme0n1"`, "is attached by NVMe-oF"},
		"a remote member": {with(remote(nvme(0))), `"raid":[{"name":"r","devices":["/dev/nvme0n1"]}]`, "by NVMe-oF"},

		"overlapping partitions": {two(""),
			onS0(`{"label":"a","start_mib":1,"size_mib":100},{"label":"b","start_mib":100}`, ""), "overlap at 100 MiB"},
		"an overlap of two entries": {two(""),
			`"disks":[{"device":"nvme","partitions":[{"label":"a","start_mib":9}]},` +
				`{"device":"all","partitions":[{"label":"b","start_mib":1,"size_mib":10}]}]`, "both take disk nvme0n1"},
		"entries that differ": {two(""),
			`"disks":[{"device":"nvme","wipe_table":true},{"device":"all","wipe_table":false}]`,
			"differ in wipe_table"},
		"a partition too large": {two(""), onS0(`{"label":"a","size_mib":1048576}`, ""),
			"no room for the partition a of 1 TiB"},
		"two that take the rest": {two(""), scratch + "," + onS0(`{"label":"a"}`, ""),
			"no room for the partition scratch beside partition a"},
		"two arrays on a disk": {two(""), scratch + `,"raid":[{"name":"r","disks":"all"}]`, "both take the rest"},
		"a filesystem on a disk of scratch": {two(""), scratch + "," + filesystem("/dev/nvme1n1", `,"format":"xfs"`),
			"takes all of disk nvme1n1"},
		"a filesystem on a member": {two(""), scratch + "," + filesystem("/dev/nvme1n1p1", `,"format":"xfs"`),
			"the RAID array scratch and the filesystem /dev/nvme1n1p1 both take"},
		"a label on two disks": {two(""), `"disks":[{"device":"nvme","partitions":[{"label":"data"}]}],` + dataFS,
			"the path of both"},
		"swap without a disk": {two(""), swap[1:], "swap has no disk"},
		"swap on full disks":  {two(scratch), scratch + swap, "never shrunk"},
		"wipe of an array does not shrink it": {two(scratch),
			scratch + swap + `,"raid":[{"name":"scratch","wipe":true}]`, "never shrunk"},
		"a partition that differs": {after(onS0(data, "") + "," + dataFS), onS0(`{"label":"data","size_mib":1}`, ""),
			"should have 1 MiB; to erase it, set wipe_partition_entry for data"},
		"resize does not shrink": {with(foreign(nvme(0), xfs)), onS0(`{"label":"data","size_mib":1,"resize":true}`, ""),
			"set wipe_partition_entry"},
		"should_exist without wipe": {with(foreign(nvme(0), xfs)), onS0(`{"label":"data","should_exist":false}`, ""),
			"should not exist"},

		"a dead swap disk": {two(fullS0+dataFS+`,"cache":"nvme"`+swap, lose(1)),
			fullS0 + dataFS + `,"cache":"nvme"` + swap, "unless partition data (1024 GiB) loses its data"},
		"a small cache beside new scratch": {two(""), scratch + root + `,"cache_size":"1GiB"`, "raise cache_size"},
		"a huge cache beside new scratch":  {two(""), scratch + root + `,"cache_size":"1TiB"`, "no room"},
		"a small declared cache beside new scratch": {two(""), scratch + root + "," +
			onS0(`{"label":"samara-cache","size_mib":99},{"label":"samara-rw","size_mib":99}`, ""), "raise size_mib"},

		"a wipe of a declared label": {with(holding(nvme(0), xfs)),
			wiped + "," + filesystem("/dev/disk/by-label/data", ""), "a wipe setting would erase"},
		"a wipe of a declared UUID": {with(foreign(nvme(0), xfs)),
			onS0("", `,"wipe_table":true`) + "," + filesystem("/dev/disk/by-uuid/u1", ""), "would erase"},
		"a wipe of a declared partition": {with(foreign(nvme(0), xfs)), wiped + "," + dataFS, "would erase"},
		"a wipe of a declared number": {with(foreign(nvme(0), lvm, xfs)),
			wiped + "," + filesystem("/dev/disk/by-id/nvme-S0-part2", ""), "would erase"},
		"a wipe of an array that the image starts": {two(`"raid":[{"name":"r","disks":"nvme"}]`),
			wiped + "," + filesystem("/dev/md/r", ""), "would erase"},
		"a wipe of half a mirror": {two(`"raid":[{"name":"r","level":"raid1","disks":"nvme"}]`),
			`"scratch":"serial=S0","scratch_wipe":true,` +
				`"raid":[{"name":"r","level":"raid1","devices":["/dev/disk/by-partlabel/r"]}]`, "would erase"},

		"a lost disk":           {two(scratch, lose(1)), scratch, "had 2 members, and only 1 are there"},
		"a lost disk with wipe": {two(scratch, lose(1)), wiped + swap, "had 2 members, and only 1 are there"},
		"a replaced disk": {two(scratch, lose(1), insert(nvme(2))), scratch,
			"give up its data: run samara node wipe NODE --serial S0, or set scratch_wipe"},
		"another level":   {two(scratch), mirror, "holds a member of the raid0 array scratch; to erase it"},
		"a mirror of one": {after(""), mirror, "too few for raid1"},
		"a new mirror that lacks a disk": {given{disks{nvme(0), nvme(1), nvme(2)}, "", fail}, mirror,
			"(serial S1) has failed"},
		"a foreign replacement": {two(mirror, lose(1), insert(holding(nvme(2), lvm))), mirror, "holds LVM2_member"},

		"another format": {with(holding(nvme(0), xfs)), filesystem("/dev/nvme0n1", `,"format":"ext4"`),
			`holds xfs "data", and should have the format ext4; to erase it, run samara node wipe NODE --serial S0, ` +
				"or set wipe for the filesystem, which also empties it at every boot"},
		"another label": {with(foreign(nvme(0), xfs)), filesystem("/dev/nvme0n1p1", `,"format":"xfs","label":"x"`),
			"should have the label x"},
		"another format in an array": {two(scratch),
			scratch + `,"filesystems":[{"device":"/dev/md/scratch","format":"ext4"}]`, "set scratch_wipe"},
		"nothing to mount": {two(""), filesystem("/dev/nvme0n1", ""), "set a format"},
		"the root":         {two(""), `"filesystems":[{"device":"/dev/sda","path":"/"}]`, "set root to disk"},
		"one path twice": {two(""), scratch + `,"filesystems":[{"device":"/dev/sda","path":"/scratch"}]`,
			"is mounted at /scratch too"},
	} {
		m := c.given.machine(t)
		m.afterWrite = func(m *machine) { t.Errorf("%s: a disk was changed: %s", name, m) }
		if _, err := m.boot(layout(t, c.settings), image); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestRunningNodeShowsWhatItKeeps(t *testing.T) {
	found := after(scratch + swap).machine(t).inventory()
	partitions := found.Disks[0].Partitions
	partitions[0].Content.InUse, partitions[1].Content.InUse = "md127", "swap"
	found.Arrays = []fleet.FoundArray{{UUID: partitions[0].Content.UUID, Content: fleet.DiskContent{Type: "xfs"}}}
	plan, err := newReleased(layout(t, scratch+swap), found, image)
	want := []Step{
		{"/dev/nvme0n1p1", "S0", Keep, false, "keep partition scratch (1008 GiB)"},
		{"/dev/nvme0n1p2", "S0", Keep, false, "keep partition samara-swap (16 GiB)"},
		{"/dev/md/scratch", "", Keep, false, "assemble the raid0 array of 1 member"},
		{"/dev/md/scratch", "", Keep, false, "keep xfs"},
		{"/dev/md/scratch", "", Mount, false, "mount it at /scratch"},
		{"/dev/nvme0n1p2", "S0", Format, false, "format it as swap"},
		{"/dev/nvme0n1p2", "S0", Mount, false, "use it as swap"},
	}
	if err != nil || !slices.Equal(plan.Steps, want) {
		t.Errorf("got  %v, %v\nwant %v", plan.Steps, err, want)
	}
}

func TestWhoMounts(t *testing.T) {
	for more, want := range map[string]bool{
		`,"mount_options":"noatime,nofail"`:      true,
		`,"mount_options":"noatime,noauto"`:      false,
		`,"mount_options":"x-systemd.automount"`: false,
		`,"mount_options":"context=u:r:t:s0"`:    false,
		`,"path":"/run/data"`:                    false,
	} {
		plan, err := after("").machine(t).boot(layout(t, filesystem("/dev/nvme0n1", `,"format":"xfs"`+more)), image)
		if err != nil || !plan.Volumes[0].Make || plan.Volumes[0].Mount != want {
			t.Errorf("%s: got %+v, %v, want a mount by the agent: %t", more, plan.Volumes, err, want)
		}
	}
}

func TestProgramsAndModules(t *testing.T) {
	l := layout(t, mirror+swap+root+","+filesystem("/dev/mapper/lun", `,"format":"btrfs"`))
	got := fmt.Sprint(Programs(l), Modules(l))
	const want = "[mdadm (package mdadm) mkfs.xfs (package xfsprogs) " +
		"mkswap (package util-linux) mount (package util-linux, on Debian mount)] [raid1 xfs]"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestSelectorsThatCannotMatch(t *testing.T) {
	for selector, want := range map[string]string{
		"/dev/nvme0n1,/dev/nvme1n1": "serial=S1|S2",
		"/scratch":                  "--filesystem-path",
		"/dev/nvme0n1p1":            "whole disk",
		"/dev/disk/by-label/data":   "whole disk",
		"nvme,hdd":                  "write all",
		"serial=A,serial=B":         "write serial=A|B",
		"model=A,model=B*":          "write model=A|B*",
		"size=1TB,size=4TB":         "one range",

		"/dev/nvme0n1": "", "/dev/disk/by-path/pci-0": "", "nvme,ssd": "", "size=1TB-,size=4TB": "",
		"serial=A|B,serial!=A": "", "serial=A*,serial=*B": "", "serial!=A,serial!=B": "",
	} {
		for _, settings := range []string{`"scratch":%q`, `"cache":%q` + root, `"disks":[{"device":%q}]`} {
			err := Check(layout(t, fmt.Sprintf(settings, selector)))
			if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s in %s: got %v, want %q", selector, settings, err, want)
			}
		}
	}
}

func TestWarnings(t *testing.T) {
	const small = `{"label":"data","size_mib":299}`
	for settings, want := range map[string]string{
		filesystem("/dev/disk/by-partlabel/typo", ""):    "no such disk",
		filesystem("/dev/md/typo", ""):                   "no such disk",
		filesystem("/dev/md/scratch", ""):                "",
		filesystem("/dev/vg/lv", ""):                     "",
		onS0(small, `,"wipe_table":true`) + "," + dataFS: "needs 300 MiB",
		fullS0 + dataFS:                                  "",
	} {
		plan, err := newReleased(layout(t, settings), after(scratch).machine(t).inventory(), image)
		got := strings.Join(plan.Warnings, "\n")
		if err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, %v; want %q", settings, got, err, want)
		}
	}
}

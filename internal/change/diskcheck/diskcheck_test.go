package diskcheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func apply(t testing.TB, s fleet.State, commands ...fleet.Command) fleet.State {
	t.Helper()
	for _, c := range commands {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c, At: time.Unix(1e9, 0)}, s.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// newCluster returns a cluster with disks on, and the images small, other and large.
func newCluster(t testing.TB) fleet.State {
	key := make(fleet.Secret, 32)
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	s := apply(t, fleet.State{}, fleet.InitCluster{Cluster: fleet.Cluster{
		Name: "test", ID: "42", Format: fleet.Format, CA: []byte("ca"), CAKey: key, MeshKey: key, IDKey: key,
		Controllers: []fleet.Controller{head}, DisksEnabled: true,
	}})
	for name, size := range map[string]int64{"small": 1 << 30, "other": 2 << 30, "large": 200 << 30} {
		b := fleet.Blob{Digest: fleet.Digest{name[0]}, Size: size}
		v := fleet.ImageVersion{Root: b, Torrent: b, Kernel: b, Initramfs: b, Arch: "amd64", KernelRelease: "6.12"}
		s = apply(t, s, fleet.AddImageVersion{Image: name, Version: v, Holders: []string{"head"}})
	}
	return s
}

// machines gives nodes NVMe drives in an order of their own, and a disk with data. The node "new" has reported nothing.
func machines(drives int) Source {
	return Source{
		Inventory: func(node string) (found fleet.DiskInventory, seen time.Time, ok bool) {
			for i := range drives {
				n := (i + int(node[len(node)-1])) % drives
				found.Disks = append(found.Disks, fleet.FoundDisk{
					Name: fmt.Sprintf("nvme%dn1", n), Serial: fmt.Sprintf("S%d-%s", n, node),
					Kind: fleet.DiskNVMe, Size: 4e12, SectorSize: 512,
				})
			}
			found.Disks = append(found.Disks, fleet.FoundDisk{
				Name: "sda", Serial: "Z-" + node, Kind: fleet.DiskHDD, Size: 4e12, SectorSize: 512,
				Content: fleet.DiskContent{Type: "ext4"},
			})
			return found, seen, node != "new"
		},
		Contents: func(_ context.Context, v fleet.ImageVersion) (Contents, error) {
			complete := v.Root.Digest[0] != 'o'
			return Contents{
				Programs: map[string]bool{"mdadm": true, "mkfs.xfs": complete, "mkfs.ext4": true, "mount": true},
				Modules:  map[string]bool{"raid0": complete, "xfs": true, "ext4": true},
				Filled:   map[string]bool{"/var": true, "/etc": true},
			}, nil
		},
	}
}

// node returns a node with the image small, and with fields as "PATH=VALUE".
func node(t testing.TB, name, fields string) fleet.Node {
	n := fleet.Node{Name: name}
	for _, field := range strings.Fields("image=small " + fields) {
		path, value, _ := strings.Cut(field, "=")
		if err := n.Set(path, value); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

func TestChangesAreCheckedByTheReportedDisks(t *testing.T) {
	const wiped = "scratch=all scratch_wipe=true"
	const at = "scratch=nvme filesystems./dev/md/scratch.path="
	for name, c := range map[string]struct{ node, before, after, refusal, warning string }{
		"blank disks":         {"n1", "", "scratch=nvme", "", ""},
		"a foreign disk":      {"n1", "", "scratch=all", "sda", ""},
		"no such disk":        {"n1", "", "scratch=model=X", "matches no disk", ""},
		"a wipe":              {"n1", "", wiped, "", "DESTROYS DATA; /dev/sda (Z-n1)"},
		"unknown disks":       {"new", "", "scratch=all", "", "no disks were reported"},
		"wrong anywhere":      {"new", "", "swap=1G", "swap has no disk", ""},
		"a small cache":       {"n1", "", "root=disk cache=nvme cache_size=512M", "too small", ""},
		"a larger image":      {"n1", "root=disk cache=nvme", "root=disk cache=nvme image=large", "too small", ""},
		"a missing program":   {"n1", "", "scratch=nvme image=other", "", "mkfs.xfs (package xfsprogs)"},
		"a kernel name":       {"n1", "", "scratch=/dev/nvme1n1 scratch_wipe=true", "", "may be another disk"},
		"a missing module":    {"n1", "scratch=nvme", "scratch=nvme image=other", "", "modules raid0 of kernel 6.12"},
		"broken, and renamed": {"n2", "swap=1G", "swap=1G", "", "swap has no disk"},
		"broken, other field": {"n1", "scratch=all", "scratch=all rack=r1", "", ""},
		"broken, other image": {"n1", "scratch=all", "scratch=all image=large", "", ""},
		"broken, same reason": {"n1", "scratch=hdd", "scratch=hdd root=tmpfs", "", "does not get ready"},
		"no further loss":     {"n1", wiped, wiped + " root=tmpfs", "", ""},
		"hidden files":        {"n1", "", at + "/var", "", "at /var hides the files"},
		"hidden as before":    {"n1", at + "/var", at + "/var image=large", "", ""},
		"a vital directory":   {"n1", "", at + "/etc", "at /etc hides", ""},
		"vital, and stored":   {"n1", at + "/etc", at + "/etc root=tmpfs", "", ""},
		"vital, and renamed":  {"n2", at + "/etc", at + "/etc", "", "at /etc hides"},
		"an idle cache":       {"n1", "", "cache=nvme", "", "cache has no effect"},
		"a cache for swap":    {"n1", "", "cache=nvme swap=1G", "", "lacks mkswap"},
		"an idle wipe":        {"n1", "", "scratch_wipe=true", "", "scratch_wipe has no effect"},
		"no scratch":          {"n1", "", "container_storage=scratch", "", "container_storage has no effect"},
		"idle as before":      {"n1", "cache=nvme", "cache=nvme rack=r1", "", ""},
		"wiped as before":     {"n1", wiped, wiped + " image=large", "", ""},
	} {
		before := apply(t, newCluster(t), fleet.Put(node(t, "n1", c.before)))
		change := Change{Before: before, After: apply(t, before, fleet.Put(node(t, c.node, c.after)))}
		change.Nodes = []string{c.node}
		warnings, err := machines(2).Check(t.Context(), change)
		if errors.Is(err, fleet.ErrInvalid) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: got %v, want a refusal with %q", name, err, c.refusal)
		}
		if got := strings.Join(warnings, "\n"); (got == "") != (c.warning == "") || !strings.Contains(got, c.warning) {
			t.Errorf("%s: got the warnings %q, want %q", name, got, c.warning)
		}
		change.Lenient = true
		if warnings, err = machines(2).Check(t.Context(), change); err != nil ||
			!strings.Contains(strings.Join(warnings, "\n"), c.refusal) {
			t.Errorf("%s, lenient: got %q, %v; want a warning with %q", name, warnings, err, c.refusal)
		}
	}
}

func TestWipeOfAKernelName(t *testing.T) {
	for _, c := range []struct{ disks, device, want string }{ // a remote disk has a star
		{"sda nvme0n1", "/dev/sda", ""},
		{"sda sdb*", "/dev/sda", ""},
		{"sda* sdb*", "/dev/sdb", ""},
		{"sda sdb", "/dev/disk/by-path/sdb", ""},
		{"sda sdb sdaa*", "/dev/sdb", "warning"},
		{"sda sdb* sdc", "/dev/sdb", "refusal"},
		{"sda* sdb sdc", "/dev/sdb1", "refusal"},
	} {
		var found fleet.DiskInventory
		for _, text := range strings.Fields(c.disks) {
			name, isRemote := strings.CutSuffix(text, "*")
			d := fleet.FoundDisk{Name: name, BusPath: name, Size: 4e12, Remote: map[bool]string{true: "iSCSI"}[isRemote]}
			found.Disks = append(found.Disks, d)
		}
		s := Source{Inventory: func(string) (fleet.DiskInventory, time.Time, bool) { return found, time.Time{}, true }}
		n, wipe := node(t, "n1", ""), true
		n.Filesystems = []fleet.Filesystem{{Device: c.device, Format: "xfs", Wipe: &wipe}}
		before := newCluster(t)
		change := Change{Before: before, After: apply(t, before, fleet.Put(n)), Nodes: []string{"n1"}}
		warnings, err := s.Check(t.Context(), change)
		got := ""
		if err != nil {
			got = "refusal"
		} else if len(warnings) > 0 {
			got = "warning"
		}
		if got != c.want || got != "" && !strings.Contains(fmt.Sprint(warnings, err), "may be another disk") {
			t.Errorf("%s among %s: got %q, %v; want %q", c.device, c.disks, warnings, err, c.want)
		}
	}
}

func TestAdviceForAKernelNameHasOnlySelectorsThatMatch(t *testing.T) {
	wipe := true
	layout := fleet.DiskLayout{Filesystems: []fleet.Filesystem{{Device: "/dev/sda", Format: "xfs", Wipe: &wipe}}}
	for want, d := range map[string]fleet.FoundDisk{
		"by the selector path=ata-1,": {Name: "sda", BusPath: "ata-1"},
		"by a selector,":              {Name: "sda"},
		"by its path":                 {Name: "sda", BusPath: "ata-1", Spared: true},
	} {
		got, _ := unstableName(layout, fleet.DiskInventory{Disks: []fleet.FoundDisk{d, {Name: "sdb"}}})
		if !strings.Contains(got, "name the disk "+want) {
			t.Errorf("%+v: got %q, want the advice %q", d, got, want)
		}
	}
}

func TestWritableLayerTakesEitherFilesystem(t *testing.T) {
	state := apply(t, newCluster(t), fleet.Put(node(t, "n1", "root=disk cache=nvme")))
	for format, lacks := range map[string]bool{"ext4": false, "xfs": false, "btrfs": true} {
		s := machines(1)
		s.Contents = func(context.Context, fleet.ImageVersion) (Contents, error) {
			return Contents{map[string]bool{"mkfs." + format: true}, map[string]bool{format: true}, nil}, nil
		}
		if got := s.Forecasts(t.Context(), state, []string{"n1"})[0].Lacks; (got != "") != lacks {
			t.Errorf("an image with only %s: got %q", format, got)
		}
	}
}

// equalNodes returns a change that adds nodes whose next boot destroys data.
func equalNodes(t testing.TB, count int) Change {
	c := Change{Before: newCluster(t)}
	var nodes []fleet.Node
	for i := range count {
		n := node(t, fmt.Sprint("n", i), "scratch=all scratch_wipe=true root=disk")
		nodes, c.Nodes = append(nodes, n), append(c.Nodes, n.Name)
	}
	c.After = apply(t, c.Before, fleet.Put(nodes...))
	return c
}

func TestEqualNodesShareAWarning(t *testing.T) {
	warnings, err := machines(8).Check(t.Context(), equalNodes(t, 20))
	if err != nil || len(warnings) != 1 || !strings.HasPrefix(warnings[0], "nodes n[0-19]: ") ||
		!strings.HasSuffix(warnings[0], "(as on n0)") {
		t.Errorf("got %q, %v; want one warning", warnings, err)
	}
}

func BenchmarkCheckOfEqualNodes(b *testing.B) {
	c := equalNodes(b, 10_000)
	for b.Loop() {
		if _, err := machines(8).Check(b.Context(), c); err != nil {
			b.Fatal(err)
		}
	}
}

func TestHeldNodeBootsWithTheDisksOfItsHold(t *testing.T) {
	s := apply(t, newCluster(t), fleet.Put(node(t, "n1", "scratch=all scratch_wipe=true")),
		fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, fleet.Put(node(t, "n1", "")))
	notes := Summarize(machines(2).Forecasts(t.Context(), s, []string{"n1"}), true)
	if len(notes) != 1 || notes[0].Kind != Destroys {
		t.Errorf("got %v, want a note of destroyed data", notes)
	}
}

func TestManyNotesOfAKindAreJoined(t *testing.T) {
	var notes []Note
	for i := range 4 {
		notes = append(notes, Note{Kind: Refused, Nodes: []string{fmt.Sprint("n", i)}, Text: fmt.Sprint(i)})
	}
	short := Shorten(append(notes, Note{Kind: Root}), 1)
	if len(short) != 3 || !slices.Equal(short[1].Nodes, []string{"n1", "n2", "n3"}) || short[2].Kind != Root {
		t.Errorf("got %v", short)
	}
}

func TestContentsOfAnImage(t *testing.T) {
	link := func(to string) *fstest.MapFile { return &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(to)} }
	c, err := ReadContents(fstest.MapFS{
		"scratch":                              {Mode: fs.ModeDir},
		"usr/sbin/mke2fs":                      {Mode: 0o755},
		"usr/sbin/mkfs.ext4":                   link("mke2fs"),
		"usr/sbin/mkfs.xfs":                    link("gone"),
		"usr/sbin/mdadm":                       {Mode: 0o644},
		"usr/lib/modules/6.12/modules.dep":     {Data: []byte("kernel/md/raid0.ko.xz: kernel/md/md-mod.ko.xz\n")},
		"usr/lib/modules/6.12/modules.builtin": {Data: []byte("kernel/fs/ext4/ext4.ko\n")},
	}, "6.12")
	got := fmt.Sprint(c.Programs["mkfs.ext4"], c.Programs["mkfs.xfs"], c.Programs["mdadm"], c.Modules, err)
	if want := "true false false map[ext4:true raid0:true] <nil>"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if !c.Filled["/usr"] || !c.Filled["/usr/lib/modules/6.12"] || c.Filled["/scratch"] {
		t.Errorf("got the filled directories %v", c.Filled)
	}
}

func TestAKernelThatNoLongerSparesADiskIsWarnedOf(t *testing.T) {
	const settings = "scratch=all scratch_wipe=true"
	b := fleet.Blob{Digest: fleet.Digest{1}, Size: 1 << 30}
	withKernel := func(image, release string) fleet.Command {
		v := fleet.ImageVersion{Root: b, Torrent: b, Kernel: b, Initramfs: b, Arch: "amd64", KernelRelease: release}
		return fleet.AddImageVersion{Image: image, Version: v, Holders: []string{"head"}}
	}
	for _, c := range []struct {
		kernel          string
		inBay, destroys bool
	}{{"6.9.12-amd64", true, false}, {"6.10.0", true, true}, {"7.0.1", true, true}, {"6.10.0", false, false}} {
		s := machines(2)
		ordinary := s.Inventory
		s.Inventory = func(node string) (fleet.DiskInventory, time.Time, bool) {
			found, seen, ok := ordinary(node)
			found.Disks[2].Spared, found.Disks[2].InBay = true, c.inBay
			return found, seen, ok
		}
		before := apply(t, newCluster(t), withKernel("old", "5.14.0"), withKernel("next", c.kernel),
			fleet.Put(node(t, "n1", settings+" image=old")))
		after := apply(t, before, fleet.Put(node(t, "n1", settings+" image=next")))

		notes := fmt.Sprint(Summarize(s.Forecasts(t.Context(), before, []string{"n1"}), true))
		if !strings.Contains(notes, "destroys no data") || strings.Contains(notes, "add serial!=Z-n1") != c.inBay {
			t.Errorf("%+v: the notes before the change are %s", c, notes)
		}
		warnings, err := s.Check(t.Context(), Change{Before: before, After: after, Nodes: []string{"n1"}})
		for what, said := range map[string][]string{
			"the change": warnings, "a reboot": s.Losses(t.Context(), after, []string{"n1"}),
		} {
			if err != nil || strings.Contains(fmt.Sprint(said), "DESTROYS DATA; /dev/sda (Z-n1)") != c.destroys {
				t.Errorf("%+v: %s warns with %q, %v", c, what, said, err)
			}
		}
	}
}

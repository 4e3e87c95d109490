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
		"blank disks":    {"n1", "", "scratch=nvme", "", ""},
		"a foreign disk": {"n1", "", "scratch=all", "sda", ""},
		"no such disk":   {"n1", "", "scratch=model=X", "matches no disk", ""},
		"a wipe": {"n1", "", wiped, "", "(ext4 on /dev/sda); to keep it, choose other disks; to erase it, " +
			"run samara disks release n1"},
		"unknown disks":       {"new", "", "scratch=all", "", "no disks were reported"},
		"wrong anywhere":      {"new", "", "swap=1G", "swap has no disk", ""},
		"a small cache":       {"n1", "", "root=disk cache=nvme cache_size=512M", "too small", ""},
		"a larger image":      {"n1", "root=disk cache=nvme", "root=disk cache=nvme image=large", "too small", ""},
		"a missing program":   {"n1", "", "scratch=nvme image=other", "", "mkfs.xfs (package xfsprogs)"},
		"a missing module":    {"n1", "scratch=nvme", "scratch=nvme image=other", "", "modules raid0 of kernel 6.12"},
		"broken, and renamed": {"n2", "swap=1G", "swap=1G", "", "swap has no disk"},
		"broken, other field": {"n1", "scratch=all", "scratch=all rack=r1", "", ""},
		"broken, other image": {"n1", "scratch=all", "scratch=all image=large", "", ""},
		"broken, same reason": {"n1", "scratch=hdd", "scratch=hdd root=tmpfs", "", "does not get ready"},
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

// equalNodes returns a change that adds nodes whose disks wait for a release.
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
		!strings.HasSuffix(warnings[0], "samara disks release 'n[0-19]'") {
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
	if len(notes) != 1 || notes[0].Kind != Refused {
		t.Errorf("got %v, want a note of data that is not released", notes)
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

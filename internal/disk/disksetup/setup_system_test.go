//go:build system

package disksetup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/blockdev"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, input string, command ...string) string {
	t.Helper()
	c := exec.Command(command[0], command[1:]...)
	c.Stdin = strings.NewReader(input)
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	return strings.TrimSpace(string(out))
}

// A node is a loop device, and an image that is an overlay of this machine's root.
type node struct {
	t          *testing.T
	disk, root string
	links      string // in place of /dev/disk
	released   []string
}

func newNode(t *testing.T, sectorSize int) *node {
	t.Helper()
	file := path.Join(t.TempDir(), "disk")
	must(t, errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, 512<<20)))
	hideDeviceMapper(t) // a mapping has a name for the whole machine
	n := &node{t: t, links: t.TempDir()}
	n.disk = run(t, "", "losetup", "--find", "--show", "--partscan", "--sector-size", fmt.Sprint(sectorSize), file)
	t.Cleanup(func() { run(t, "", "losetup", "--detach", n.disk) })

	// Not t.TempDir: after a failure, its removal would go into whatever is still mounted.
	dir, err := os.MkdirTemp("", "disksetup")
	must(t, err)
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { must(t, errors.Join(unmount(dir, unix.MNT_DETACH), os.Remove(dir))) })
	n.root = dir + "/root"
	must(t, errors.Join(os.Mkdir(n.root, 0o755), os.Mkdir(dir+"/upper", 0o755), os.Mkdir(dir+"/work", 0o755)))
	must(t, unix.Mount("overlay", n.root, "overlay", 0, "lowerdir=/,upperdir="+dir+"/upper,workdir="+dir+"/work"))
	n.uninstall("modprobe") // this machine's kernel is left as it is
	t.Cleanup(n.powerOff)
	return n
}

func (n *node) uninstall(program string) {
	if file, ok := findProgram(n.root, program); ok {
		must(n.t, os.Remove(path.Join(n.root, file)))
	}
}

// mounts returns the mount points within the image.
func (n *node) mounts() (points []string) {
	for line := range strings.Lines(sysfs.Text("/proc/self/mountinfo")) {
		if point, ok := strings.CutPrefix(strings.Fields(line)[4], n.root+"/"); ok {
			points = append(points, "/"+point)
		}
	}
	return points
}

func (n *node) powerOff() {
	for _, point := range slices.Backward(n.mounts()) {
		must(n.t, unmount(n.root+point, 0))
	}
	for line := range strings.Lines(sysfs.Text("/proc/swaps")) {
		if device := strings.Fields(line)[0]; strings.HasPrefix(device, n.disk+"p") {
			run(n.t, "", "swapoff", device)
		}
	}
}

// tryPlan takes settings in JSON, with DISK for the path of the disk.
func (n *node) tryPlan(settings string) (diskplan.Plan, error) {
	n.t.Helper()
	var s fleet.Settings
	must(n.t, json.Unmarshal([]byte(strings.ReplaceAll(settings, "DISK", n.disk)), &s))
	found, err := blockdev.Scanner{Only: []string{path.Base(n.disk)}}.Scan(n.t.Context())
	must(n.t, err)
	return diskplan.New(s.DiskLayout(), found, diskplan.Options{Released: n.released})
}

// release releases the data that keeps the node from having some settings. There must be such data.
func (n *node) release(settings string) {
	n.t.Helper()
	n.powerOff()
	plan, err := n.tryPlan(settings)
	if err == nil || len(plan.Unreleased()) == 0 {
		n.t.Fatalf("got the steps %v and %v, want a refusal for want of a release", plan.Steps, err)
	}
	for _, d := range plan.Unreleased() {
		n.released = append(n.released, d.ID)
	}
}

func (n *node) plan(settings string) diskplan.Plan {
	n.t.Helper()
	plan, err := n.tryPlan(settings)
	must(n.t, err)
	links := map[string]string{}
	for link, device := range plan.Links {
		links[path.Join(n.links, strings.TrimPrefix(link, "/dev/disk"))] = device
	}
	plan.Links = links
	return plan
}

func (n *node) boot(settings string) (diskplan.Plan, error) {
	n.t.Helper()
	n.powerOff()
	plan := n.plan(settings)
	for _, table := range plan.Tables {
		must(n.t, Partition(n.t.Context(), table))
	}
	return plan, n.finish(plan)
}

func (n *node) finish(plan diskplan.Plan) error {
	volumes, err := Finish(n.t.Context(), plan, n.root)
	return errors.Join(err, Mount(n.t.Context(), volumes, n.root))
}

// checkTable has sfdisk judge the table, and returns its dump.
func (n *node) checkTable() string {
	n.t.Helper()
	if out := run(n.t, "", "sfdisk", "--verify", n.disk); !strings.Contains(out, "No errors detected") ||
		strings.Contains(out, "corrupt") || strings.Contains(out, "mismatch") {
		n.t.Errorf("sfdisk: %s", out)
	}
	return run(n.t, "", "sfdisk", "--dump", n.disk)
}

const settings = `{"root": "disk", "cache": "DISK", "cache_size": "16MiB", "swap": "16MiB",
	"disks": [{"device": "DISK", "partitions": [{"label": "small", "size_mib": 32}, {"label": "big"}]}],
	"filesystems": [
		{"device": "/dev/disk/by-partlabel/small", "format": "ext4", "path": "/scratch/sub", "label": "sub",
			"mount_options": "noexec,nofail,x-systemd.device-timeout=1s"},
		{"device": "/dev/disk/by-partlabel/big", "format": "xfs", "path": "/scratch",
			"uuid": "00112233-4455-6677-8899-aabbccddeeff"}]}`

func TestDataOutlastsAReboot(t *testing.T) {
	for _, sectorSize := range []int{512, 4096} {
		t.Run(fmt.Sprint(sectorSize), func(t *testing.T) {
			n := newNode(t, sectorSize)
			plan, err := n.boot(settings)
			must(t, err)
			must(t, n.finish(plan))             // as after an error
			must(t, n.finish(n.plan(settings))) // as an agent that restarts while swap is on
			table := n.checkTable()
			if got, want := n.mounts(), []string{"/scratch", "/scratch/sub"}; !slices.Equal(got, want) ||
				strings.Count(table, "name=") != 5 || strings.Contains(table, "attrs=") {
				t.Errorf("got the mounts %v, want %v, and five finished partitions in %s", got, want, table)
			}
			if got := run(t, "", "stat", "-c", "%a", n.root+"/scratch"); got != "755" {
				t.Errorf("a filesystem that is not on the scratch array has the mode %s, want 755", got)
			}
			if got := run(t, "", "findmnt", "-no", "OPTIONS", n.root+"/scratch/sub"); !strings.Contains(got, "noexec") {
				t.Errorf("got the options %s, want noexec", got)
			}
			must(t, os.WriteFile(n.root+"/scratch/data", nil, 0o600))

			link := n.links + "/by-partlabel/"
			declared := fleet.DiskLayout{Filesystems: []fleet.Filesystem{
				{Device: link + "big", Path: n.root + "/scratch"},
				{Device: link + fleet.SwapLabel, Format: "swap"},
			}}
			must(t, Verify(declared))
			n.powerOff()
			must(t, unix.Mount("tmpfs", n.root+"/scratch", "tmpfs", 0, ""))
			if got := fmt.Sprint(Verify(declared)); !strings.Contains(got, "big is not mounted at") ||
				!strings.Contains(got, "is not used as swap") {
				t.Errorf("without the mount and swap: got %s", got)
			}

			plan, err = n.boot(settings)
			must(t, err)
			must(t, Verify(declared))
			must(t, os.Remove(n.root+"/scratch/data"))
			if n.checkTable() != table || slices.ContainsFunc(plan.Volumes, func(v diskplan.Volume) bool {
				return v.Make != (v.Type == "swap")
			}) {
				t.Errorf("the second boot changed something: %v", plan.Steps)
			}
		})
	}
}

const oneFilesystem = `{"filesystems": [{"device": "DISK", "format": "xfs", "path": "/my data"}]}`

func TestScratchIsOpenToAllAtAnyPathAndHidesWhatIsWrittenBeforeMount(t *testing.T) {
	n := newNode(t, 512)
	plan := n.plan(oneFilesystem)
	plan.Volumes[0].Filesystem.Device = fleet.RAID{Name: fleet.ScratchRAID}.Device()
	volumes, err := Finish(t.Context(), plan, n.root)
	must(t, err)
	for range 2 {
		must(t, os.WriteFile(n.root+"/my data/secret", nil, 0o600))
		must(t, Mount(t.Context(), volumes, n.root))
		if got := run(t, "", "find", n.root+"/my data", "-printf", "%m "); got != "1777" {
			t.Errorf("got files with the modes %s, want only the root with 1777", got)
		}
		must(t, Unmount(volumes, n.root))
	}
}

func TestFilesystemThatHasFailedIsLacking(t *testing.T) {
	n := newNode(t, 512)
	plan, err := n.boot(oneFilesystem)
	must(t, err)
	f := fleet.Filesystem{Device: n.disk, Path: n.root + "/my data"}
	defer func() { must(t, unmount(f.Path, 0)) }()
	want := func(fault string) {
		t.Helper()
		got := fmt.Sprint(Verify(fleet.DiskLayout{Filesystems: []fleet.Filesystem{f}}))
		if !strings.Contains(got, fault) {
			t.Errorf("got %s, want %s", got, fault)
		}
	}
	want("<nil>")
	masks := t.TempDir()
	must(t, Mask([]fleet.Filesystem{plan.Volumes[0].Filesystem}, n.root, masks))
	if got := run(t, "", "ls", masks); got != "" {
		t.Errorf("what is mounted is masked: %s", got)
	}
	run(t, "", "mount", "-o", "remount,ro", f.Path)
	want("is read-only")
	f.MountOptions = "ro"
	want("<nil>")
	run(t, "", "xfs_io", "-x", "-c", "shutdown", f.Path)
	want("has failed")
}

// A watchedDisk calls a function whenever a reset would leave something new on it.
type watchedDisk struct {
	*os.File
	synced func()
}

func (w watchedDisk) Sync() error {
	defer w.synced()
	return w.File.Sync()
}

func TestHalfWrittenTableIsNeverForeign(t *testing.T) {
	n := newNode(t, 512)
	must(t, withDevice(n.disk, os.O_RDWR, func(f *os.File) error {
		ones := bytes.Repeat([]byte{0xff}, 8<<20)
		_, head := f.WriteAt(ones, 0)
		_, tail := f.WriteAt(ones, 504<<20)
		return errors.Join(head, tail, f.Sync(), writeTable(watchedDisk{f, func() { n.plan(settings) }},
			n.plan(settings).Tables[0]))
	}))
	// A reset while the primary copy is written.
	run(t, "torn", "dd", "of="+n.disk, "seek=2", "conv=fsync")
	_, err := n.boot(settings)
	must(t, err)
	n.checkTable()
}

func TestHalfMadeFilesystemIsMadeAgain(t *testing.T) {
	n := newNode(t, 512)
	const mkfs = "#!/bin/sh\nfor device; do :; done\necho half >$device\necho power cut\nexit 1\n"
	must(t, os.WriteFile(n.root+"/usr/local/sbin/mkfs.xfs", []byte(mkfs), 0o755))
	if _, err := n.boot(settings); err == nil || !strings.Contains(err.Error(), "power cut") {
		t.Fatalf("got %v, want the output of mkfs", err)
	}
	n.uninstall("mkfs.xfs")
	_, err := n.boot(settings)
	must(t, err)
}

func TestMissingProgramFormatsNothing(t *testing.T) {
	n := newNode(t, 512)
	n.uninstall("mkfs.ext4")
	_, err := n.boot(settings)
	if !errors.Is(err, ErrNoProgram) || !strings.Contains(err.Error(), "mkfs.ext4 (package e2fsprogs)") {
		t.Errorf("got %v, want the program and its package", err)
	}
	if got := run(t, "", "wipefs", n.disk+"p1", n.disk+"p2", n.disk+"p3"); got != "" {
		t.Errorf("got signatures: %s", got)
	}
}

func TestTableOfAnotherProgramIsKeptUntilItDiffers(t *testing.T) {
	const theirs = `{"disks": [{"device": "DISK", "wipe_table": true, "partitions": [{"label": "LABEL"}]}],
		"filesystems": [{"device": "DISKp1", "format": "ext4", "path": "/data"}]}`
	n := newNode(t, 512)
	run(t, "label: gpt\nname=a\n", "sfdisk", "--no-reread", "--no-tell-kernel", n.disk)
	run(t, "", "mkfs.ext4", "-F", "-E", "offset=1048576", "-L", "old", n.disk, "64M")
	table := n.checkTable()
	for _, c := range []struct {
		label string
		kept  bool
	}{{"a", true}, {"b", false}} {
		if !c.kept {
			n.release(strings.ReplaceAll(theirs, "LABEL", c.label))
		}
		_, err := n.boot(strings.ReplaceAll(theirs, "LABEL", c.label))
		must(t, err)
		signature := run(t, "", "blkid", "--probe", n.disk+"p1")
		if strings.Contains(signature, `LABEL="old"`) != c.kept || (n.checkTable() == table) != c.kept {
			t.Errorf("partition %s: got %s in %s, want the old ones: %t", c.label, signature, n.checkTable(), c.kept)
		}
	}
	const whole = `{"filesystems": [{"device": "DISK", "format": "ext4", "path": "/data", "wipe": true}]}`
	n.release(whole)
	_, err := n.boot(whole)
	must(t, err)
	if got := run(t, "", "wipefs", "--noheadings", "--output=TYPE", n.disk); got != "ext4" {
		t.Errorf("the whole disk has the signatures %q, want ext4 alone", got)
	}
}

func TestOnlyWhatWasMadeToBeEmptiedIsErasedWithoutARelease(t *testing.T) {
	const partition = `"disks": [{"device": "DISK", "partitions": [{"label": "a"}]}],`
	for name, c := range map[string]struct{ disks, device, format string }{
		"a whole disk with xfs":  {"", "DISK", "xfs"},
		"a whole disk with ext4": {"", "DISK", "ext4"},
		"a partition":            {partition, "DISKp1", "ext4"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, 512)
			const text = `{%s "filesystems": [{"device": %q, "format": %q, "path": "/data", "wipe": %t}]}`
			wiped := fmt.Sprintf(text, c.disks, c.device, c.format, true)
			bootsEmpty := func() {
				t.Helper()
				_, err := n.boot(wiped)
				must(t, err)
				must(t, os.Mkdir(n.root+"/data/job", 0o700))
				found, err := blockdev.Scanner{Only: []string{path.Base(n.disk)}}.Scan(t.Context())
				must(t, err)
				f := fleet.Filesystem{Device: strings.ReplaceAll(c.device, "DISK", n.disk)}
				n.released = diskplan.EmptiedBy(f, found) // as a controller does
			}
			for range 2 {
				_, err := n.boot(fmt.Sprintf(text, c.disks, c.device, c.format, false))
				must(t, err)
				n.released = nil
				n.release(wiped) // what was kept
				bootsEmpty()
				bootsEmpty()
			}
			n.powerOff()
			run(t, "", "mkfs.ext4", "-q", "-F", strings.ReplaceAll(c.device, "DISK", n.disk))
			n.release(wiped) // what somebody else has made since
			bootsEmpty()
		})
	}
}

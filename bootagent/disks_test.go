package bootagent

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/blockdev"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// newNodeWithDisks returns a node with these settings. It has its mounts while the file scratch exists.
func newNodeWithDisks(t *testing.T, s fleet.Settings) *watchedNode {
	n := newWatchedNode(t)
	n.mount()
	n.write("sys/block/loop0/size", "0")
	n.machine.owned, n.manifest.Disks = true, s.DiskLayout()
	n.inventory.scanner = blockdev.Scanner{Sys: n.dir + "/sys", Dev: n.dir + "/dev", Proc: n.dir + "/proc"}
	n.disks.verify = func(fleet.DiskLayout) error {
		_, err := os.Stat(n.dir + "/scratch")
		return err
	}
	return n
}

// addNVMe adds a drive of 4 MiB that begins with data.
func (n *watchedNode) addNVMe(number int, data string) {
	name := fmt.Sprintf("nvme%dn1", number)
	n.write("dev/"+name, data+strings.Repeat("\x00", 4<<20-len(data)))
	for file, text := range map[string]string{"size": "8192", "device/transport": "pcie", "device/serial": name} {
		n.write("sys/block/"+name+"/"+file, text)
	}
	n.write("sys/kernel/uevent_seqnum", name)
}

func TestNodeWaitsForDisksThatMayStillCome(t *testing.T) {
	// The second drive appears while its controller starts, or unannounced.
	for name, c := range map[string]struct {
		scratch, controller string
		appears             time.Duration
		want                int
	}{
		"nothing is missing":             {"nvme", "live", time.Second, 1},
		"a controller starts":            {"nvme", "connecting", 2 * missingTimeout, 2},
		"a controller never starts":      {"nvme", "connecting", time.Hour, 1},
		"a declared disk is late":        {"nvme,count=2", "live", missingTimeout / 2, 2},
		"a declared disk does not exist": {"serial=nvme1n1", "live", time.Hour, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNodeWithDisks(t, fleet.Settings{Scratch: c.scratch})
			n.addNVMe(0, "")
			n.write("sys/class/nvme/nvme1/state", c.controller)
			began := time.Now()
			found, err := n.inventory.findDisks(n.ctx, func() {
				if sysfs.Text(n.dir, "sys/class/nvme/nvme1/state") == "live" && time.Since(began) > c.appears {
					n.addNVMe(1, "")
				} else if time.Since(began) > c.appears {
					n.write("sys/class/nvme/nvme1/state", "live") // its namespaces follow
				}
			})
			if err != nil || len(found.Disks) != c.want {
				t.Errorf("%s: got %d disks, %v, want %d", name, len(found.Disks), err, c.want)
			}
		})
	}
}

func TestMembersOfArraysAndDisksOfWipesAreWaitedFor(t *testing.T) {
	member := fleet.DiskContent{Type: fleet.ContentRAID, Label: fleet.ScratchRAID, UUID: "1", Members: 2}
	disk := func(serial string) fleet.FoundDisk {
		return fleet.FoundDisk{Serial: serial, Partitions: []fleet.FoundPartition{{Content: member}}}
	}
	for name, m := range map[string]fleet.Manifest{
		"an array": {Disks: fleet.Settings{Scratch: "all"}.DiskLayout()},
		"a wipe":   {Wipe: &fleet.WipeOrder{Disks: []fleet.WipeDisk{{Serial: "B"}}}},
	} {
		both := []fleet.FoundDisk{disk("A"), disk("B")}
		if !lacksDisks(m, fleet.DiskInventory{Disks: both[:1]}) || lacksDisks(m, fleet.DiskInventory{Disks: both}) {
			t.Errorf("%s: want a disk to be lacking without B, and only then", name)
		}
	}
}

func TestMissingCacheLetsTheNodeBootIntoRAM(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodeWithDisks(t, fleet.Settings{Root: fleet.RootDisk, Cache: "nvme"})
		noError(t, n.disks.partition(n.ctx, func() {}))
		n.write("scratch", "")
		n.boot()
		n.want("without the cache", "healthy ready")
		cache, _ := n.disks.cacheDevices()
		got := n.report().Disks
		if cache != "" || got.Root != fleet.RootOverlay || !strings.Contains(got.Fallback, "nvme") {
			t.Errorf("got the cache %q and %+v", cache, got)
		}
	})
}

func TestRefusedLayoutKeepsTheNodeFromBeingReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodeWithDisks(t, fleet.Settings{Scratch: "nvme"})
		n.manifest.Node = "n7"
		n.addNVMe(0, "XFSB")
		err := n.disks.partition(n.ctx, func() {})
		if err == nil || n.disks.formatStep().Needed() {
			t.Fatalf("got %v and the plan %+v, want a refusal", err, n.disks.plan)
		}
		if advice := "samara node wipe n7 --serial"; !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v, want the advice %s", err, advice)
		}
		n.disks.fail(err)
		n.write("scratch", "")
		n.boot()
		n.pass()
		n.want("although something is mounted", "quarantined")
		if r := n.report(); !strings.Contains(r.Disks.Failure, "xfs") || !strings.Contains(r.Health.Failure, "xfs") {
			t.Errorf("the reason is missing in %+v or %+v", r.Disks, r.Health)
		}
		if err := new(disks).inherit(&n.disks); err == nil {
			t.Error("a soft reboot is to follow, which cannot repair that")
		}
	})
}

func TestNodeIsQuarantinedWhileItLacksItsMounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodeWithDisks(t, fleet.Settings{Scratch: "nvme"})
		n.manifest.Checks = fleet.HealthChecks{Commands: map[string]string{"site": n.logs("check")}, Timeout: time.Hour}
		n.boot()
		n.pass()
		n.want("while systemd may still mount", "")
		time.Sleep(linkTimeout)
		n.want("without the mount", "quarantined")
		n.write("scratch", "")
		n.pass()
		n.want("with the mount", "healthy ready check")
		noError(t, os.Remove(n.dir+"/scratch"))
		n.pass()
		n.want("after an unmount", "quarantined ready check")
		n.write("scratch", "")
		n.pass()
		n.want("with the mount again", "healthy ready check")
		if got := n.report().Disks.Failure; got != "" {
			t.Errorf("the node still reports %q", got)
		}
	})
}

func TestFailureToFormatLastsForTheBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodeWithDisks(t, fleet.Settings{Scratch: "nvme"})
		n.disks.newRoot, n.disks.plan.Arrays = t.TempDir(), []diskplan.Array{{Name: fleet.ScratchRAID}} // without mdadm
		_, err := n.disks.format(n.ctx)
		noError(t, err)
		n.boot()
		n.write("scratch", "")
		n.pass()
		n.want("after a repair by hand", "quarantined")
	})
}

func TestInitIsKeptFromLocalDisksAfterAFailure(t *testing.T) {
	n := newNodeWithDisks(t, fleet.Settings{Scratch: "nvme", Swap: "1MiB", Filesystems: []fleet.Filesystem{
		{Device: "/dev/nvme7n1", Path: "/link"}, {Device: "/dev/mapper/lun", Path: "/shared"},
	}})
	n.disks.newRoot = t.TempDir()
	noError(t, os.Symlink("/var/data", n.disks.newRoot+"/link"))
	n.addNVMe(7, "")
	if n.disks.mount(n.ctx); !errors.Is(os.Remove(n.disks.maskDir()), os.ErrNotExist) {
		t.Error("units are masked without a failure")
	}
	n.manifest.Wipe = &fleet.WipeOrder{ID: "w1", Failure: "earlier"}
	n.disks.fail(n.disks.partition(n.ctx, func() {}))
	n.disks.mount(n.ctx)
	for unit, want := range map[string]string{
		"scratch.mount": os.DevNull, "var-data.mount": os.DevNull, "shared.mount": "",
		`dev-disk-by\x2dpartlabel-samara\x2dswap.swap`: os.DevNull,
	} {
		if got, _ := os.Readlink(n.dir + "/run/systemd/system.control/" + unit); got != want {
			t.Errorf("%s leads to %q, want %q", unit, got, want)
		}
	}
}

func TestInventoryIsSentOnceAndReadOnlyAfterAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodeWithDisks(t, fleet.Settings{})
		n.addNVMe(0, "")
		n.boot()
		first := n.report()
		if first.Inventory == nil || len(first.Inventory.Disks) != 1 || first.Disks.Inventory == "" {
			t.Fatalf("the node is ready with the inventory %+v", first.Inventory)
		}
		n.addNVMe(0, "what only a read finds")
		n.pass()
		if r := n.report(); r.Inventory != nil || r.Disks != first.Disks {
			t.Errorf("after a uevent of another device: got %+v, %+v", r.Disks, r.Inventory)
		}
		if n.inventory.want(); n.report().Inventory == nil || n.report().Inventory != nil {
			t.Error("a request is not met exactly once")
		}
		<-n.inventory.rescan(n.ctx, true)
		if r := n.report(); r.Inventory == nil || r.Inventory.Disks[0].Content.Type != fleet.ContentUnknown {
			t.Errorf("after an inspection: got %+v", r.Inventory)
		}
		n.addNVMe(1, "")
		n.pass()
		if r := n.report(); r.Inventory == nil || len(r.Inventory.Disks) != 2 {
			t.Errorf("after a new disk: got %+v", r.Inventory)
		}
	})
}

func TestNoDisksAreReportedOnlyIfDriversWereLoaded(t *testing.T) {
	n := newNodeWithDisks(t, fleet.Settings{})
	if <-n.inventory.rescan(n.ctx, true); n.report().Inventory != nil {
		t.Error("a node without udev reports that it has no disks")
	}
	n.write("run/udev/control", "")
	if <-n.inventory.rescan(n.ctx, true); n.report().Inventory == nil {
		t.Error("a node with udev reports nothing")
	}
}

func TestLargeInventoryIsSentOnRequestOnly(t *testing.T) {
	for name, c := range map[string]struct{ local, remote, unasked, asked int }{
		"a few disks":     {16, 2, 18, 18},
		"a hundred disks": {100, 2, 0, 102},
		"a SAN":           {2, 1000, 2, 2},
		"too many disks":  {1000, 0, 0, 0},
	} {
		var i inventory
		var found fleet.DiskInventory
		for at := range c.local + c.remote {
			remote := map[bool]string{true: "iSCSI"}[at >= c.local]
			found.Disks = append(found.Disks, fleet.FoundDisk{Model: strings.Repeat("x", 800), Remote: remote})
		}
		sent := func() int {
			var r fleet.Report
			if i.addTo(&r); r.Inventory == nil {
				return 0
			}
			return len(r.Inventory.Disks)
		}
		i.set(found)
		unasked := sent()
		if i.want(); unasked != c.unasked || sent() != c.asked {
			t.Errorf("%s: got %d disks unasked, want %d, and %d on request", name, unasked, c.unasked, c.asked)
		}
	}
}

func TestReadyComesWithTheInventoryAndThePrefetchStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodeWithDisks(t, fleet.Settings{})
		n.addNVMe(0, "")
		n.manifest.Wipe = &fleet.WipeOrder{ID: "w1"}
		steps := n.readySteps()
		if _, err := steps[len(steps)-1].Do(n.ctx); err != nil {
			t.Fatal(err)
		}
		if r := n.report(); r.Inventory == nil || n.report().Prefetch.Store == "" {
			t.Errorf("got the inventory %v, and %+v", r.Inventory, n.report().Prefetch)
		}
	})
}

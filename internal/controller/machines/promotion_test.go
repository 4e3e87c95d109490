package machines

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A keptDisk is a journal in which each node has one disk, which is full of a filesystem that Samara has made.
type keptDisk struct{ *observe.Journal }

func (keptDisk) Inventory(string) (fleet.DiskInventory, time.Time, bool) {
	const size = 1 << 40
	data := fleet.FoundPartition{
		Number: 1, Label: "data", Start: 1 << 20, Size: size - 2<<20, GUID: fleet.OwnGUIDPrefix + "2",
		Attributes: diskplan.Disposable, Content: fleet.DiskContent{Type: "xfs", UUID: fleet.OwnGUIDPrefix + "3"},
	}
	disk := fleet.FoundDisk{
		Name: "sda", Serial: "S", Size: size, SectorSize: 512, Partitions: []fleet.FoundPartition{data},
		Content: fleet.DiskContent{Type: fleet.ContentGPT, UUID: fleet.OwnGUIDPrefix + "1"},
	}
	return fleet.DiskInventory{Disks: []fleet.FoundDisk{disk}}, time.Time{}, true
}

// The node n2 refuses its layout for as long as its image is too large for its cache. With a smaller one it would
// partition its disk anew, and so lose the filesystem that it has kept so far.
func TestARolloutLeavesAPromotionThatErasesDataToAPerson(t *testing.T) {
	for size, promoted := range map[int64]bool{1 << 20: false, 3 << 30: true} {
		n1, n2 := fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}
		n1.Image, n2.Image = fleet.ImageRef{Name: "debian"}, fleet.ImageRef{Name: "debian"}
		n2.Root, n2.Cache, n2.CacheSize = fleet.RootDisk, "serial=S", "1G"
		n2.Disks = []fleet.Disk{
			{Device: "/dev/sda", WipeTable: new(true), Partitions: []fleet.Partition{{Label: "new", Number: 1}}},
		}
		state := statetest.Cluster(t, fleet.EnableDisks{Enabled: true}, fleet.Put(n1, n2))
		_, large, _ := state.ImageVersion(n1.Image)
		large.Number, large.Root = 0, fleet.Blob{Digest: fleet.Digest{2}, Size: 2 << 30}
		next := large
		next.Root = fleet.Blob{Digest: fleet.Digest{3}, Size: size}
		one := fleet.Rollout{Name: "r", Waves: [][]string{{"n1"}}, Timeout: time.Hour, Promote: true}
		one.Image = fleet.ImageRef{Name: "debian", Version: 3}
		store := &leadingStore{}
		store.log.Reset(statetest.Apply(t, state,
			&fleet.AddImageVersion{Image: "debian", Holders: []string{"head1"}, Version: large},
			&fleet.AddImageVersion{Image: "debian", Holders: []string{"head1"}, Version: next, Stage: true},
			fleet.StartRollout{Rollout: one}, fleet.StepRollout{Name: "r", Begin: 1}))
		journal := keptDisk{observe.New(func(fleet.MAC) (string, bool) { return "", false }, time.Now)}
		view := monitor.NewView(monitor.Sources{
			State: store.State, Now: time.Now, Journal: journal, Epoch: NewEpoch("e", time.Now).Name,
		})
		power := NewPower(store.State, journal.Journal, openTestEvents(t), nil)
		r := NewRollouts(store, view, power, "head1", slog.New(slog.DiscardHandler))

		one, _ = store.State().Rollout("r")
		last := fleet.StepRollout{Name: "r", State: fleet.RolloutDone}
		r.commit(t.Context(), nil, one, last, view.Operations(store.State()))
		image, _ := store.State().Image("debian")
		one, _ = store.State().Rollout("r")
		saysWhy := strings.Contains(one.Reason, "node n2 erases data")
		if one.State != fleet.RolloutDone || (image.Current == 3) != promoted || saysWhy == promoted {
			t.Errorf("an image of %d bytes: the rollout is %s (%s), and version %d is current; want it promoted: %t",
				size, one.State, one.Reason, image.Current, promoted)
		}
	}
}

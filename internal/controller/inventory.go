package controller

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// This file gives each controller the inventory of all machines, and keeps it on disk.

const (
	inventoryName   = "hardware" // The file has this name in a controller's directory.
	inventoryFormat = 15         // Controllers answer api.PeerHardware from this format on.

	inventoryInterval = time.Second
	readingsTimeout   = 30 * time.Second // Another controller has this long to send one page.

	// inventoryUpkeep is the time between two saves if only the times of readings have changed, and between two removals
	// of what no node needs any more.
	inventoryUpkeep = 10 * time.Minute
)

// openInventory loads the inventory that this controller has saved.
func (s *services) openInventory(cluster fleet.Cluster) error {
	s.inventory = inventory.NewStore(s.state, time.Now)
	s.inventory.Present = s.journal.Present
	path := s.dir.path(inventoryName)
	file, err := os.Open(path)
	if err == nil {
		err = errors.Join(s.inventory.Load(file, cluster.ID), file.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.Logger.Warn("cannot read all of the saved inventory, fetching it again", "file", path, "err", err)
	}
	epoch := identity.NewID() // the cursors of another process are void
	s.handle(api.RouteList{
		api.PeerHardware.Bind(func(_ context.Context, r *api.Request, _ api.None) (api.Readings, error) {
			number, _ := strings.CutPrefix(r.Param(api.AfterParam), epoch+".")
			after, _ := strconv.ParseUint(number, 10, 64) // 0 for any other cursor
			batch, next := s.inventory.Since(after)
			return api.Readings{Batch: batch, Next: fmt.Sprintf("%s.%d", epoch, next)}, nil
		}),
	})
	s.run("inventories of other controllers", s.mergeInventories)
	s.run("saving of the inventory", func(ctx context.Context) error { return s.saveInventory(ctx, path, cluster.ID) })
	return nil
}

// mergeInventories fetches the readings of the other controllers, and follows the changes of nodes, until ctx ends.
func (s *services) mergeInventories(ctx context.Context) error {
	var followed fleet.Revision
	for upkeep := time.Now(); retry.Sleep(ctx, inventoryInterval) == nil; {
		for _, peer := range s.peers.alive() {
			if peer.Heartbeat.Format >= inventoryFormat {
				s.fetchReadings(ctx, peer)
			}
		}
		s.inventory.Assess() // for the answers to reports
		edit := s.state().LastEdit()
		if all, _ := s.inventory.Changes(); all == 0 || edit == followed && time.Since(upkeep) < inventoryUpkeep {
			continue
		}
		// After a consistent read, the replica has every node that a merged reading can be about.
		limited, cancel := context.WithTimeout(ctx, inventoryInterval)
		if _, err := s.store.Read(limited, fleet.Linearizable); err == nil {
			s.inventory.Follow()
			followed, upkeep = edit, time.Now()
		}
		cancel()
	}
	return nil
}

// fetchReadings merges the new readings of another controller. Heartbeats log why a controller does not answer.
func (s *services) fetchReadings(ctx context.Context, peer peerStatus) {
	for {
		stored, _ := s.readingCursors.LoadOrStore(peer.ID, "")
		limited, cancel := context.WithTimeout(ctx, readingsTimeout)
		page, err := s.peers.client.Readings(limited, peer.address(), stored.(string))
		cancel()
		if err != nil || len(page.Readings)+len(page.Contacts) == 0 {
			return
		}
		s.inventory.Merge(page.Batch)
		s.readingCursors.Store(peer.ID, page.Next)
	}
}

// askLeaderToRefresh is machines.Hardware.AskLeader.
func (s *services) askLeaderToRefresh(
	ctx context.Context, r api.RefreshHardwareRequest, progress func(api.Progress),
) ([]power.Result, error) {
	leader := s.store.Status().Leader
	for _, peer := range s.peers.alive() {
		if peer.ID == leader && peer.Heartbeat.Format >= inventoryFormat {
			results, err := s.peers.client.RefreshHardware(ctx, peer.address(), r, progress)
			s.fetchReadings(ctx, peer)
			return results, err
		}
	}
	return nil, fleet.ErrUnavailable
}

// saveInventory writes the inventory when it has changed, until ctx ends, and once more then. No error of the disk ends
// a controller.
func (s *services) saveInventory(ctx context.Context, path, cluster string) error {
	savedAll, savedFacts := s.inventory.Changes()
	saved, failed := time.Now(), false
	for pause, ended := inventoryInterval, false; !ended; {
		ended = retry.Sleep(ctx, pause) != nil
		all, facts := s.inventory.Changes()
		if facts == savedFacts && (all == savedAll || !ended && time.Since(saved) < inventoryUpkeep) {
			continue
		}
		began := time.Now()
		err := atomicfile.Write(path, 0o600, func(w io.Writer) error { return s.inventory.Save(w, cluster) })
		pause = min(max(inventoryInterval, idlePerWork*time.Since(began)), time.Minute)
		if err == nil {
			savedAll, savedFacts, saved = all, facts, time.Now()
		} else if !failed {
			s.Logger.Warn("cannot save the inventory, retrying", "file", path, "err", err)
		}
		failed = err != nil
	}
	return nil
}

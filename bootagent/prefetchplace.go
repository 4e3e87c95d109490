package bootagent

// This file decides where a prefetch keeps the next image, and hands it to a soft reboot.

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/delta"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

const minMemoryMargin = 128 << 20 // see checkRoom

// A prefetchPlace is where a prefetch writes the next image.
type prefetchPlace struct {
	file   seeder.File
	resume bool          // file may have a part of the image
	base   download.Base // is set only for a slot in the cache

	inRAM *os.File // has what was written to file; nil for a slot
	needs int64    // the bytes of RAM that it will have in the end
}

// openPlace returns the place for the next image.
func (p *prefetch) openPlace(ctx context.Context, blob fleet.Blob) (prefetchPlace, error) {
	if cache := p.image.cache; cache != nil {
		slot, err := cache.Place(blob, p.manifest.Root.Digest)
		if err != nil {
			return prefetchPlace{}, err
		}
		return prefetchPlace{file: slot, resume: !slot.Replaces(), base: p.image.base(blob)}, nil
	}
	reuse := p.mapFromRunning(ctx, blob)
	place := prefetchPlace{needs: reuse.Missing()}
	if err := p.checkRoom(place.needs, 0, 1); err != nil {
		return place, err
	}
	// A file without a name needs no mount, and its memory is free once it is closed, also if the agent dies.
	fd, err := unix.MemfdCreate("samara-next-image", unix.MFD_CLOEXEC)
	if err != nil {
		return place, fmt.Errorf("create a file in RAM: %w", err)
	}
	f := os.NewFile(uintptr(fd), "the next image")
	if err := download.InterleaveFile(f, blob.Size); err != nil {
		p.log.Warn("cannot spread the next image over the NUMA nodes", "err", err)
	}
	p.setFile(f, blob)
	place.file, place.inRAM = f, f
	if place.needs < blob.Size {
		// The node seeds the other pieces from the image that it runs. The soft reboot copies them into f.
		place.file, place.resume = delta.NewFile(reuse, p.image.file, f), true
	}
	return place, nil
}

// mapFromRunning returns what the image in RAM has of another one. The map is empty if that is not known.
func (p *prefetch) mapFromRunning(ctx context.Context, blob fleet.Blob) delta.Map {
	if p.image.isKept() {
		m, err := download.FetchMap(ctx, p.controllers, p.manifest.Root, blob)
		if err == nil {
			return m
		}
		p.log.Info("cannot reuse the running image, prefetching all of the next one", "err", err)
	}
	return delta.Map{New: blob}
}

// checkRoom returns an error unless the rest of an image, of which RAM holds some bytes, leaves a margin free: a tenth
// of the RAM and at least minMemoryMargin, divided by a number.
func (p *prefetch) checkRoom(size, held, divisor int64) error {
	total, available, err := p.memory()
	if err != nil {
		return err
	}
	if margin := max(total/10, minMemoryMargin); available-max(size-held, 0) < margin/divisor {
		// Without the available bytes, which differ: machines that are alike report the same failure.
		return fmt.Errorf("too little RAM is free for %d MiB and a margin of %d MiB", size>>20, margin>>20)
	}
	return nil
}

// allocated returns the bytes of RAM that a file takes, or 0 if that is not known.
func allocated(f *os.File) int64 {
	var stat unix.Stat_t
	_ = unix.Fstat(int(f.Fd()), &stat)
	return stat.Blocks * 512
}

// handOverPrefetch gives the file in RAM to the agent of a soft reboot, or else frees it. The swarm must be closed.
func (a *agent) handOverPrefetch() {
	if a.successor != nil {
		a.successor.prefetch.setFile(a.prefetch.takeFile())
	}
	a.prefetch.setFile(nil, fleet.Blob{})
}

// adoptPrefetch makes the file that the boot before has prefetched the image's, if it is of that image, and frees it
// otherwise. It returns the bytes of RAM that the image has by that.
func (i *image) adoptPrefetch() int64 {
	f, blob := i.takePrefetch()
	if f == nil {
		return 0
	}
	if blob != i.manifest.Root || i.slot != nil {
		_ = f.Close() // nobody reads it again
		return 0
	}
	i.file, i.resume, i.prefetched = f, true, true
	return min(allocated(f), blob.Size)
}

// linkPrefetch gives an adopted file the name by which it is mounted.
func (i *image) linkPrefetch() error {
	err := os.Symlink(fmt.Sprintf("/proc/self/fd/%d", i.file.Fd()), i.fileName())
	if err != nil && !errors.Is(err, os.ErrExist) { // from an earlier attempt
		return fmt.Errorf("name the prefetched image: %w", err)
	}
	return nil
}

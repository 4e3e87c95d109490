package bootagent

import (
	"cmp"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// disks is what this boot did with the local disks. Its methods may be called from any goroutine.
type disks struct {
	mu              sync.Mutex
	status          fleet.DiskStatus
	cache, writable string
}

// cacheDevices returns the partitions of the root mode disk, or "" if the node is to boot into RAM.
func (d *disks) cacheDevices() (cache, writable string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cache, d.writable
}

// setRoot records the mode that the node runs in, and why that is not the mode of its manifest. An empty fallback keeps
// the reason that is recorded.
func (d *disks) setRoot(mode fleet.RootMode, fallback string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.status.Root, d.status.Fallback = mode, cmp.Or(clip(fallback), d.status.Fallback)
}

// fail records why the disks are not as declared, unless a reason is recorded. The node then boots, but is not ready.
func (d *disks) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.status.Failure = cmp.Or(d.status.Failure, clip(err.Error()))
}

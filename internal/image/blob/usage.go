package blob

import (
	"cmp"
	"math"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// SharedBytes returns by how much the sizes of some blobs exceed their space on the disk, because they share blocks
// with each other. Blobs that are missing, and file systems that do not say where files are, count as sharing nothing.
func (s *Store) SharedBytes(blobs []fleet.Blob) (shared int64) {
	var all []extent
	for _, b := range blobs {
		all = append(all, s.sharedExtents(b.Digest)...)
	}
	slices.SortFunc(all, func(a, b extent) int { return cmp.Compare(a.physical, b.physical) })
	var covered uint64 // the end of the extents so far
	for _, e := range all {
		end := e.physical + e.length
		if e.physical < covered {
			shared += int64(min(end, covered) - e.physical)
		}
		covered = max(covered, end)
	}
	return shared
}

// An extent is a struct fiemap_extent, and an extentMap a struct fiemap (Documentation/filesystems/fiemap.rst).
type extent struct {
	logical, physical, length uint64
	_                         [2]uint64
	flags                     uint32
	_                         [3]uint32
}

type extentMap struct {
	start, length       uint64
	_, mapped, count, _ uint32
	extents             [512]extent
}

// Constants of linux/fs.h and linux/fiemap.h.
const (
	ioctlFiemap   = 0xc020660b
	extentUnknown = 0x2
	extentEncoded = 0x8 // such as compressed: its length is not that on the disk
	extentShared  = 0x2000
)

// sharedExtents returns the parts of a blob that are also parts of some other file, as far as it can find them.
func (s *Store) sharedExtents(d fleet.Digest) (found []extent) {
	f, err := s.openFile(d)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // it was read only
	for m := new(extentMap); ; {
		m.length, m.count = math.MaxInt64-m.start, uint32(len(m.extents))
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlFiemap, uintptr(unsafe.Pointer(m)))
		if errno != 0 || m.mapped == 0 {
			return found
		}
		for _, e := range m.extents[:m.mapped] {
			if e.flags&(extentShared|extentUnknown|extentEncoded) == extentShared {
				found = append(found, e)
			}
			m.start = e.logical + e.length
		}
	}
}

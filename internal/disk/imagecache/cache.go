// Package imagecache keeps up to two images in a raw partition: one at its front and one at its back, so that any two
// fit whose sum does.
//
// A header names the images, but only as a hint. The package verifies nothing: the user of a Slot compares every piece
// with its sum (download.Config.Resume).
package imagecache

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// alignment is that of slots, and the room for the header. No sector or page is larger, so slots share none.
const alignment = 64 << 10

func align(size int64) int64 { return (size + alignment - 1) &^ (alignment - 1) }

// ErrNoRoom means that an image does not fit into the cache.
var ErrNoRoom = errors.New("no room in the image cache")

// ErrUnreadable means that a read has failed. Writing to the same place may mend that.
var ErrUnreadable = errors.New("the disk cannot be read")

// A Cache is an open partition. Its methods are safe for concurrent use.
type Cache struct {
	device *os.File

	mu     sync.Mutex
	header header // as the device should have it
}

// The sides of a cache.
const (
	front = iota
	back
)

// A header starts the partition, in big-endian order and followed by its SHA-256.
type header struct {
	Magic  [8]byte
	End    int64         // of the back slot
	Images [2]fleet.Blob // by side; zero if unknown
	Latest uint8         // the side that was placed last
}

const magic = "samcach1"

// Open opens a partition for this process alone. It writes nothing, and accepts any content.
func Open(device string) (*Cache, error) {
	f, err := os.OpenFile(device, os.O_RDWR|unix.O_EXCL, 0)
	if err != nil {
		return nil, fmt.Errorf("open the image cache: %w", err)
	}
	c := &Cache{device: f}
	if err := c.readHeader(); err != nil {
		return nil, errors.Join(fmt.Errorf("open the image cache: %w", err), f.Close())
	}
	return c, nil
}

// Close closes the partition, and with it all slots. Loop devices stay.
func (c *Cache) Close() error { return c.device.Close() }

func (c *Cache) readHeader() error {
	size, err := c.device.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	raw := make([]byte, binary.Size(c.header)+sha256.Size)
	_, _ = c.device.ReadAt(raw, 0) // a header that cannot be read is a damaged one
	c.header = parseHeader(raw, size&^(alignment-1))
	return nil
}

// parseHeader returns the header of a cache that ends at end. It names no image unless raw is intact and fits.
func parseHeader(raw []byte, end int64) header {
	blank := header{Magic: [8]byte([]byte(magic)), End: end, Latest: back}
	var h header
	if _, err := binary.Decode(raw, binary.BigEndian, &h); err != nil || !bytes.Equal(h.encode(), raw) {
		return blank
	}
	first, second := h.Images[front].Size, h.Images[back].Size
	if h.Magic != blank.Magic || h.End != end || h.Latest > back ||
		min(first, second) < 0 || max(first, second) > end || !h.fits(first, second) {
		return blank
	}
	return h
}

func (h header) encode() []byte {
	raw, _ := binary.Append(nil, binary.BigEndian, h) // fails only for types without a fixed size
	sum := sha256.Sum256(raw)
	return append(raw, sum[:]...)
}

func (h header) fits(first, second int64) bool { return alignment+align(first)+align(second) <= h.End }

func (h header) offset(side int, size int64) int64 {
	if side == front {
		return alignment
	}
	return h.End - align(size)
}

// Place returns the slot that holds blob, or a part of it, or else one for it. That replaces the image that was placed
// earlier, or both if it needs the room, but none in keep. Slots of replaced images must not be used any more.
// The error is ErrNoRoom, or one of the disk.
func (c *Cache) Place(blob fleet.Blob, keep ...fleet.Digest) (*Slot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.header
	if blob.Size <= 0 || blob.Size > h.End || !h.fits(blob.Size, 0) {
		return nil, c.noRoom(blob, "")
	}
	// From here on, reads must show the disk and not an earlier copy in RAM.
	_ = unix.Fadvise(int(c.device.Fd()), 0, 0, unix.FADV_DONTNEED)
	kept := func(side int) bool { return h.Images[side].Size > 0 && slices.Contains(keep, h.Images[side].Digest) }
	side := slices.Index(h.Images[:], blob)
	if side < 0 {
		side = c.chooseSide(blob)
		if kept(side) {
			side = 1 - side
		}
		if other := h.Images[1-side]; kept(side) || kept(1-side) && !h.fits(blob.Size, other.Size) {
			return nil, c.noRoom(blob, fmt.Sprintf(" beside the %d MiB of one in use", mebibytes(other.Size)))
		} else if !h.fits(blob.Size, other.Size) {
			h.Images[1-side] = fleet.Blob{}
		}
	}
	s := &Slot{device: c.device, offset: h.offset(side, blob.Size), size: blob.Size}
	s.replaces = h.Images[side].Size > 0 && h.Images[side] != blob
	h.Images[side], h.Latest = blob, uint8(side)
	if h != c.header {
		raw := make([]byte, alignment) // to write a part of a sector, the kernel would have to read it
		copy(raw, h.encode())
		_, err := c.device.WriteAt(raw, 0)
		if err = errors.Join(err, c.device.Sync()); err != nil {
			return nil, fmt.Errorf("write the header of the image cache: %w", err)
		}
		c.header = h
	}
	return s, nil
}

// Beside returns the image that the cache holds beside blob, or a part of it. The slot is nil if there is none.
func (c *Cache) Beside(blob fleet.Blob) (fleet.Blob, *Slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for side, other := range c.header.Images {
		if other.Size > 0 && c.header.Images[1-side] == blob {
			return other, &Slot{device: c.device, offset: c.header.offset(side, other.Size), size: other.Size}
		}
	}
	return fleet.Blob{}, nil
}

func (c *Cache) noRoom(blob fleet.Blob, beside string) error {
	return fmt.Errorf("%w: %s has %d MiB, too little for an image of %d MiB%s: "+
		"raise cache_size, or use a smaller image", ErrNoRoom, c.device.Name(), c.header.End>>20, mebibytes(blob.Size),
		beside)
}

func mebibytes(size int64) int64 { return (size + 1<<20 - 1) >> 20 }

// chooseSide returns the side for a blob that the header does not name. One that the header knows nothing of comes
// first, and the blob may be there already.
func (c *Cache) chooseSide(blob fleet.Blob) int {
	h := c.header
	switch {
	case h.Images[front].Size > 0 && h.Images[back].Size > 0:
		return 1 - int(h.Latest)
	case h.Images[front].Size > 0:
		return back
	case h.Images[back].Size > 0:
		return front
	}
	at := func(side int) *Slot {
		return &Slot{device: c.device, offset: h.offset(side, blob.Size), size: blob.Size}
	}
	// Two versions of an image may have the same size.
	if at(back).startsSquashfs() &&
		(!at(front).startsSquashfs() || blob.Verify(io.NewSectionReader(at(front), 0, blob.Size)) != nil) {
		return back
	}
	return front
}

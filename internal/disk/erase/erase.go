// Package erase erases block devices, so that they read as zeros. It trusts no method: each one is verified by reading
// from the device, past the page cache.
package erase

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/disk/gpt"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// A Device is a block device to erase.
type Device struct {
	Path string
	GUID string // of the empty partition table that it gets afterwards

	// Warn is called with the error of a method that the device has, before a weaker one is tried. It may be nil.
	Warn func(error)
}

// A Progress is called whenever a device has done something, with the name of the step and how much of that is done.
type Progress func(step string, percent int)

// Drive erases the devices of one drive and returns the methods that worked, joined by "+". An NVMe drive has a device
// for each namespace, and all of them must be given: formatting one may erase the others. No device gets its partition
// table before all are erased. A device that is in use is refused, and nothing is erased then.
func Drive(ctx context.Context, devices []Device, progress Progress) (string, error) {
	return eraseDrive(ctx, devices, methods(), progress)
}

func eraseDrive(ctx context.Context, devices []Device, methods []method, progress Progress) (string, error) {
	var disks []*disk
	for _, one := range devices {
		d, err := open(one.Path, progress)
		if err != nil {
			return "", err
		}
		defer d.close()
		disks = append(disks, d)
	}
	var used []string
	for i, d := range disks {
		name, err := d.erase(ctx, methods, devices[i].Warn)
		if err != nil {
			return "", err
		}
		used = orderedset.Add(used, name)
	}
	for i, d := range disks {
		if err := d.writeTable(devices[i].GUID); err != nil {
			return "", err
		}
	}
	return strings.Join(used, "+"), nil
}

// A method is one way to erase a disk.
type method struct {
	name string
	run  func(*disk, context.Context) error

	// readAll is set if the method may work on a part of the disk only, which samples cannot rule out. The others
	// either do all or nothing, or report each block that they miss.
	readAll bool
}

// methods returns all methods, the best first. The last one works on any disk.
func methods() []method {
	return []method{
		{name: "nvme-crypto-erase", run: (*disk).eraseKey},
		{name: "nvme-format", run: (*disk).eraseUserData},
		{name: "discard", run: (*disk).discard, readAll: true},
		{name: "overwrite", run: (*disk).overwrite},
	}
}

const (
	samples      = 256       // blocks that are marked before a method and read after it
	bufferSize   = 4 << 20   // bytes that are read or written at once
	discardChunk = 256 << 20 // bytes that are discarded between two signs of progress
)

// A disk is a block device that is open exclusively, for direct I/O.
type disk struct {
	*os.File
	size, sector int64
	buffer       []byte // aligned to a page, as direct I/O requires
	step         string
	progress     Progress
}

func open(path string, progress Progress) (*disk, error) {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_EXCL|unix.O_DIRECT, 0)
	if err != nil {
		return nil, err
	}
	d := &disk{File: f, progress: progress}
	sector, err := unix.IoctlGetUint32(int(f.Fd()), unix.BLKSSZGET)
	if d.sector = int64(sector); err == nil {
		d.size, err = f.Seek(0, io.SeekEnd)
	}
	if err == nil && d.size < d.sector {
		err = unix.ENOMEDIUM
	}
	if err == nil {
		d.buffer, err = unix.Mmap(-1, 0, bufferSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), f.Close())
	}
	return d, nil
}

func (d *disk) close() {
	_ = unix.Munmap(d.buffer) // it was mapped
	_ = d.Close()             // what was written is synced
}

// ioctl returns the result of a request whose argument is a pointer.
func (d *disk) ioctl(request uintptr, argument unsafe.Pointer) (uintptr, error) {
	result, _, errno := unix.Syscall(unix.SYS_IOCTL, d.Fd(), request, uintptr(argument))
	if errno != 0 {
		return 0, errno
	}
	return result, nil
}

// erase returns the name of the first method after which the disk reads as zeros, or the error of the last one.
//
// Samples of a disk that is mostly empty would prove nothing, so the sampled blocks are first filled with ones.
func (d *disk) erase(ctx context.Context, methods []method, warn func(error)) (_ string, err error) {
	offsets := d.sampleOffsets()
	for _, m := range methods {
		if err != nil && warn != nil && !errors.Is(err, errors.ErrUnsupported) && ctx.Err() == nil {
			warn(err)
		}
		d.step = m.name
		if err = d.try(ctx, m, offsets); err == nil {
			return m.name, nil
		}
		err = fmt.Errorf("%s: %w", m.name, err)
	}
	return "", err
}

func (d *disk) try(ctx context.Context, m method, offsets []int64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	block := d.buffer[:d.sector]
	copy(block, bytes.Repeat([]byte{0xff}, len(block)))
	for _, at := range offsets {
		if _, err := d.WriteAt(block, at); err != nil {
			return err
		}
	}
	if err := d.Sync(); err != nil {
		return err
	}
	if err := m.run(d, ctx); err != nil {
		return err
	}
	if err := d.Sync(); err != nil {
		return err
	}
	for _, at := range offsets {
		if err := d.checkZeros(at, d.sector); err != nil {
			return err
		}
	}
	if !m.readAll {
		return nil
	}
	d.step = "verify"
	return d.inChunks(ctx, bufferSize, d.checkZeros)
}

// sampleOffsets returns the first block, the last one, and a random one of each equal part of the disk.
func (d *disk) sampleOffsets() []int64 {
	blocks := d.size / d.sector
	offsets, part := []int64{0, (blocks - 1) * d.sector}, max(1, blocks/samples)
	for first := int64(0); first+part <= blocks; first += part {
		offsets = append(offsets, (first+rand.Int64N(part))*d.sector)
	}
	return offsets
}

func (d *disk) checkZeros(offset, length int64) error {
	b := d.buffer[:length]
	if _, err := d.ReadAt(b, offset); err != nil {
		return err
	}
	if bytes.Count(b, []byte{0}) != len(b) {
		return fmt.Errorf("%s still has data near byte %d", d.Name(), offset)
	}
	return nil
}

// inChunks calls do for each part of the disk, and reports the progress.
func (d *disk) inChunks(ctx context.Context, chunk int64, do func(offset, length int64) error) error {
	for offset := int64(0); offset < d.size; offset += chunk {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := do(offset, min(chunk, d.size-offset)); err != nil {
			return err
		}
		d.progress(d.step, int(100*float64(offset)/float64(d.size)))
	}
	return nil
}

// discard has the device drop all blocks, securely if it can. After BLKDISCARD a device may return old data at any
// later time, so the blocks are then unmapped by a command that promises zeros (fallocate(2) on a block device).
func (d *disk) discard(ctx context.Context) error {
	for _, request := range []uintptr{unix.BLKSECDISCARD, unix.BLKDISCARD} {
		err := d.inChunks(ctx, discardChunk, func(offset, length int64) error {
			_, err := d.ioctl(request, unsafe.Pointer(&[2]int64{offset, length}))
			return err
		})
		if err == nil {
			break
		}
	}
	return d.inChunks(ctx, discardChunk, func(offset, length int64) error {
		return unix.Fallocate(int(d.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
	})
}

func (d *disk) overwrite(ctx context.Context) error {
	clear(d.buffer)
	return d.inChunks(ctx, bufferSize, func(offset, length int64) error {
		_, err := d.WriteAt(d.buffer[:length], offset)
		return err
	})
}

// writeTable gives the disk an empty partition table, and has the kernel forget the old content.
func (d *disk) writeTable(guid string) error {
	_, err := d.ioctl(unix.BLKFLSBUF, nil)
	if err == nil {
		_, err = unix.FcntlInt(d.Fd(), unix.F_SETFL, 0) // ends direct I/O, since the buffers of gpt are not aligned
	}
	if err == nil {
		err = gpt.Write(d, d.size, int(d.sector), gpt.Table{GUID: guid})
	}
	if err != nil {
		return fmt.Errorf("mark %s as erased: %w", d.Name(), err)
	}
	_, _ = d.ioctl(unix.BLKRRPART, nil) // it fails on a device that cannot have partitions
	return nil
}

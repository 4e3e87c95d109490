// Package disksetup carries out a plan of package diskplan, before udev and the image's init run. Partition needs no
// program. Finish runs those of the image. After a reset at any moment, the plan of the next boot completes the work.
package disksetup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/disk/gpt"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// Partition writes a partition table of a plan, and returns when its partitions are in /dev.
func Partition(ctx context.Context, t diskplan.Table) error {
	if err := partitionDisk(ctx, t); err != nil {
		return fmt.Errorf("partition disk %s (serial %s): %w", t.Disk.Name, t.Disk.Serial, err)
	}
	return nil
}

func partitionDisk(ctx context.Context, t diskplan.Table) error {
	d := t.Disk
	// The kernel refuses O_EXCL while the disk or one of its partitions is in use.
	flags := os.O_RDWR
	if t.Erase || t.Write {
		flags |= os.O_EXCL
	}
	err := withDevice("/dev/"+d.Name, flags, func(f *os.File) error {
		if err := writeTable(f, t); err != nil {
			return err
		}
		if t.Write { // only in this way does the kernel learn the labels
			_ = unix.IoctlSetInt(int(f.Fd()), unix.BLKRRPART, 0) // updateKernel makes up for a failure
		}
		return updateKernel(f, t.Partitions)
	})
	if err != nil {
		return err
	}
	for _, p := range t.Partitions {
		if err := waitForNode(ctx, "/dev/"+d.PartitionName(p.Number)); err != nil {
			return err
		}
	}
	return nil
}

func withDevice(name string, flags int, do func(*os.File) error) error {
	f, err := os.OpenFile(name, flags, 0)
	if err != nil {
		return err
	}
	return errors.Join(do(f), f.Close())
}

func writeTable(f gpt.Disk, t diskplan.Table) error {
	d := t.Disk
	if t.Erase {
		if err := eraseSignatures(f, 0, d.Size); err != nil {
			return err
		}
	}
	if !t.Write {
		if t.Erase || !d.IsOurs() {
			return nil
		}
		return editTable(f, d, func(p *fleet.FoundPartition) {
			for _, planned := range t.Partitions {
				if planned.Number == p.Number {
					p.Attributes = planned.Attributes
				}
			}
		})
	}
	table := gpt.Table{GUID: cmp.Or(t.GUID, newGUID())}
	// Some blank disks read as 0xff. Without a table, zeros on them would be taken for data after a reset.
	if d.Content.Type != fleet.ContentGPT {
		if err := gpt.Write(f, d.Size, d.SectorSize, table); err != nil {
			return err
		}
	}
	table.Partitions = slices.Clone(t.Partitions)
	for at, p := range table.Partitions {
		if !slices.Contains(t.New, p.Number) {
			continue
		}
		if p.GUID == "" {
			table.Partitions[at].GUID = newGUID()
		}
		// A new partition is blank before it exists: stale signatures would be taken for data after a reset.
		if err := eraseSignatures(f, p.Start, p.Size); err != nil {
			return err
		}
	}
	return gpt.Write(f, d.Size, d.SectorSize, table)
}

// editTable applies edit to each partition. It writes the table if that changes it, or if a reset has damaged it.
func editTable(f gpt.Disk, d fleet.FoundDisk, edit func(*fleet.FoundPartition)) error {
	table, err := gpt.Read(f, d.Size, d.SectorSize)
	if err != nil {
		return err
	}
	before := slices.Clone(table.Partitions)
	for at := range table.Partitions {
		edit(&table.Partitions[at])
	}
	if !table.Damaged && slices.Equal(before, table.Partitions) {
		return nil
	}
	return gpt.Write(f, d.Size, d.SectorSize, table)
}

// setUnfinished sets or removes the marks of a device.
func setUnfinished(d diskplan.Device, unfinished bool) error {
	for _, m := range d.Marks {
		err := withDevice("/dev/"+m.Disk.Name, os.O_RDWR, func(f *os.File) error {
			return editTable(f, m.Disk, func(p *fleet.FoundPartition) {
				if p.Number == m.Partition && unfinished {
					p.Attributes |= diskplan.Unfinished
				} else if p.Number == m.Partition {
					p.Attributes &^= diskplan.Unfinished
				}
			})
		})
		if err != nil {
			return fmt.Errorf("disk %s (serial %s): %w", m.Disk.Name, m.Disk.Serial, err)
		}
	}
	return nil
}

// newGUID returns a random GUID that shows Samara as its maker.
func newGUID() string {
	var b [10]byte
	_, _ = rand.Read(b[:])                      // it never fails
	b[0], b[2] = b[0]&0x0f|0x40, b[2]&0x3f|0x80 // RFC 9562, 5.4
	return fmt.Sprintf("%s%x-%x-%x", fleet.OwnGUIDPrefix, b[:2], b[2:4], b[4:])
}

// signatureArea is how far from the ends of a device signatures lie. The farthest is the last header of LUKS2 at 4 MiB.
const signatureArea = 5 << 20

// eraseSignatures writes zeros over both ends of the size bytes at start.
func eraseSignatures(f gpt.Disk, start, size int64) error {
	zeros := make([]byte, min(size, signatureArea))
	// The end comes first: as long as the signature at the start is there, the next boot erases both again.
	for _, offset := range []int64{start + size - int64(len(zeros)), start} {
		if _, err := f.WriteAt(zeros, offset); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// eraseDevice erases the signatures of a device that nothing uses, and has the kernel drop its partitions.
func eraseDevice(name string) error {
	return withDevice(name, os.O_RDWR|os.O_EXCL, func(f *os.File) error {
		size, err := f.Seek(0, io.SeekEnd)
		if err != nil {
			return err
		}
		if err := eraseSignatures(f, 0, size); err != nil {
			return err
		}
		return updateKernel(f, nil)
	})
}

// updateKernel gives the kernel the partitions of a disk. Unlike BLKRRPART, BLKPG leaves alone those that are right,
// and does not depend on the kernel's own reading of the table.
func updateKernel(disk *os.File, partitions []fleet.FoundPartition) error {
	dir, err := sysfsDir(disk.Name())
	if err != nil {
		return err
	}
	known, _ := filepath.Glob(dir + "/*/partition") // the pattern is valid
	todo := slices.Clone(partitions)
	for _, file := range known {
		read := func(name string) int64 {
			n, _ := strconv.ParseInt(sysfs.Text(path.Dir(file), name), 10, 64) // 0 matches no partition
			return n
		}
		const unit = 512 // of sysfs, whatever the size of a sector is
		have := fleet.FoundPartition{Number: int(read("partition")), Start: read("start") * unit}
		at := slices.IndexFunc(todo, func(p fleet.FoundPartition) bool {
			return p.Number == have.Number && p.Start == have.Start && p.Size == read("size")*unit
		})
		if at >= 0 {
			todo = slices.Delete(todo, at, at+1)
		} else if err := blkpg(disk, unix.BLKPG_DEL_PARTITION, have); err != nil {
			return err
		}
	}
	for _, p := range todo {
		if err := blkpg(disk, unix.BLKPG_ADD_PARTITION, p); err != nil {
			return err
		}
	}
	return nil
}

func blkpg(disk *os.File, op int32, p fleet.FoundPartition) error {
	data := unix.BlkpgPartition{Start: p.Start, Length: p.Size, Pno: int32(p.Number)}
	arg := unix.BlkpgIoctlArg{Op: op, Datalen: int32(unsafe.Sizeof(data)), Data: (*byte)(unsafe.Pointer(&data))}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, disk.Fd(), unix.BLKPG, uintptr(unsafe.Pointer(&arg))); errno != 0 {
		return fmt.Errorf("update partition %d in the kernel: %w", p.Number, errno)
	}
	return nil
}

// waitForNode waits until devtmpfs has a device.
func waitForNode(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		_, err := os.Stat(name)
		if err == nil || retry.Sleep(ctx, 20*time.Millisecond) != nil {
			return err
		}
	}
}

// deviceNumber returns the number of the block device at a path, or 0 if something else is there.
func deviceNumber(name string) (uint64, error) {
	var s unix.Stat_t
	if err := unix.Stat(name, &s); err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	if s.Mode&unix.S_IFMT != unix.S_IFBLK {
		return 0, nil
	}
	return s.Rdev, nil
}

func majorMinor(number uint64) string {
	return fmt.Sprintf("%d:%d", unix.Major(number), unix.Minor(number))
}

func sysfsDir(device string) (string, error) {
	number, err := deviceNumber(device)
	return "/sys/dev/block/" + majorMinor(number), err
}

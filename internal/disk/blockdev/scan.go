// Package blockdev finds the disks of a machine and what they hold, without udev and blkid. It only reads, and never
// opens a disk that other machines may share.
package blockdev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const (
	readTimeout = 30 * time.Second // for one disk; it may have to spin up
	readers     = 8                // disks that are read at once, each with a few MiB of buffers
)

// A Scanner finds disks. The zero value scans this machine.
type Scanner struct {
	Sys, Dev, Proc string // where sysfs, devtmpfs and proc are mounted; "" for /sys, /dev and /proc

	// Only names the block devices to scan, for tests; nil for all. A loop device is a disk only if it is named here.
	Only []string
}

func (s Scanner) sys(parts ...string) string {
	return filepath.Join(cmp.Or(s.Sys, "/sys"), filepath.Join(parts...))
}

// Scan returns the disks and the arrays that run. A disk that cannot be read, or does not answer, has a Failure.
func (s Scanner) Scan(ctx context.Context) (fleet.DiskInventory, error) {
	type described struct {
		disks []fleet.FoundDisk
		users users
	}
	found, err := within(ctx, func() (found described, err error) { // the serial of virtio is a request to the device
		if found.users, err = s.readUsers(); err == nil {
			found.disks, err = s.describeAll()
		}
		return found, err
	})
	if err != nil {
		return fleet.DiskInventory{}, fmt.Errorf("list the disks: %w", err)
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, readers)
	for at, d := range found.disks {
		slots <- struct{}{}
		wg.Go(func() {
			found.disks[at] = s.inspect(ctx, d, found.users)
			<-slots
		})
	}
	wg.Wait()
	inventory := fleet.DiskInventory{Disks: found.disks, Arrays: s.arrays(ctx, found.disks, found.users)}
	if ctx.Err() != nil {
		return fleet.DiskInventory{}, context.Cause(ctx)
	}
	return inventory, nil
}

// within returns what f returns, unless ctx ends or readTimeout passes first. A read of a disk cannot be interrupted,
// so f then goes on until the kernel gives up.
func within[T any](ctx context.Context, f func() (T, error)) (T, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, fmt.Errorf("no answer within %s", readTimeout))
	defer cancel()
	var result, none T
	done := make(chan error, 1)
	go func() {
		// At the idle priority of an agent, a disk that is busy with jobs would pass for one that does not answer.
		const ofThread, normal = 1, 2<<13 | 4 // ioprio_set(2)
		runtime.LockOSThread()                // the thread ends with the goroutine
		_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ofThread, 0, normal)
		var err error
		result, err = f()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// inspect returns d with what it holds, and with what uses that.
func (s Scanner) inspect(ctx context.Context, d fleet.FoundDisk, u users) fleet.FoundDisk {
	if d.Remote == "" && d.Size > 0 && ctx.Err() == nil {
		before := d
		if read, err := within(ctx, func() (fleet.FoundDisk, error) { return s.read(before) }); err == nil {
			d = read
		} else {
			d.Failure = cmp.Or(d.Failure, "it cannot be read: "+err.Error())
		}
	}
	if d.Fingerprint == "" { // what was not read must not pass for blank
		d.Content.Type = fleet.ContentUnknown
	}
	dir := s.sys("block", d.Name)
	s.addUse(&d.Content, u, dir)
	for _, partition := range kernelPartitions(dir) {
		number := int(readNumber(partition, "partition"))
		at := slices.IndexFunc(d.Partitions, func(p fleet.FoundPartition) bool { return p.Number == number })
		if at >= 0 {
			s.addUse(&d.Partitions[at].Content, u, partition)
		} else { // a logical partition, or one of a table that has been overwritten
			d.Content.InUse = cmp.Or(d.Content.InUse, s.userOf(u, partition))
		}
	}
	return d
}

// addUse adds the user of a device with a directory in sysfs to its content. Only the kernel knows what is encrypted
// for this boot, since that has no signature.
func (s Scanner) addUse(c *fleet.DiskContent, u users, dir string) {
	c.InUse = s.userOf(u, dir)
	for _, holder := range list(dir, "holders") {
		if mapped := s.sys("block", holder); dmcrypt.IsOurs(mapped) {
			*c = fleet.DiskContent{Type: fleet.ContentEncrypted, InUse: s.userOf(u, mapped)}
		}
	}
}

// read returns d with its content and its partitions. It reads these through the disk, since the kernel may still have
// those of an earlier table.
func (s Scanner) read(d fleet.FoundDisk) (_ fleet.FoundDisk, err error) {
	disk, err := openDirect(filepath.Join(cmp.Or(s.Dev, "/dev"), d.Name), d.SectorSize)
	if err != nil {
		return d, err
	}
	defer disk.Close()
	return readContents(disk, d)
}

func readContents(disk io.ReaderAt, d fleet.FoundDisk) (_ fleet.FoundDisk, err error) {
	if d.Content, d.Partitions, err = probe(disk, d.Size, d.SectorSize); err != nil {
		return d, err
	}
	for at, p := range d.Partitions {
		d.Partitions[at].Content, _, err = probe(io.NewSectionReader(disk, p.Start, p.Size), p.Size, d.SectorSize)
		switch {
		case err == nil:
		case d.IsOurs() && slices.Contains([]string{fleet.CacheLabel, fleet.WritableLabel, fleet.SwapLabel}, p.Label):
			d.Partitions[at].Content.Type = fleet.ContentUnknown // it holds no data, and a write mends a bad sector
		default:
			return d, fmt.Errorf("partition %d: %w", p.Number, err)
		}
	}
	d.Fingerprint, err = Fingerprint(disk)
	return d, err
}

// arrays returns the arrays that run on local disks.
func (s Scanner) arrays(ctx context.Context, disks []fleet.FoundDisk, u users) (found []fleet.FoundArray) {
	arrayOf := map[string]string{} // UUIDs, by the name of a member
	for _, d := range disks {
		arrayOf[d.Name] = d.Content.UUID
		for _, p := range d.Partitions {
			arrayOf[d.PartitionName(p.Number)] = p.Content.UUID
		}
	}
	isRemote := func(member string) bool {
		return slices.ContainsFunc(disks, func(d fleet.FoundDisk) bool {
			return d.Remote != "" && (member == d.Name || exists(s.sys("block", d.Name, member)))
		})
	}
	for _, dir := range sysfs.Glob(s.sys("block", "md*")) {
		members, id := list(dir, "slaves"), ""
		for _, member := range members {
			id = cmp.Or(id, arrayOf[member])
		}
		d := geometry(dir)
		if d.Size > 0 && id != "" && !slices.ContainsFunc(members, isRemote) {
			d = s.inspect(ctx, d, u)
			for _, p := range d.Partitions {
				d.Content.InUse = cmp.Or(d.Content.InUse, p.Content.InUse)
			}
			found = append(found, fleet.FoundArray{Name: d.Name, UUID: id, Size: d.Size, Content: d.Content})
		}
	}
	return found
}

// users has what uses a block device, by its number ("8:0") or its name.
type users map[string]string

// readUsers reads the mounts, the swap, and the files of loop devices.
func (s Scanner) readUsers() (users, error) {
	u, proc := users{}, cmp.Or(s.Proc, "/proc")
	add := func(device, user string) {
		device = strings.TrimPrefix(device, "/dev/")
		u[device] = cmp.Or(u[device], text([]byte(user)))
	}
	mounts, err := os.ReadFile(filepath.Join(proc, "self/mountinfo"))
	if err != nil {
		return nil, err
	}
	for _, m := range mounttable.ParseMountTable(string(mounts)) {
		if add(m.Number, m.Point); strings.HasPrefix(m.Source, "/dev/") { // btrfs has a number of its own
			add(m.Source, m.Point)
		}
	}
	swaps, err := os.ReadFile(filepath.Join(proc, "swaps"))
	if err != nil && !errors.Is(err, os.ErrNotExist) { // a kernel without swap has no such file
		return nil, err
	}
	for _, device := range mounttable.ParseSwaps(string(swaps)) {
		add(device, "swap")
	}
	for _, dir := range sysfs.Glob(s.sys("block", "loop*")) {
		add(readText(dir, "loop/backing_file"), filepath.Base(dir))
	}
	return u, nil
}

// autoActivated matches the arrays, logical volumes and caches that udev starts whenever it finds their members.
var autoActivated = regexp.MustCompile(`^(md|dm-|bcache)`)

// isIdle reports whether the holder of a device may only have been started by udev: nothing uses it or its partitions.
func (s Scanner) isIdle(u users, holder string) bool {
	dir := s.sys("block", holder)
	isUsed := func(device string) bool { return s.userOf(u, device) != "" }
	return autoActivated.MatchString(holder) && exists(dir) &&
		!slices.ContainsFunc(append(kernelPartitions(dir), dir), isUsed)
}

// userOf returns what uses the disk or the partition with a directory in sysfs, or "".
func (s Scanner) userOf(u users, dir string) string {
	for _, holder := range list(dir, "holders") {
		if !s.isIdle(u, holder) {
			return holder
		}
	}
	if user := u[filepath.Base(dir)]; user != "" {
		return user
	}
	if number := readText(dir, "dev"); number != "" {
		return u[number]
	}
	return ""
}

// Stamp returns a text that changes when a disk, a partition or an array comes, goes or changes its user, and when one
// without a user is written to. It asks no disk, so it spins none up.
func (s Scanner) Stamp() string {
	u, _ := s.readUsers() // a scan returns the error
	var stamp strings.Builder
	for _, dir := range append(s.diskDirs(), sysfs.Glob(s.sys("block", "md*"))...) {
		partitions := kernelPartitions(dir)
		fmt.Fprintln(&stamp, readText(dir, "diskseq"), readText(dir, "ro"), readText(dir, "device/state"))
		for _, device := range append(partitions, dir) {
			holders := strings.Join(list(device, "holders"), " ") // also idle ones, since an array writes as it resyncs
			user := s.userOf(u, device) + holders
			const sectorsWritten = 6 // Documentation/block/stat.rst
			stat := strings.Fields(readText(device, "stat"))
			if user == "" && len(stat) > sectorsWritten && (device != dir || len(partitions) == 0) {
				user = stat[sectorsWritten]
			}
			fmt.Fprintln(&stamp, filepath.Base(device), readText(device, "size"), user)
		}
	}
	return stamp.String()
}

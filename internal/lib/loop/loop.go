// Package loop attaches loop devices to files.
package loop

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// attempts limits how often another device is tried when another process took the free one.
const attempts = 16

// Attach attaches a loop device to file and opens it with a mode, os.O_RDONLY or os.O_RDWR. The kernel detaches it once what is
// mounted from it is unmounted and the returned file is closed.
func Attach(file *os.File, mode int) (*os.File, error) { return attach(file, mode, unix.LoopConfig{}) }

// rangeBlockSize is the block size of AttachRange. Direct I/O needs one that is no smaller than the disk's sectors.
const rangeBlockSize = 4096

// AttachRange is Attach for reading a part of a disk, whose offset and size are multiples of 4096. Reads bypass the
// disk's page cache if the kernel allows it.
func AttachRange(disk *os.File, offset, size int64) (*os.File, error) {
	info := unix.LoopInfo64{Offset: uint64(offset), Sizelimit: uint64(size)}
	device, err := attach(disk, os.O_RDONLY, unix.LoopConfig{Size: rangeBlockSize, Info: info})
	if err == nil {
		_ = unix.IoctlSetInt(int(device.Fd()), unix.LOOP_SET_BLOCK_SIZE, rangeBlockSize) // for kernels before 5.8
		_ = unix.IoctlSetInt(int(device.Fd()), unix.LOOP_SET_DIRECT_IO, 1)
	}
	return device, err
}

func attach(file *os.File, mode int, config unix.LoopConfig) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("loop device: %w; is the kernel module loop there?", err)
	}
	defer control.Close()
	for range attempts {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("loop device: %w", err)
		}
		device, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), mode, 0)
		if err != nil {
			return nil, fmt.Errorf("loop device: %w", err)
		}
		err = configure(device, file, mode, config)
		if err == nil {
			return device, nil
		}
		device.Close()
		if !errors.Is(err, unix.EBUSY) {
			return nil, fmt.Errorf("loop device for %s: %w", file.Name(), err)
		}
	}
	return nil, fmt.Errorf("loop device: other processes took %d free ones", attempts)
}

func configure(device, file *os.File, mode int, config unix.LoopConfig) error {
	config.Fd = uint32(file.Fd())
	config.Info.Flags = unix.LO_FLAGS_AUTOCLEAR
	if mode == os.O_RDONLY {
		config.Info.Flags |= unix.LO_FLAGS_READ_ONLY
	}
	copy(config.Info.File_name[:len(config.Info.File_name)-1], file.Name())
	err := unix.IoctlLoopConfigure(int(device.Fd()), &config)
	if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOTTY) {
		return err
	}
	// Kernels before 5.8 take two steps. The device is read-only if either file is.
	if err := unix.IoctlSetInt(int(device.Fd()), unix.LOOP_SET_FD, int(file.Fd())); err != nil {
		return err
	}
	if err := unix.IoctlLoopSetStatus64(int(device.Fd()), &config.Info); err != nil {
		_ = unix.IoctlSetInt(int(device.Fd()), unix.LOOP_CLR_FD, 0)
		return err
	}
	return nil
}

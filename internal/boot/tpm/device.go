package tpm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A Device is a TPM 2.0. Each Write is one command, and the next Read its response.
type Device interface {
	io.ReadWriteCloser
	// MeasurementLog returns the firmware's event log. It may stop after more than MaxEventLog bytes.
	MeasurementLog() ([]byte, error)
}

// Open opens the TPM of the machine whose /dev and /sys are below root. The error includes what to do.
func Open(root string) (Device, error) {
	// Only a TPM 2.0 has the kernel's resource manager, which also frees the keys of a process that dies. os.Open would
	// make the device non-blocking, and it then returns an empty response until the command has ended.
	name := filepath.Join(root, "dev/tpmrm0")
	fd, err := unix.Open(name, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err == nil {
		return kernelDevice{os.NewFile(uintptr(fd), name), root}, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open %s: %w; see the kernel's messages on its console", name, err)
	}
	if _, err := os.Stat(filepath.Join(root, "sys/class/tpm/tpm0")); err == nil {
		return nil, errors.New("it has a TPM 1.2; switch that to 2.0 in the firmware's setup, or replace the module")
	}
	return nil, errors.New("its kernel finds no TPM; enable the TPM in the firmware's setup")
}

type kernelDevice struct {
	*os.File
	root string
}

// MeasurementLog implements Device. It leaves it to the image's init to mount securityfs for good.
func (d kernelDevice) MeasurementLog() ([]byte, error) {
	dir := filepath.Join(d.root, "sys/kernel/security")
	if unix.Mount("securityfs", dir, "securityfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "") == nil {
		defer func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }()
	}
	f, err := os.Open(filepath.Join(dir, "tpm0/binary_bios_measurements"))
	if err != nil {
		return nil, err
	}
	log, err := io.ReadAll(io.LimitReader(f, MaxEventLog+1))
	return log, errors.Join(err, f.Close())
}

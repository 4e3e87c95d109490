package image

import (
	"bytes"
	"errors"
	"io"
	"strings"

	"github.com/samara-hpc/samara/internal/image/secureboot"
)

// A kernelFile is the kernel that a file of an image holds.
type kernelFile struct {
	bytes   []byte
	unified bool   // the file is an EFI program with the kernel in a section
	release string // that such a program names, or ""
}

// readKernelFile returns a file, or the kernel in it if the file is a unified kernel image (UAPI.5) or is packed with
// zstd or xz. Ubuntu wraps its kernels for arm64 like unified ones. The initramfs in such a program is not read: it may
// be larger than any kernel.
func (c packedImage) readKernelFile(name string) (k kernelFile, err error) {
	f, err := c.fsys.Open(name)
	if err != nil {
		return k, err
	}
	defer func() { _ = f.Close() }() // it is only read
	var sections map[string]*io.SectionReader
	if r, ok := f.(io.ReaderAt); ok {
		sections = secureboot.Sections(r)
	}
	linux := sections[".linux"]
	k.unified = linux != nil
	if !k.unified {
		k.bytes, err = readKernel(f, nil)
	} else if k.bytes, err = readKernel(linux, nil); err == nil && int64(len(k.bytes)) < linux.Size() {
		err = errors.New("this EFI program ends within its section .linux: install or build it again")
	}
	if uname := sections[".uname"]; uname != nil && err == nil {
		var text []byte
		text, err = io.ReadAll(io.LimitReader(uname, 256))
		k.release = strings.Trim(string(text), "\x00\n ")
	}
	switch {
	case err != nil:
	case bytes.HasPrefix(k.bytes, []byte("\x28\xb5\x2f\xfd")):
		k.bytes, err = unzstd(k.bytes)
	case bytes.HasPrefix(k.bytes, []byte("\xfd7zXZ\x00")):
		k.bytes, err = unxz(k.bytes)
	}
	return k, err
}

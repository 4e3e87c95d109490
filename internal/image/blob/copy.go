package blob

import (
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// cloneUnit is the unit in which files share bytes: the default block size of XFS and btrfs.
const cloneUnit = 4 << 10

// CopyRange copies length bytes from src at srcOffset to dst at dstOffset, and returns how many of them the files
// share on the disk afterwards. They share whole blocks of 4 KiB if both offsets are equal modulo that size, and the
// file system has reflinks, as XFS and btrfs do. CopyRange verifies nothing, and does not use the files' own offsets.
func CopyRange(dst *os.File, dstOffset int64, src *os.File, srcOffset, length int64) (shared int64, err error) {
	head := -dstOffset & (cloneUnit - 1)
	if (dstOffset-srcOffset)%cloneUnit == 0 && length-head >= cloneUnit {
		middle := (length - head) &^ (cloneUnit - 1)
		clone := unix.FileCloneRange{
			Src_fd:      int64(src.Fd()),
			Src_offset:  uint64(srcOffset + head),
			Src_length:  uint64(middle),
			Dest_offset: uint64(dstOffset + head),
		}
		// File systems refuse with many different errors. The copy meets those again that matter.
		if unix.IoctlFileCloneRange(int(dst.Fd()), &clone) == nil {
			shared = middle
		}
	}
	done := int64(0)
	if shared > 0 {
		done, err = head+shared, copyBytes(dst, dstOffset, src, srcOffset, head)
	}
	if err == nil {
		err = copyBytes(dst, dstOffset+done, src, srcOffset+done, length-done)
	}
	if err != nil {
		return 0, fmt.Errorf("copy %d bytes at offset %d of %s: %w", length, srcOffset, src.Name(), err)
	}
	return shared, nil
}

// copyBytes copies inside the kernel, and through this process where the kernel cannot.
func copyBytes(dst *os.File, dstOffset int64, src *os.File, srcOffset, length int64) error {
	for length > 0 {
		from, to := srcOffset, dstOffset
		n, err := unix.CopyFileRange(int(src.Fd()), &from, int(dst.Fd()), &to, int(min(length, 1<<30)), 0)
		if err != nil || n == 0 {
			break
		}
		srcOffset, dstOffset, length = srcOffset+int64(n), dstOffset+int64(n), length-int64(n)
	}
	_, err := io.CopyN(io.NewOffsetWriter(dst, dstOffset), io.NewSectionReader(src, srcOffset, length), length)
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

package rootfs

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/therootcompany/xz"
)

type readCloser struct {
	io.Reader
	io.Closer
}

// decompress returns the plain tar in one that may be compressed with gzip, zstd, xz or bzip2: in itself, if it can seek and is
// plain. It returns an error with a fix if the plain stream is no tar.
func decompress(in io.Reader) (readCloser, error) {
	raw := &rawReader{in: in}
	buffered := bufio.NewReaderSize(raw, 1<<20)
	z, err := newDecompressor(buffered)
	if err != nil {
		return readCloser{}, raw.describe(err)
	}
	plain := buffered
	if z != nil {
		plain = bufio.NewReaderSize(readerFunc(func(p []byte) (int, error) {
			n, err := z.Read(p)
			if isPadding(err) {
				err = io.EOF
			}
			return n, raw.describe(err)
		}), detectLength)
	} else {
		z = io.NopCloser(nil)
	}
	head, _ := plain.Peek(detectLength) // a following Read returns the error
	if err := detectFormat(head); err != nil {
		_ = z.Close()
		return readCloser{}, err
	}
	if seeker, ok := in.(io.Seeker); ok && plain == buffered {
		if _, err := seeker.Seek(0, io.SeekStart); err == nil { // a pipe cannot, although it is an os.File
			return readCloser{in, z}, nil
		}
	}
	return readCloser{plain, z}, nil
}

// maxWindow bounds the memory of a decompressor, in bytes. It is the window of zstd --long=30.
const maxWindow = 1 << 30

// newDecompressor returns nil for a stream that is not compressed.
func newDecompressor(in *bufio.Reader) (io.ReadCloser, error) {
	head, err := in.Peek(6)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	// pzstd begins with a skippable frame (RFC 8878, section 3.1.2).
	skippable := len(head) > 0 && head[0]&0xf0 == 0x50 && bytes.HasPrefix(head[1:], []byte{0x2a, 0x4d, 0x18})
	switch {
	case len(head) == 0:
		return nil, errors.New("the tar is empty")
	case bytes.HasPrefix(head, []byte{0x1f, 0x8b}):
		return gzip.NewReader(in)
	case bytes.HasPrefix(head, []byte{0x28, 0xb5, 0x2f, 0xfd}), skippable:
		z, err := zstd.NewReader(in, zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderMaxMemory(maxWindow))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	case bytes.HasPrefix(head, []byte("\xfd7zXZ\x00")):
		z, err := xz.NewReader(in, maxWindow)
		return io.NopCloser(z), err
	case bytes.HasPrefix(head, []byte("BZh")):
		return io.NopCloser(bzip2.NewReader(in)), nil
	}
	return nil, nil
}

// isPadding reports whether a decompressor has found no further stream after a complete one, as when bsdtar has padded
// its output with zeros. If a part of the tar is missing for that reason, ReadTar notices it.
func isPadding(err error) bool {
	return errors.Is(err, gzip.ErrHeader) || errors.Is(err, zstd.ErrMagicMismatch) ||
		errors.Is(err, bzip2.StructuralError("bad magic value in continuation file"))
}

// A rawReader remembers why reading a compressed stream failed.
type rawReader struct {
	in     io.Reader
	failed error
}

func (r *rawReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		r.failed = err
	}
	return n, err
}

const importPipe = "samara image import - NAME"

// describe tells errors of the decompression from those of the stream.
func (r *rawReader) describe(err error) error {
	switch {
	case err == nil, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF) && r.failed == nil:
		return err
	case r.failed != nil:
		return r.failed
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return fmt.Errorf("it needs more than %d GiB of memory to unpack: zstd -dc --long=31 FILE | %s",
			maxWindow>>30, importPipe)
	case errors.Is(err, xz.ErrMemlimit), errors.Is(err, xz.ErrOptions):
		return fmt.Errorf("it needs a filter that only xz has, or more than %d GiB of memory: xz -dc FILE | %s",
			maxWindow>>30, importPipe)
	}
	return fmt.Errorf("the compressed data is damaged: copy or make it again: %w", err)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// detectLength is how many bytes detectFormat needs: the signature of an ISO image is the last one.
const detectLength = 33 << 10

// detectFormat returns an error with a fix if a plain stream that begins with head is not a tar. The signatures are those
// of file(1).
func detectFormat(head []byte) error {
	has := func(at int, mark string) bool { return len(head) > at && bytes.HasPrefix(head[at:], []byte(mark)) }
	if has(257, "ustar") {
		return nil
	}
	if text := bytes.TrimLeft(head, "\ufeff \t\r\n"); len(text) > 0 && (text[0] == '<' || text[0] == '{') {
		return errors.New("this is a web page or another text, not a tar: the download failed; look into the file for the reason, and download it again")
	}
	const mount, convert = "mount -o loop,ro FILE DIR, and import DIR", "virt-tar-out -a FILE / - | samara image import - NAME (package guestfs-tools)"
	for _, f := range [...]struct {
		at             int
		mark, what, do string
	}{
		{0, "hsqs", "a squashfs", "unsquashfs -d DIR FILE, and import DIR"},
		{0, "XFSB", "an XFS filesystem", mount},
		{1080, "\x53\xef", "an ext4 filesystem", mount},
		{32769, "CD001", "an ISO image", "install a machine from it, and import the root filesystem of that machine"},
		{0, "QFI\xfb", "a disk image", convert},
		{0, "KDMV", "a disk image", convert},
		{510, "\x55\xaa", "a disk image", convert},
		{32, "SIF_MAGIC", "an Apptainer image", "apptainer build --sandbox DIR FILE, and import DIR"},
		{0, "070701", "a cpio archive", "cpio -idm -D DIR <FILE, and import DIR"},
		{0, "\x5d\x00\x00", "compressed with lzma", "xz -dc FILE | " + importPipe},
		{0, "\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc FILE | " + importPipe},
		{0, "PK\x03\x04", "a zip archive", "unzip -d DIR FILE, and import DIR"},
	} {
		if has(f.at, f.mark) {
			return fmt.Errorf("this is %s, not a tar: %s", f.what, f.do)
		}
	}
	return nil
}

package initramfs

import (
	"bytes"
	"cmp"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/samara-hpc/samara/internal/image/kmod"
)

// compressionFor returns the best compression that the kernel can read.
func compressionFor(release string, k *kmod.Kernel, hasConfig bool) string {
	switch {
	case k.Enabled("CONFIG_RD_ZSTD"), !hasConfig && kmod.AtLeast(release, 5, 9): // has the option, on by default
		return "zstd"
	case k.Enabled("CONFIG_RD_GZIP"), !hasConfig:
		return "gzip"
	}
	return "none"
}

// compress returns a compressing writer. Its output does not depend on the sizes of the writes: it uses one goroutine.
func compress(w io.Writer, name string) (io.WriteCloser, error) {
	switch name {
	case "zstd":
		// The kernel allows windows of up to 128 MiB (lib/decompress_unzstd.c) and allocates as much. 8 MiB suffices for what
		// modules have in common.
		return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(8<<20), zstd.WithLowerEncoderMem(true))
	case "gzip":
		return gzip.NewWriterLevel(w, gzip.BestCompression)
	}
	return nopCloser{w}, nil
}

// compressors is how many parts are compressed at once. Each compressor takes 45 MiB.
const compressors = 2

// compressAll returns the parts for some archives, in their order. Each compressor has a fixed share of them, so that
// the bytes cannot depend on which one is faster.
func compressAll(archives []archive, compression string) ([]*part, error) {
	parts, errs := make([]*part, len(archives)), make([]error, len(archives))
	var running sync.WaitGroup
	for first := range compressors {
		running.Go(func() {
			var z io.WriteCloser
			for i := first; i < len(archives); i += compressors {
				parts[i] = &part{cards: archives[i].cards}
				if archives[i].isPacked(compression) {
					parts[i].data = archives[i].packed
					continue
				}
				if used, ok := z.(interface{ Reset(io.Writer) }); ok {
					used.Reset(parts[i])
				} else if z, errs[i] = compress(parts[i], compression); errs[i] != nil {
					return
				}
				errs[i] = archives[i].writeTo(z)
			}
		})
	}
	running.Wait()
	return parts, cmp.Or(errs...)
}

// decompress returns errDiffers if r begins with no such compression. used is nil, or an earlier result whose memory it
// can take over.
func decompress(used, r io.Reader, name string) (io.Reader, error) {
	if z, ok := used.(*zstd.Decoder); ok {
		return z, z.Reset(r)
	}
	switch name {
	case "zstd":
		z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
		return z, err
	case "gzip":
		z, err := gzip.NewReader(r)
		if err != nil {
			return nil, errDiffers
		}
		return z, nil
	}
	return r, nil
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

// compressionOf returns the compression of an archive, by its first bytes.
func compressionOf(archive []byte) string {
	switch {
	case bytes.HasPrefix(archive, []byte("\x28\xb5\x2f\xfd")):
		return "zstd"
	case bytes.HasPrefix(archive, []byte("\x1f\x8b")):
		return "gzip"
	}
	return "none"
}

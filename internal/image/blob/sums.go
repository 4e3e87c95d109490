package blob

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
)

// chunkSize is the size of the verified units in bytes.
const chunkSize = 1 << 20

// checksums are the SHA-256 sums of a blob and of its chunks.
type checksums struct {
	blob   fleet.Blob
	chunks []fleet.Digest
}

// The format of a .sums file: magic, digest of the blob, its length (big-endian), a digest for each chunk, and the
// SHA-256 of everything before.
const (
	sumsMagic  = "samsums1"
	sumsHeader = len(sumsMagic) + sha256.Size + 8
)

func (s checksums) encode() []byte {
	b := make([]byte, 0, sumsHeader+sha256.Size*(len(s.chunks)+1))
	b = append(b, sumsMagic...)
	b = append(b, s.blob.Digest[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(s.blob.Size))
	for _, c := range s.chunks {
		b = append(b, c[:]...)
	}
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// errBadSums means that a .sums file is damaged, and must be rebuilt.
var errBadSums = errors.New("damaged checksum file")

func decodeSums(b []byte) (checksums, error) {
	if len(b) < sumsHeader+sha256.Size || string(b[:len(sumsMagic)]) != sumsMagic {
		return checksums{}, errBadSums
	}
	body, tail := b[:len(b)-sha256.Size], b[len(b)-sha256.Size:]
	if sum := sha256.Sum256(body); !bytes.Equal(sum[:], tail) {
		return checksums{}, errBadSums
	}
	var s checksums
	copy(s.blob.Digest[:], body[len(sumsMagic):])
	s.blob.Size = int64(binary.BigEndian.Uint64(body[len(sumsMagic)+sha256.Size:]))
	list := body[sumsHeader:]
	if s.blob.Size < 0 || s.blob.Size > int64(len(list))*chunkSize || int64(len(list)) != chunkCount(s.blob.Size)*sha256.Size {
		return checksums{}, errBadSums
	}
	s.chunks = make([]fleet.Digest, len(list)/sha256.Size)
	for i := range s.chunks {
		copy(s.chunks[i][:], list[i*sha256.Size:])
	}
	return s, nil
}

// compare returns ErrMismatch if want is known and differs from s.
func (s checksums) compare(want *fleet.Blob) error {
	if want == nil || s.blob == *want {
		return nil
	}
	return fmt.Errorf("blob %s of %d bytes: %w: %d bytes whose SHA-256 is %s", want.Digest.Short(), want.Size, ErrMismatch, s.blob.Size, s.blob.Digest)
}

func chunkCount(size int64) int64 { return (size + chunkSize - 1) / chunkSize }

// firstDifference returns the offset of the first chunk that differs, or -1.
func (s checksums) firstDifference(t checksums) int64 {
	for i := range max(len(s.chunks), len(t.chunks)) {
		if i >= len(s.chunks) || i >= len(t.chunks) || s.chunks[i] != t.chunks[i] {
			return int64(i) * chunkSize
		}
	}
	return -1
}

// loadSums reads the .sums file of d. After any error the checksums must be rebuilt.
func (s *Store) loadSums(d fleet.Digest) (checksums, error) {
	const most = 64 << 20 // for 2 TiB
	b, err := readFile(s.sumsPath(d), most)
	if err != nil {
		return checksums{}, err
	}
	got, err := decodeSums(b)
	if err == nil && got.blob.Digest != d {
		err = errBadSums
	}
	return got, err
}

// readFile returns the start of a file, of at most limit bytes.
func readFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it was read only
	return io.ReadAll(io.LimitReader(f, limit))
}

// sumsOf returns the checksums of d, whose file is f. If they are missing or do not fit, it reads and verifies the
// file, and writes them.
func (s *Store) sumsOf(d fleet.Digest, f *os.File) (checksums, error) {
	info, err := f.Stat()
	if err != nil {
		return checksums{}, err
	}
	if got, err := s.loadSums(d); err == nil && got.blob.Size == info.Size() {
		return got, nil
	}
	s.rebuilding.Lock()
	defer s.rebuilding.Unlock()
	if got, err := s.loadSums(d); err == nil && got.blob.Size == info.Size() {
		return got, nil // rebuilt by another goroutine
	}
	got, err := hashFile(f, func(*os.File, int64, int) error { return nil })
	if err != nil {
		return checksums{}, fmt.Errorf("verify blob %s: %w", d.Short(), err)
	}
	if got.blob.Digest != d {
		return checksums{}, s.corrupt(d, got)
	}
	s.writeCached(s.sumsPath(d), got.encode())
	return got, nil
}

// writeCached replaces a file that can be computed again. On a full or read-only disk it does nothing.
func (s *Store) writeCached(path string, content []byte) {
	if name, err := s.writeTemp(content); err == nil {
		if err := os.Rename(name, path); err != nil {
			_ = os.Remove(name)
		}
	}
}

// writeTemp writes a temporary file, durably, and returns its path.
func (s *Store) writeTemp(content []byte) (string, error) {
	f, err := s.createTemp()
	if err != nil {
		return "", err
	}
	defer f.Close()
	_, err = f.Write(content)
	if err == nil {
		err = f.Chmod(0o444)
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		_ = os.Remove(f.Name())
		return "", err
	}
	return f.Name(), nil
}

// writeToAll reads r in steps of some bytes, and writes each step to all writers at once.
func writeToAll(ctx context.Context, writers []io.Writer, r *io.SectionReader, step int64) error {
	buf := make([]byte, min(step, r.Size()))
	for left := r.Size(); left > 0; left -= step {
		data := buf[:min(step, left)]
		if _, err := io.ReadFull(r, data); err != nil {
			return err
		}
		var g errgroup.Group
		for _, w := range writers {
			g.Go(func() error {
				_, err := w.Write(data)
				return err
			})
		}
		if err := errors.Join(g.Wait(), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// A Summer is a writer for AdoptRoot that computes a checksum of each unit of a blob. Every write but the last must
// consist of whole units.
type Summer[T any] struct {
	Sums []T

	unit int
	sum  func([]byte) T
}

// NewSummer returns a Summer for units whose length is a power of two.
func NewSummer[T any](unit int64, sum func([]byte) T) *Summer[T] {
	return &Summer[T]{unit: int(unit), sum: sum}
}

func (s *Summer[T]) Write(p []byte) (int, error) {
	for unit := range slices.Chunk(p, s.unit) {
		s.Sums = append(s.Sums, s.sum(unit))
	}
	return len(p), nil
}

type hasher struct {
	whole, chunk hash.Hash
	filled       int // bytes in chunk
	size         int64
	chunks       []fleet.Digest
}

func newHasher() *hasher { return &hasher{whole: sha256.New(), chunk: sha256.New()} }

func (h *hasher) Write(p []byte) (int, error) {
	h.whole.Write(p)
	h.size += int64(len(p))
	for rest := p; len(rest) > 0; {
		n := min(len(rest), chunkSize-h.filled)
		h.chunk.Write(rest[:n])
		h.filled += n
		rest = rest[n:]
		if h.filled == chunkSize {
			h.endChunk()
		}
	}
	return len(p), nil
}

func (h *hasher) endChunk() {
	h.chunks = append(h.chunks, fleet.Digest(h.chunk.Sum(nil)))
	h.chunk.Reset()
	h.filled = 0
}

// sums returns the checksums of everything written.
func (h *hasher) sums() checksums {
	if h.filled > 0 {
		h.endChunk()
	}
	return checksums{fleet.Blob{Digest: fleet.Digest(h.whole.Sum(nil)), Size: h.size}, h.chunks}
}

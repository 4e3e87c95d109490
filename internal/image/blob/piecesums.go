package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

// algorithms are those for which a blob has piece sums. It has the lists of all of them, or none.
var algorithms = []piecesum.Algorithm{piecesum.SHA256, piecesum.BLAKE3}

// PieceSums are a list of piece sums with its encoded form. They are shared, and must not be changed.
type PieceSums struct {
	piecesum.List
	Encoded []byte
}

// A pieceSumCache keeps the lists of a blob in memory from their first use until the blob is removed. They take 128
// bytes for each piece: 256 KiB for 2 GiB, and 640 KiB for 20 GiB.
type pieceSumCache struct {
	mu    sync.Mutex // held while lists or their files change, but never during a write or a sync
	lists sync.Map   // fleet.Digest to []*PieceSums
}

// pieceSumsInfix stands between the digest and the algorithm in the name of a list's file.
const pieceSumsInfix = ".pieces-"

func (s *Store) pieceSumsPath(d fleet.Digest, a piecesum.Algorithm) string {
	return s.path(d) + pieceSumsInfix + a.String()
}

// PieceSums returns the piece sums of d, or nil if they are missing or damaged; BuildPieceSums makes them. It never
// reads the blob. It returns the same pointer until the sums are replaced.
func (s *Store) PieceSums(d fleet.Digest, a piecesum.Algorithm) *PieceSums {
	for _, l := range s.allPieceSums(d) {
		if l.Algorithm == a {
			return l
		}
	}
	return nil
}

// allPieceSums returns the lists of d, from memory or else from their files.
func (s *Store) allPieceSums(d fleet.Digest) []*PieceSums {
	if all, ok := s.pieceSums.lists.Load(d); ok {
		return all.([]*PieceSums)
	}
	s.pieceSums.mu.Lock()
	defer s.pieceSums.mu.Unlock()
	if all, ok := s.pieceSums.lists.Load(d); ok {
		return all.([]*PieceSums) // loaded by another goroutine
	}
	b, err := s.Stat(d)
	if err != nil {
		return nil
	}
	var all []*PieceSums
	for _, a := range algorithms {
		encoded, err := readFile(s.pieceSumsPath(d, a), piecesum.MaxEncoded)
		if err != nil {
			return nil
		}
		l, err := piecesum.Parse(encoded)
		if err != nil || l.Algorithm != a || l.Blob != b {
			return nil
		}
		all = append(all, &PieceSums{l, encoded})
	}
	s.pieceSums.lists.Store(d, all)
	return all
}

// BuildPieceSums computes the piece sums of d on all cores, from verified data, and replaces those that the store has.
// On a full or read-only disk they stay in memory only, which is not an error. Its errors are those of Open.
func (s *Store) BuildPieceSums(ctx context.Context, d fleet.Digest, pieceLength int64) error {
	r, err := s.Open(d)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }() // it was read only
	lists, err := piecesum.Build(ctx, r, r.Blob(), pieceLength, algorithms...)
	if err != nil {
		return err
	}
	s.keepPieceSums(d, lists)
	return nil
}

// matchesPieceSums reports whether d has piece sums and its file matches them. Unlike Verify it uses all cores. It uses
// SHA-256, which every setting of the cluster allows.
func (s *Store) matchesPieceSums(ctx context.Context, d fleet.Digest) bool {
	want := s.PieceSums(d, piecesum.SHA256)
	if b, err := s.Stat(d); want == nil || err != nil || b != want.Blob {
		return false
	}
	f, err := s.openFile(d)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it was read only
	got, err := piecesum.Build(ctx, f, want.Blob, want.PieceLength, want.Algorithm)
	return err == nil && slices.Equal(got[0].Sums, want.Sums)
}

// keepPieceSums keeps the lists of d in memory, and in files if the disk takes them.
func (s *Store) keepPieceSums(d fleet.Digest, lists []piecesum.List) {
	var all []*PieceSums
	for _, l := range lists {
		all = append(all, &PieceSums{l, l.Encode()})
	}
	s.pieceSums.mu.Lock()
	s.pieceSums.lists.Store(d, all)
	s.pieceSums.mu.Unlock()
	for _, l := range all {
		if s.checkReserve(int64(len(l.Encoded))) == nil {
			s.writeCached(s.pieceSumsPath(d, l.Algorithm), l.Encoded)
		}
	}
	if !s.Has(d) { // removed meanwhile
		_ = s.dropPieceSums(d) // the next Open removes what is left
	}
}

// dropPieceSums removes the lists of d from memory and from the disk.
func (s *Store) dropPieceSums(d fleet.Digest) error {
	s.pieceSums.mu.Lock()
	defer s.pieceSums.mu.Unlock()
	for _, a := range algorithms {
		if err := os.Remove(s.pieceSumsPath(d, a)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.pieceSums.lists.Store(d, []*PieceSums(nil)) // so that the file is not loaded again
			return err
		}
	}
	s.pieceSums.lists.Delete(d)
	return nil
}

// A pieceComparer compares the data that is written to it with a list.
type pieceComparer struct {
	list    piecesum.List
	piece   []byte // the part of the next piece that was written
	next    int
	differs bool
}

func (c *pieceComparer) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0 && !c.differs; {
		if c.next == len(c.list.Sums) {
			c.differs = true // the data is longer
			break
		}
		_, length := pieceBounds(c.list, c.next)
		n := min(len(rest), int(length)-len(c.piece))
		c.piece, rest = append(c.piece, rest[:n]...), rest[n:]
		if len(c.piece) == int(length) {
			c.differs = c.list.Verify(c.next, c.piece) != nil
			c.piece, c.next = c.piece[:0], c.next+1
		}
	}
	return len(p), nil
}

// fits reports whether the list describes exactly what was written.
func (c *pieceComparer) fits() bool { return !c.differs && c.next == len(c.list.Sums) }

// pieceBounds returns the offset and length of a piece in bytes.
func pieceBounds(l piecesum.List, piece int) (offset, length int64) {
	offset = int64(piece) * l.PieceLength
	return offset, min(l.PieceLength, l.Blob.Size-offset)
}

// A PieceReader reads one blob and verifies every piece by its piece sum before it returns data. It holds one piece in
// memory, so it suits one reader that goes forward. Its methods are safe for concurrent use.
type PieceReader struct {
	store *Store
	file  *os.File
	list  piecesum.List

	mu    sync.Mutex
	buf   *[]byte // from store.pieceBuffers; nil after Close
	piece int     // the verified piece in buf, or -1
}

// OpenPieces opens the blob that sums describe. The error is fs.ErrNotExist if the store does not have it.
func (s *Store) OpenPieces(sums *PieceSums) (*PieceReader, error) {
	f, err := s.openFile(sums.Blob.Digest)
	if err != nil {
		return nil, err
	}
	buf, ok := s.pieceBuffers.Get().(*[]byte)
	if !ok {
		buf = new([]byte)
	}
	return &PieceReader{store: s, file: f, list: sums.List, buf: buf, piece: -1}, nil
}

// Size returns the length in bytes.
func (r *PieceReader) Size() int64 { return r.list.Blob.Size }

// Close closes the file.
func (r *PieceReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf != nil {
		r.store.pieceBuffers.Put(r.buf)
		r.buf = nil
	}
	return r.file.Close()
}

// ReadAt implements io.ReaderAt. It never returns corrupt data; the error is then a *CorruptError.
func (r *PieceReader) ReadAt(p []byte, off int64) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return readUnits(p, off, r.list.Blob, r.list.PieceLength, r.load)
}

// load returns the verified data of a piece, which is valid until the next call. The caller holds r.mu.
func (r *PieceReader) load(index int64) ([]byte, error) {
	piece, d := int(index), r.list.Blob.Digest
	if r.buf == nil {
		return nil, fmt.Errorf("read blob %s: %w", d.Short(), os.ErrClosed)
	}
	if piece == r.piece {
		return *r.buf, nil
	}
	start, length := pieceBounds(r.list, piece)
	*r.buf, r.piece = slices.Grow((*r.buf)[:0], int(length))[:length], -1
	_, err := r.file.ReadAt(*r.buf, start)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read blob %s: %w", d.Short(), err)
	}
	// io.EOF: the file has become shorter
	if err != nil || r.list.Verify(piece, *r.buf) != nil {
		return nil, r.store.reportCorrupt(r.store.CorruptAt(d, start))
	}
	r.piece = piece
	return *r.buf, nil
}

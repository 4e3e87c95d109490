// Package blob stores a controller's blobs: immutable files named by their SHA-256, in one directory.
//
// A blob appears completely or not at all, even if the process or the machine crashes. Every byte is verified before it
// is returned, so damage on disk never reaches a node.
//
//	DIR/HEX                    a blob, mode 0444
//	DIR/HEX.sums               the SHA-256 of each MiB; rebuilt if it is missing or damaged
//	DIR/HEX.pieces-ALGORITHM   the piece sums of a root, an encoded piecesum.List; a cache as well
//	DIR/HEX.blocks             the blocks of a root, an encoded blockindex.Index; a cache as well
//	DIR/tmp/                   files being written; Open removes those of dead processes
//
// Several processes may use one store.
package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
)

// A Store is a directory of blobs. Its methods are safe for concurrent use. It needs no Close.
type Store struct {
	dir        string
	reserve    int64 // bytes of the file system that stay free
	cache      *cache
	rebuilding sync.Mutex // held while a blob is read to rebuild its checksums
	onCorrupt  atomic.Pointer[func(*CorruptError)]

	pieceSums    pieceSumCache
	pieceBuffers sync.Pool // *[]byte, for PieceReaders
}

// Open opens the store in dir, and creates it if necessary. It removes the temporary files of dead processes. A
// read-only or full disk is not an error.
func Open(dir string) (*Store, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("open blob store: %w", err)
	}
	s := &Store{dir: dir, cache: newCache(cacheChunks)}
	err = os.MkdirAll(s.tmp(), 0o755)
	if err == nil {
		err = s.removeAllStale()
	}
	if err == nil {
		err = s.removeOrphanedCaches()
	}
	if err != nil && !readOnly(err) {
		return nil, fmt.Errorf("open blob store: %w", err)
	}
	return s, nil
}

// Has reports whether the store has a file for d, without verifying it.
func (s *Store) Has(d fleet.Digest) bool {
	_, err := s.Stat(d)
	return err == nil
}

// Stat returns the size of d, without verifying it. The error is fs.ErrNotExist if the store does not have d.
func (s *Store) Stat(d fleet.Digest) (fleet.Blob, error) {
	info, err := os.Lstat(s.path(d))
	if err != nil {
		return fleet.Blob{}, s.notFound(d, err)
	}
	if !info.Mode().IsRegular() {
		return fleet.Blob{}, fmt.Errorf("blob %s: %s is not a regular file: remove it", d.Short(), s.path(d))
	}
	return fleet.Blob{Digest: d, Size: info.Size()}, nil
}

// List returns all blobs ordered by digest, without verifying them. It ignores files with other names.
func (s *Store) List() ([]fleet.Blob, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("list blobs: %w", err)
	}
	var blobs []fleet.Blob
	for _, e := range entries {
		d, err := fleet.ParseDigest(e.Name())
		if err != nil || !e.Type().IsRegular() {
			continue
		}
		b, err := s.Stat(d)
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed since ReadDir
		}
		if err != nil {
			return nil, err
		}
		blobs = append(blobs, b)
	}
	return blobs, nil
}

// Remove removes d. Open Readers keep working. The error is fs.ErrNotExist if the store does not have d.
func (s *Store) Remove(d fleet.Digest) error {
	// In this order a crash leaves at most a blob without checksums, which are rebuilt.
	if err := os.Remove(s.sumsPath(d)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove blob %s: %w", d.Short(), err)
	}
	if err := os.Remove(s.path(d)); err != nil {
		return s.notFound(d, err)
	}
	_ = s.dropPieceSums(d) // the next Open removes what is left
	s.dropBlockIndex(d)
	return s.sync()
}

// removeOrphanedCaches removes piece sums and block indexes without a blob. A release that does not know them leaves
// them behind.
func (s *Store) removeOrphanedCaches() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name, _, _ := strings.Cut(e.Name(), ".")
		suffix := e.Name()[len(name):]
		isCache := suffix == blockIndexSuffix || strings.HasPrefix(suffix, pieceSumsInfix)
		if d, err := fleet.ParseDigest(name); isCache && err == nil && !s.Has(d) {
			_ = os.Remove(filepath.Join(s.dir, e.Name())) // a file that stays does no harm
		}
	}
	return nil
}

// Verify reads d and compares it with its digest. The error is a *CorruptError if they differ. It also removes
// checksums and piece sums that prove to be wrong: those that reject an intact blob, or accept a corrupt one.
func (s *Store) Verify(ctx context.Context, d fleet.Digest) error {
	return s.verify(ctx, d, func(*os.File, int64, int) error { return ctx.Err() })
}

// Scrub is like Verify, but reads from the disk instead of the page cache. It calls pace before it reads the next n
// bytes, which may delay it, and stops if pace returns an error.
func (s *Store) Scrub(ctx context.Context, d fleet.Digest, pace func(ctx context.Context, n int) error) error {
	return s.verify(ctx, d, func(f *os.File, off int64, n int) error {
		if err := pace(ctx, n); err != nil {
			return err
		}
		// fails only if pages cannot be dropped, and then the cache is read
		_ = unix.Fadvise(int(f.Fd()), off, int64(n), unix.FADV_DONTNEED)
		return nil
	})
}

func (s *Store) verify(ctx context.Context, d fleet.Digest, before func(f *os.File, off int64, n int) error) error {
	f, err := s.openFile(d)
	if err != nil {
		return err
	}
	defer f.Close()
	var comparers []*pieceComparer
	var also []io.Writer
	for _, l := range s.allPieceSums(d) {
		c := &pieceComparer{list: l.List}
		comparers, also = append(comparers, c), append(also, c)
	}
	got, err := hashFile(f, before, also...)
	if err != nil {
		return fmt.Errorf("verify blob %s: %w", d.Short(), err)
	}
	intact := got.blob.Digest == d
	if slices.ContainsFunc(comparers, func(c *pieceComparer) bool { return c.fits() != intact }) {
		_ = s.dropPieceSums(d) // a file that stays is not loaded again
	}
	if have, err := s.loadSums(d); err == nil && slices.Equal(have.chunks, got.chunks) != intact {
		_ = os.Remove(s.sumsPath(d)) // if that fails, the next scrub tries again
	}
	if intact {
		return nil
	}
	return s.corrupt(d, got)
}

// OnCorrupt sets a function that is called whenever corrupt data is found. It must not block or call the store.
func (s *Store) OnCorrupt(f func(*CorruptError)) { s.onCorrupt.Store(&f) }

// CorruptAt returns a *CorruptError for the chunk of d at off.
func (s *Store) CorruptAt(d fleet.Digest, off int64) *CorruptError {
	return &CorruptError{Path: s.path(d), Digest: d, Offset: off - off%chunkSize}
}

// corrupt reports and returns an error for d, whose file has the checksums got.
func (s *Store) corrupt(d fleet.Digest, got checksums) error {
	e := &CorruptError{Path: s.path(d), Digest: d, Offset: -1}
	if want, err := s.loadSums(d); err == nil {
		e.Offset = got.firstDifference(want)
	}
	return s.reportCorrupt(e)
}

func (s *Store) reportCorrupt(e *CorruptError) error {
	if f := s.onCorrupt.Load(); f != nil {
		(*f)(e)
	}
	return e
}

// Path returns the path of d's file after verifying it, for programs that cannot use a Reader.
func (s *Store) Path(ctx context.Context, d fleet.Digest) (string, error) {
	if s.matchesPieceSums(ctx, d) {
		return s.path(d), nil
	}
	if err := s.Verify(ctx, d); err != nil { // which finds out whether the file or the list is wrong
		return "", err
	}
	return s.path(d), nil
}

// Dir returns the absolute path of the store.
func (s *Store) Dir() string { return s.dir }

func (s *Store) path(d fleet.Digest) string     { return filepath.Join(s.dir, d.String()) }
func (s *Store) sumsPath(d fleet.Digest) string { return s.path(d) + ".sums" }
func (s *Store) tmp() string                    { return filepath.Join(s.dir, "tmp") }

// notFound describes an error of opening d.
func (s *Store) notFound(d fleet.Digest, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("blob %s: not in the store %s: %w", d.Short(), s.dir, fs.ErrNotExist)
	}
	return fmt.Errorf("blob %s: %w", d.Short(), err)
}

func (s *Store) openFile(d fleet.Digest) (*os.File, error) {
	if _, err := s.Stat(d); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(s.path(d), os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, s.notFound(d, err)
	}
	return f, nil
}

// sync makes renames and removals durable.
func (s *Store) sync() error {
	if err := atomicfile.SyncDir(s.dir); err != nil {
		return fmt.Errorf("sync blob store: %w", err)
	}
	return nil
}

// AddSpaceHint adds what to do to an error about a full disk.
func (s *Store) AddSpaceHint(err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("%w: delete files on the file system of %s, or an image: samara image delete IMAGE:VERSION", err, s.dir)
	}
	return err
}

// hashFile returns the checksums of f. It calls before with the range that it reads next, and stops if that fails. It
// also writes the data to hashes, which never fail.
func hashFile(f *os.File, before func(f *os.File, off int64, n int) error, hashes ...io.Writer) (checksums, error) {
	h := newHasher()
	all := io.MultiWriter(append(hashes, h)...)
	buf := make([]byte, chunkSize)
	for off := int64(0); ; {
		if err := before(f, off, len(buf)); err != nil {
			return checksums{}, err
		}
		n, err := f.ReadAt(buf, off)
		_, _ = all.Write(buf[:n])
		off += int64(n)
		if errors.Is(err, io.EOF) {
			return h.sums(), nil
		}
		if err != nil {
			return checksums{}, err
		}
	}
}

// ErrCorrupt means that a blob's file does not match its digest. The error is a *CorruptError.
var ErrCorrupt = errors.New("corrupt blob")

// A CorruptError describes a corrupt blob.
type CorruptError struct {
	Path   string
	Digest fleet.Digest
	Offset int64 // of the first MiB that differs, in bytes; -1 if unknown
}

// Error includes the path and what to do.
func (e *CorruptError) Error() string {
	where := "does not match its SHA-256"
	if e.Offset >= 0 {
		where = fmt.Sprintf("differs from its SHA-256 in the MiB at byte %d", e.Offset)
	}
	return fmt.Sprintf("%v: %s %s: if no other controller or node can repair it, "+
		"delete the file and import the image again", ErrCorrupt, e.Path, where)
}

func (e *CorruptError) Is(target error) bool { return target == ErrCorrupt }

const reserveInterval = 100 * time.Millisecond

// SetReserve sets how many bytes of the file system must stay free. Larger blobs are rejected. Call it before the store
// is used.
func (s *Store) SetReserve(bytes int64) { s.reserve = bytes }

// CheckSpace returns an error with a fix if the disk is too full to store anything.
func (s *Store) CheckSpace() error { return s.AddSpaceHint(s.checkReserve(0)) }

// checkReserve returns an error that wraps unix.ENOSPC if size more bytes would use the reserve, or no inode is free.
func (s *Store) checkReserve(size int64) error {
	var fs unix.Statfs_t
	if s.reserve == 0 || unix.Statfs(s.dir, &fs) != nil {
		return nil
	}
	if fs.Files > 0 && fs.Ffree == 0 { // some file systems have no fixed number
		return fmt.Errorf("%w: all %d inodes are in use, as df -i shows", unix.ENOSPC, fs.Files)
	}
	free := int64(fs.Bavail) * fs.Bsize
	if free-size >= s.reserve {
		return nil
	}
	return fmt.Errorf("%w: %d of %d MiB are free, and %d MiB stay in reserve for the controller's state",
		unix.ENOSPC, free>>20, int64(fs.Blocks)*fs.Bsize>>20, s.reserve>>20)
}

// WithReserve returns a context for a program that writes to a Temp. It is canceled, with the reason as its cause, when
// the reserve is being used.
func (s *Store) WithReserve(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		tick := time.NewTicker(reserveInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if err := s.checkReserve(0); err != nil {
					cancel(s.AddSpaceHint(err))
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// readOnly reports whether err means that the disk cannot be written, although it can be read.
func readOnly(err error) bool {
	return errors.Is(err, unix.EROFS) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.EIO)
}

package blob

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

// A Writer writes one new blob. It is not safe for concurrent use. End it with Commit or Abort; Abort after Commit does
// nothing, so it can be deferred.
type Writer struct {
	store *Store
	file  *os.File // nil after Commit or Abort
	hash  *hasher
	err   error // first error of Write
}

// ErrMismatch means that data is not the expected blob.
var ErrMismatch = errors.New("data does not match the expected blob")

var errClosed = errors.New("write blob: the writer has ended")

// Create starts a new blob.
func (s *Store) Create() (*Writer, error) {
	err := s.checkReserve(0)
	var f *os.File
	if err == nil {
		f, err = s.createTemp()
	}
	if err != nil {
		return nil, fmt.Errorf("create blob: %w", s.AddSpaceHint(err))
	}
	return &Writer{store: s, file: f, hash: newHasher()}, nil
}

func (w *Writer) Write(p []byte) (int, error) {
	if w.file == nil {
		return 0, errClosed
	}
	if w.err != nil {
		return 0, w.err
	}
	var err error
	if w.hash.filled+len(p) >= chunkSize { // once per chunk
		err = w.store.checkReserve(int64(len(p)))
	}
	n := 0
	if err == nil {
		n, err = w.file.Write(p)
	}
	w.hash.Write(p[:n])
	if err != nil {
		w.err = fmt.Errorf("write blob: %w", w.store.AddSpaceHint(err))
	}
	return n, w.err
}

// Commit adds the blob to the store. It is durable when Commit returns, and replaces a corrupt file of the same digest.
// After an error nothing is left behind.
func (w *Writer) Commit() (fleet.Blob, error) { return w.commit(nil) }

// CommitAs is Commit for a known blob. The error is ErrMismatch if other data was written; the store is unchanged then.
func (w *Writer) CommitAs(want fleet.Blob) error {
	_, err := w.commit(&want)
	return err
}

func (w *Writer) commit(want *fleet.Blob) (fleet.Blob, error) {
	if w.file == nil {
		return fleet.Blob{}, errClosed
	}
	defer w.Abort()
	if w.err != nil {
		return fleet.Blob{}, w.err
	}
	of := w.hash.sums()
	if err := of.compare(want); err != nil {
		return fleet.Blob{}, err
	}
	if err := w.store.commit(w.file, of); err != nil {
		return fleet.Blob{}, err
	}
	err := w.file.Close()
	w.file = nil
	return of.blob, err
}

// Abort removes what was written.
func (w *Writer) Abort() {
	if w.file == nil {
		return
	}
	_ = os.Remove(w.file.Name())
	_ = w.file.Close()
	w.file = nil
}

// AdoptAs turns a file that another program wrote to a Temp of this store into a known blob, without copying it. The
// error is ErrMismatch if the file holds other data. After an error the file is unchanged.
func (s *Store) AdoptAs(ctx context.Context, path string, want fleet.Blob) error {
	f, _, err := s.openTemp(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // commit syncs it
	of, err := hashFile(f, func(*os.File, int64, int) error { return ctx.Err() })
	if err != nil {
		return fmt.Errorf("adopt blob: %w", err)
	}
	if err := of.compare(&want); err != nil {
		return err
	}
	return s.commit(f, of)
}

// AdoptRoot is AdoptAs for the new root of an image, which also gets its piece sums. It reads the file once, and
// computes all checksums side by side. It writes the data to also, in whole pieces, and stops if one of them fails.
func (s *Store) AdoptRoot(ctx context.Context, path string, pieceLength int64, also ...io.Writer) (fleet.Blob, error) {
	f, size, err := s.openTemp(path)
	if err != nil {
		return fleet.Blob{}, err
	}
	defer func() { _ = f.Close() }() // commit syncs it
	whole := sha256.New()
	chunks := NewSummer(chunkSize, func(b []byte) fleet.Digest { return sha256.Sum256(b) })
	writers := append([]io.Writer{whole, chunks}, also...)
	var pieces []*Summer[piecesum.Sum]
	for i, a := range algorithms {
		pieces = append(pieces, NewSummer(pieceLength, a.Sum))
		writers = append(writers, pieces[i])
	}
	if err := writeToAll(ctx, writers, io.NewSectionReader(f, 0, size), max(pieceLength, 4*chunkSize)); err != nil {
		return fleet.Blob{}, fmt.Errorf("adopt blob: %w", err)
	}
	b := fleet.Blob{Digest: fleet.Digest(whole.Sum(nil)), Size: size}
	if err := s.commit(f, checksums{b, chunks.Sums}); err != nil {
		return fleet.Blob{}, err
	}
	var lists []piecesum.List
	for i, a := range algorithms {
		lists = append(lists, piecesum.List{Algorithm: a, Blob: b, PieceLength: pieceLength, Sums: pieces[i].Sums})
	}
	s.keepPieceSums(b.Digest, lists)
	return b, nil
}

// openTemp opens a file in a Temp for adoption, and returns its size.
func (s *Store) openTemp(path string) (*os.File, int64, error) {
	if rel, err := filepath.Rel(s.tmp(), path); err != nil || strings.HasPrefix(rel, "..") {
		return nil, 0, fmt.Errorf("adopt blob: %s is not below %s", path, s.tmp())
	}
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, 0, fmt.Errorf("adopt blob: %w", err)
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		_ = f.Close()
		return nil, 0, fmt.Errorf("adopt blob: %w", err)
	}
	return f, info.Size(), nil
}

// commit renames f, whose checksums are of, to its name in the store.
func (s *Store) commit(f *os.File, of checksums) error {
	fail := func(err error) error {
		return fmt.Errorf("commit blob: %w", s.AddSpaceHint(err))
	}
	if err := f.Chmod(0o444); err != nil {
		return fail(err)
	}
	if err := f.Sync(); err != nil {
		return fail(err)
	}
	name, err := s.writeTemp(of.encode())
	if err != nil {
		return fail(err)
	}
	_ = s.dropPieceSums(of.blob.Digest) // they may be those of a corrupt file; a list that stays is not loaded again
	s.dropBlockIndex(of.blob.Digest)
	// In this order a crash leaves at most a blob without checksums, which are rebuilt.
	if err := os.Rename(f.Name(), s.path(of.blob.Digest)); err != nil {
		_ = os.Remove(name)
		return fail(err)
	}
	if err := os.Rename(name, s.sumsPath(of.blob.Digest)); err != nil {
		_ = os.Remove(name)
		return fail(err)
	}
	return s.sync()
}

// A Temp is a directory for files that other programs write, on the store's file system. If the process dies before
// Remove, the next Open removes it.
type Temp struct {
	store *Store
	path  string
	lock  *os.File
}

// TempDir creates an empty Temp.
func (s *Store) TempDir() (*Temp, error) {
	err := s.checkReserve(0)
	if err == nil {
		err = os.MkdirAll(s.tmp(), 0o755) // Open could not create it if the disk was full
	}
	if err != nil {
		return nil, fmt.Errorf("make temporary directory: %w", s.AddSpaceHint(err))
	}
	path, err := os.MkdirTemp(s.tmp(), "dir-")
	if err != nil {
		return nil, fmt.Errorf("make temporary directory: %w", s.AddSpaceHint(err))
	}
	f, err := os.Open(path)
	if err != nil {
		_ = os.Remove(path)
		return nil, fmt.Errorf("make temporary directory: %w", err)
	}
	if err := lockTemp(f); err != nil {
		_ = os.Remove(path)
		_ = f.Close()
		return nil, fmt.Errorf("make temporary directory: %w", err)
	}
	return &Temp{store: s, path: path, lock: f}, nil
}

// Create creates a file of size bytes, and allocates them on the disk, so that a full disk is noticed now. The caller
// closes the file.
func (t *Temp) Create(name string, size int64) (*os.File, error) {
	return t.create(name, size, func(f *os.File) (err error) {
		for again := true; again; again = errors.Is(err, unix.EINTR) {
			err = unix.Fallocate(int(f.Fd()), 0, 0, size)
		}
		if errors.Is(err, unix.EOPNOTSUPP) {
			return f.Truncate(size) // the file system cannot allocate
		}
		return err
	})
}

// CreateSparse creates a file of size bytes that is one hole, for CopyRange to fill. The caller expects the file to
// share all but newBytes with a blob. The disk must have room for newBytes, or for the whole file if the file system
// has no reflinks. Nothing is allocated, so the caller should write with a context from WithReserve. It closes the
// file.
func (t *Temp) CreateSparse(name string, size, newBytes int64) (*os.File, error) {
	if !t.hasReflinks() {
		newBytes = size
	}
	return t.create(name, newBytes, func(f *os.File) error { return f.Truncate(size) })
}

// hasReflinks reports whether files in the directory can share blocks. It clones an empty file to find out.
func (t *Temp) hasReflinks() bool {
	f, err := os.CreateTemp(t.path, "probe-")
	if err != nil {
		return false
	}
	defer func() { _, _ = f.Close(), os.Remove(f.Name()) }() // Remove removes what is left
	return unix.IoctlFileClone(int(f.Fd()), int(f.Fd())) == nil
}

// create creates a file that will take size bytes of the disk, and calls resize to give it its length.
func (t *Temp) create(name string, size int64, resize func(*os.File) error) (*os.File, error) {
	if err := t.store.checkReserve(size); err != nil {
		return nil, fmt.Errorf("take %d bytes for a temporary file: %w", size, t.store.AddSpaceHint(err))
	}
	f, err := os.OpenFile(filepath.Join(t.path, name), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("make temporary file: %w", t.store.AddSpaceHint(err))
	}
	if err := resize(f); err != nil {
		_ = os.Remove(f.Name())
		_ = f.Close()
		return nil, fmt.Errorf("take %d bytes for a temporary file: %w", size, t.store.AddSpaceHint(err))
	}
	return f, nil
}

// Path returns the absolute path of the directory.
func (t *Temp) Path() string { return t.path }

// Remove removes the directory with its content. It may be called again.
func (t *Temp) Remove() error {
	err := os.RemoveAll(t.path)
	_ = t.lock.Close()
	if err != nil {
		return fmt.Errorf("remove temporary directory: %w", err)
	}
	return nil
}

// createTemp creates a temporary file that is locked until it is closed.
func (s *Store) createTemp() (*os.File, error) {
	if err := os.MkdirAll(s.tmp(), 0o755); err != nil { // Open could not create it if the disk was full
		return nil, err
	}
	f, err := os.CreateTemp(s.tmp(), "file-")
	if err != nil {
		return nil, err
	}
	if err := lockTemp(f); err != nil {
		_ = os.Remove(f.Name())
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// lockTemp locks f with flock(2) to mark it as in use. The kernel releases the lock when the process dies. Another
// process may remove f before it is locked, which is an error.
func lockTemp(f *os.File) error {
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	held, err := f.Stat()
	if err != nil {
		return err
	}
	named, err := os.Lstat(f.Name())
	if err != nil {
		return err
	}
	if !os.SameFile(held, named) {
		return fmt.Errorf("%s was replaced by another process", f.Name())
	}
	return nil
}

// removeAllStale removes the temporary files of dead processes.
func (s *Store) removeAllStale() error {
	entries, err := os.ReadDir(s.tmp())
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := removeStale(filepath.Join(s.tmp(), e.Name())); err != nil {
			return err
		}
	}
	return nil
}

func removeStale(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		defer f.Close()
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
			return nil // its process is alive
		}
	}
	return os.RemoveAll(path)
}

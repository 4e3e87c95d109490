package blob

import (
	"container/list"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// A Reader reads one blob and verifies every MiB before it returns data. Its methods are safe for concurrent use;
// io.NewSectionReader(r, 0, r.Size()) makes an io.ReadSeeker.
type Reader struct {
	store *Store
	file  *os.File
	sums  checksums
}

// Open opens d for reading. The error is fs.ErrNotExist if the store does not have d, and ErrCorrupt if its file does
// not match. Open reads the whole blob only if its checksums are missing.
func (s *Store) Open(d fleet.Digest) (*Reader, error) {
	f, err := s.openFile(d)
	if err != nil {
		return nil, err
	}
	of, err := s.sumsOf(d, f)
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return &Reader{store: s, file: f, sums: of}, nil
}

// maxSmallBlob is the largest blob that ReadSmall reads.
const maxSmallBlob = fleet.MaxAgentResponse / 2

// ReadSmall returns the content of a small blob.
func (s *Store) ReadSmall(b fleet.Blob) ([]byte, error) {
	if b.Size > maxSmallBlob {
		return nil, fmt.Errorf("%w blob %s: %d bytes, at most %d",
			fleet.ErrInvalid, b.Digest.Short(), b.Size, maxSmallBlob)
	}
	return s.ReadAll(b.Digest)
}

// ReadAll returns the content of a blob, whatever its size.
func (s *Store) ReadAll(d fleet.Digest) ([]byte, error) {
	r, err := s.Open(d)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	data := make([]byte, r.Size())
	n, err := r.ReadAt(data, 0)
	return data[:n], err
}

func (r *Reader) Blob() fleet.Blob { return r.sums.blob }

// Size returns the length in bytes.
func (r *Reader) Size() int64 { return r.sums.blob.Size }

// File returns the blob's file for sendfile. The caller must verify the data itself, must not change the file's offset,
// and must not close it.
func (r *Reader) File() *os.File { return r.file }

// ReportCorrupt reports that the chunk at off, read through File, is corrupt, and returns the *CorruptError.
func (r *Reader) ReportCorrupt(off int64) error {
	return r.store.reportCorrupt(r.store.CorruptAt(r.sums.blob.Digest, off))
}

// Close closes the file.
func (r *Reader) Close() error { return r.file.Close() }

// ReadAt implements io.ReaderAt. It never returns corrupt data; the error is then a *CorruptError.
func (r *Reader) ReadAt(p []byte, off int64) (int, error) {
	return readUnits(p, off, r.sums.blob, chunkSize, r.chunk)
}

// readUnits is ReadAt for a blob that is verified in units of some bytes. load returns the data of a unit.
func readUnits(p []byte, off int64, b fleet.Blob, unit int64, load func(index int64) ([]byte, error)) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("read blob %s: negative offset %d", b.Digest.Short(), off)
	}
	done := 0
	for done < len(p) {
		at := off + int64(done)
		if at >= b.Size {
			return done, io.EOF
		}
		data, err := load(at / unit)
		if err != nil {
			return done, err
		}
		done += copy(p[done:], data[at%unit:])
	}
	return done, nil
}

// chunk returns the verified data of a chunk, which must not be changed.
func (r *Reader) chunk(index int64) ([]byte, error) {
	return r.store.cache.read(chunkKey{r.sums.blob.Digest, index}, func() ([]byte, error) {
		start := index * chunkSize
		data := make([]byte, min(chunkSize, r.Size()-start))
		_, err := r.file.ReadAt(data, start)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("read blob %s: %w", r.sums.blob.Digest.Short(), err)
		}
		// io.EOF: the file has become shorter
		if err != nil || fleet.Digest(sha256.Sum256(data)) != r.sums.chunks[index] {
			return nil, r.ReportCorrupt(start)
		}
		return data, nil
	})
}

// cacheChunks limits the cache to 64 MiB, more than a kernel and an initramfs, so that many nodes can fetch them while
// they are read once.
const cacheChunks = 64

// A cache keeps the most recently used chunks after verification. Keys contain the digest, so entries never become
// stale.
type cache struct {
	capacity int

	mu     sync.Mutex
	chunks map[chunkKey]*list.Element // of *chunk
	lru    *list.List                 // most recently used first
}

type chunkKey struct {
	blob  fleet.Digest
	index int64
}

// A chunk is loaded by one goroutine. data and err may be read once ready is closed.
type chunk struct {
	key   chunkKey
	ready chan struct{}
	data  []byte
	err   error
}

func newCache(most int) *cache {
	return &cache{capacity: most, chunks: map[chunkKey]*list.Element{}, lru: list.New()}
}

// read returns the data of a chunk, and calls load if it is not cached. Concurrent calls wait for one load, but do not
// share its error.
func (c *cache) read(key chunkKey, load func() ([]byte, error)) ([]byte, error) {
	for {
		found, isNew := c.getOrAdd(key)
		if isNew {
			found.data, found.err = load()
			if found.err != nil {
				c.remove(found)
			}
			close(found.ready)
			return found.data, found.err
		}
		<-found.ready
		if found.err == nil {
			return found.data, nil
		}
	}
}

// getOrAdd returns the chunk, and whether the caller must load it.
func (c *cache) getOrAdd(key chunkKey) (found *chunk, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.chunks[key]; ok {
		c.lru.MoveToFront(e)
		return e.Value.(*chunk), false
	}
	fresh := &chunk{key: key, ready: make(chan struct{})}
	c.chunks[key] = c.lru.PushFront(fresh)
	for c.lru.Len() > c.capacity {
		last := c.lru.Back()
		c.lru.Remove(last)
		delete(c.chunks, last.Value.(*chunk).key)
	}
	return fresh, true
}

// remove removes a chunk that could not be loaded.
func (c *cache) remove(gone *chunk) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.chunks[gone.key]; ok && e.Value.(*chunk) == gone {
		c.lru.Remove(e)
		delete(c.chunks, gone.key)
	}
}

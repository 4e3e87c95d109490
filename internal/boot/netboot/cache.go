package netboot

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/meminfo"
)

// Bounds of the boot file cache.
const (
	cacheSize    = 512 << 20       // bytes: the kernels and initramfs of a handful of images
	cacheReserve = 4               // a file is cached only if that many times its size of memory is available
	cacheIdle    = time.Minute     // without requests, after which a file may be evicted for another
	loadTimeout  = 2 * time.Second // that a request waits for a file being loaded, before it reads the store itself
)

// A bootFileCache keeps kernels and initramfs in memory, verified, so that a thousand machines that fetch one at once cost one
// read of the disk and no copies. Each file is loaded once however many requests wait for it. Requests for files that do not
// fit read the store. Its methods may be called from any goroutine.
type bootFileCache struct {
	open      func(fleet.Digest) (Blob, error)
	available func() int64 // memory, in bytes
	now       func() time.Time

	mu      sync.Mutex
	files   map[fleet.Digest]*cachedFile
	bytes   int64 // of files, those being loaded included
	closed  bool
	loading sync.WaitGroup
}

// A cachedFile is being loaded until ready is closed. Then data is nil if the file could not be read.
type cachedFile struct {
	size  int64
	used  time.Time // last request, guarded by the cache's lock
	ready chan struct{}
	data  *memoryFile

	digests sync.Map // of its variants: a func() fleet.Digest by variant
}

func newBootFileCache(open func(fleet.Digest) (Blob, error)) *bootFileCache {
	return &bootFileCache{open: open, available: availableMemory, now: time.Now, files: map[fleet.Digest]*cachedFile{}}
}

// read returns a file. It returns nil if the file does not fit, cannot be read, or is not loaded within loadTimeout.
func (c *bootFileCache) read(ctx context.Context, b fleet.Blob) *memoryFile {
	f := c.load(b)
	if f == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	select {
	case <-f.ready:
		return f.data
	case <-ctx.Done():
		return nil
	}
}

// digest returns the SHA-256 of a variant of a file, which it computes once. It returns false if read returns nil.
func (c *bootFileCache) digest(ctx context.Context, b fleet.Blob, v variant) (fleet.Digest, bool) {
	f, data := c.load(b), c.read(ctx, b)
	if f == nil || data == nil {
		return fleet.Digest{}, false
	}
	compute, _ := f.digests.LoadOrStore(v, sync.OnceValue(func() fleet.Digest {
		sum := sha256.New()
		_, _ = io.Copy(sum, v.of(data)) // neither fails
		return fleet.Digest(sum.Sum(nil))
	}))
	return compute.(func() fleet.Digest)(), true
}

// load returns a file, which may still be being loaded, or nil if it does not fit. It does not wait.
func (c *bootFileCache) load(b fleet.Blob) *cachedFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if f, ok := c.files[b.Digest]; ok {
		f.used = now
		return f
	}
	if c.closed || b.Size <= 0 || !c.makeRoom(b.Size, now) {
		return nil
	}
	f := &cachedFile{size: b.Size, used: now, ready: make(chan struct{})}
	c.files[b.Digest] = f
	c.bytes += f.size
	c.loading.Go(func() {
		defer close(f.ready)
		data, err := c.readBlob(b.Digest, f.size)
		if err == nil {
			f.data, err = newMemoryFile(data)
		}
		if err == nil {
			return
		}
		c.mu.Lock() // the next request tries again, and meets the error in the store
		defer c.mu.Unlock()
		if c.files[b.Digest] == f {
			c.remove(b.Digest)
		}
	})
	return f
}

// makeRoom evicts idle files, the longest idle first, and reports whether size more bytes fit. It never evicts a file in use:
// two images that do not fit together must not push each other out at each request.
func (c *bootFileCache) makeRoom(size int64, now time.Time) bool {
	if size > cacheSize || c.available()/cacheReserve < size {
		return false
	}
	for c.bytes+size > cacheSize {
		var oldest fleet.Digest
		for d, f := range c.files {
			if o := c.files[oldest]; o == nil || f.used.Before(o.used) {
				oldest = d
			}
		}
		if now.Sub(c.files[oldest].used) < cacheIdle {
			return false
		}
		c.remove(oldest)
	}
	return true
}

// remove forgets a file, under the lock. Responses that send it keep its bytes.
func (c *bootFileCache) remove(d fleet.Digest) {
	c.bytes -= c.files[d].size
	delete(c.files, d)
}

// readBlob reads a whole blob, whose ReadAt verifies it.
func (c *bootFileCache) readBlob(d fleet.Digest, size int64) ([]byte, error) {
	b, err := c.open(d)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	if b.Size() != size {
		return nil, fmt.Errorf("blob %s: %d bytes, want %d", d.Short(), b.Size(), size)
	}
	const step = 1 << 20
	data := make([]byte, size)
	for off := int64(0); off < size; off += step {
		c.mu.Lock()
		closed := c.closed
		c.mu.Unlock()
		if closed {
			return nil, os.ErrClosed
		}
		chunk := data[off:min(off+step, size)]
		if n, err := b.ReadAt(chunk, off); n < len(chunk) {
			return nil, fmt.Errorf("blob %s: %w", d.Short(), err)
		}
	}
	return data, nil
}

// retain removes every file that is not among those.
func (c *bootFileCache) retain(files map[fleet.Digest]bootFile) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for d := range c.files {
		if _, ok := files[d]; !ok {
			c.remove(d)
		}
	}
}

// usage returns the number of files and their bytes, those being loaded included.
func (c *bootFileCache) usage() (files int, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.files), c.bytes
}

// close stops loading. It waits for reads of the disk for shutdownTimeout at most, since one that hangs cannot be cancelled.
// Cached files may still be read.
func (c *bootFileCache) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		c.loading.Wait()
	}()
	select {
	case <-ended:
	case <-time.After(shutdownTimeout):
	}
}

// availableMemory returns how many bytes can be allocated without swapping (proc_meminfo(5), MemAvailable), or MaxInt64 if that
// is not known.
func availableMemory() int64 {
	ram, err := meminfo.Read()
	if err != nil {
		return math.MaxInt64
	}
	return ram.Available
}

// A memoryReader reads a cached file, or parts of it, for one response.
type memoryReader struct {
	parts [][]byte
	file  *memoryFile // that has the parts; nil if they are on the heap
	size  int64
	pos   int64
}

func newMemoryReader(parts ...[]byte) *memoryReader {
	r := &memoryReader{parts: parts}
	for _, p := range parts {
		r.size += int64(len(p))
	}
	return r
}

// Read implements io.Reader.
func (r *memoryReader) Read(p []byte) (int, error) {
	defer runtime.KeepAlive(r.file)
	data := r.next(int64(len(p)))
	if len(data) == 0 && len(p) > 0 {
		return 0, io.EOF
	}
	return copy(p, data), nil
}

// Seek implements io.Seeker.
func (r *memoryReader) Seek(offset int64, whence int) (int64, error) {
	r.pos = offset + [...]int64{io.SeekStart: 0, io.SeekCurrent: r.pos, io.SeekEnd: r.size}[whence]
	return r.pos, nil
}

// next returns up to n of the next bytes, and moves past them. It returns none at the end only.
func (r *memoryReader) next(n int64) []byte {
	at := r.pos
	for _, p := range r.parts {
		if size := int64(len(p)); at < size {
			data := p[at:min(size, at+n)]
			r.pos += int64(len(data))
			return data
		} else {
			at -= size
		}
	}
	return nil
}

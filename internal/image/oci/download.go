package oci

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// cacheAge is how long a layer stays in the cache after its last use.
const cacheAge = 7 * 24 * time.Hour

// layers downloads layers and returns the tree that they make.
func (p *puller) layers(ctx context.Context, layers []v1.Descriptor) (*rootfs.Tree, error) {
	if err := os.MkdirAll(p.cache(), 0o700); err != nil {
		return nil, err
	}
	if err := removeOld(p.cache(), time.Now().Add(-cacheAge)); err != nil {
		return nil, err
	}
	if err := p.checkSpace(layers); err != nil {
		return nil, err
	}
	m := &meter{report: p.progress}
	var digests []v1.Hash
	for _, l := range layers {
		m.total += l.Size
		digests = append(digests, l.Digest)
	}
	return merge(ctx, p.Dir, digests, func(ctx context.Context, i int) (io.ReadCloser, error) {
		f, err := p.layer(ctx, layers[i], m)
		if err != nil {
			return nil, err
		}
		return struct { // without ReadAt, so that the file is closed once it was read
			io.Reader
			io.Closer
		}{readerFunc(func(b []byte) (int, error) {
			n, err := f.Read(b)
			m.add(0, int64(n))
			return n, err
		}), f}, nil
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// removeOld removes the files in a directory that were last changed before a time.
func removeOld(dir string, before time.Time) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, f := range files {
		if info, err := f.Info(); err == nil && info.ModTime().Before(before) {
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// cache returns the directory of downloaded layers.
func (o Options) cache() string { return filepath.Join(o.Dir, "layers") }

// cached returns the name of the file for a layer. It is complete once it has the layer's size.
func (p *puller) cached(l v1.Descriptor) string {
	return filepath.Join(p.cache(), l.Digest.Algorithm+"-"+l.Digest.Hex)
}

// checkSpace returns an error if the disk has no room for the layers that are missing in the cache.
func (p *puller) checkSpace(layers []v1.Descriptor) error {
	var missing int64
	for _, l := range layers {
		missing += l.Size
		if info, err := os.Stat(p.cached(l)); err == nil {
			missing -= info.Size()
		}
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(p.Dir, &disk); err != nil {
		return fmt.Errorf("%s: %w", p.Dir, err)
	}
	if free := int64(disk.Bavail) * disk.Bsize; free < missing {
		return fullDisk(p.Dir, fmt.Sprintf("%d MB of the image are missing, and %d MB are free", missing/1e6, free/1e6))
	}
	return nil
}

func fullDisk(dir, why string) error {
	return fmt.Errorf("%w in %s, where layers are downloaded (%s)", unix.ENOSPC, dir, why)
}

// layer returns the verified blob of a layer, from the cache as far as possible. Its file is locked until it is closed.
func (p *puller) layer(ctx context.Context, l v1.Descriptor, m *meter) (_ *os.File, err error) {
	f, err := os.OpenFile(p.cached(l), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = f.Close()
		}
	}()
	if err := lock(ctx, f); err != nil {
		return nil, err
	}
	now := time.Now()
	if err := os.Chtimes(f.Name(), now, now); err != nil {
		return nil, err
	}
	had, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	m.add(had, 0)
	if err := p.fetch(ctx, f, l, m); err != nil {
		return nil, err
	}
	_, err = f.Seek(0, io.SeekStart)
	return f, err
}

// fetchFrom completes the file of a layer from one source. It returns errDigest, and empties the file, if the source
// has other contents.
func (p *puller) fetchFrom(ctx context.Context, f *os.File, l v1.Descriptor, from source, m *meter) error {
	for {
		had, err := f.Seek(0, io.SeekEnd)
		if err != nil {
			return err
		}
		if err := p.download(ctx, f, l, from, had, m); err != nil {
			return err
		}
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if err := checkDigest(ctx, f, l.Digest); !errors.Is(err, errDigest) {
			return err
		}
		if err := f.Truncate(0); err != nil {
			return err
		}
		m.add(-max(l.Size, had), 0)
		if had == 0 { // otherwise what was cached may be the damaged part
			return errDigest
		}
	}
}

// lock waits until no other process downloads into the file.
func lock(ctx context.Context, f *os.File) error {
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		}
		if err := retry.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

// download appends the rest of a layer to the first had bytes.
func (p *puller) download(ctx context.Context, f *os.File, l v1.Descriptor, from source, had int64, m *meter) error {
	most := had // bytes of the layer that were there at any time
	for failures := 0; had < l.Size; {
		now, err := downloadFrom(ctx, f, l, from, had, m)
		if had = now; err == nil {
			continue
		}
		if errors.Is(err, unix.ENOSPC) {
			return errors.Join(fullDisk(p.Dir, "the layer is removed"), f.Truncate(0))
		}
		if had > most {
			most, failures = had, 0
		}
		if failures++; failures == p.attempts || ctx.Err() != nil || refused(err) {
			return err
		}
		if err := p.backoff.Sleep(ctx, failures-1); err != nil {
			return err
		}
	}
	return nil
}

// refused reports whether a request has failed for good. The transport has repeated it if a server was only busy.
func refused(err error) bool {
	var answer *transport.Error
	var busy *busyError
	return errors.As(err, &answer) || errors.As(err, &busy) || errors.Is(err, errPlainHTTP)
}

// downloadFrom requests a layer from an offset on. It returns how much of it is in the file.
func downloadFrom(ctx context.Context, f *os.File, l v1.Descriptor, from source, at int64, m *meter) (int64, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, from.url, nil)
	if err != nil {
		return at, err
	}
	r.Header.Set("Accept-Encoding", "identity") // or net/http would unpack a layer that a web server labels as gzip
	if at > 0 {
		r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", at, l.Size-1))
	}
	resp, err := (&http.Client{Transport: from.transport}).Do(r)
	if err != nil {
		return at, err
	}
	defer resp.Body.Close()
	if err := transport.CheckError(resp, http.StatusOK, http.StatusPartialContent); err != nil {
		return at, err
	}
	if resp.StatusCode == http.StatusOK && at > 0 { // this registry sends whole layers only
		m.add(-at, 0)
		at = 0
		if err := f.Truncate(0); err != nil {
			return at, err
		}
	}
	buf := make([]byte, 256<<10)
	for at < l.Size {
		n, err := resp.Body.Read(buf[:min(int64(len(buf)), l.Size-at)])
		if _, err := f.WriteAt(buf[:n], at); err != nil {
			return at, err
		}
		at += int64(n)
		m.add(int64(n), 0)
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil && at < l.Size {
			return at, err
		}
	}
	return at, nil
}

// A meter counts the bytes of an image's layers that were downloaded and unpacked.
type meter struct {
	report func(step string, done, total int64)
	total  int64

	mu                   sync.Mutex
	downloaded, unpacked int64
}

func (m *meter) add(downloaded, unpacked int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.downloaded += downloaded
	m.unpacked += unpacked
	if m.downloaded < m.total {
		m.report("download", m.downloaded, m.total)
	} else {
		m.report("unpack", m.unpacked, m.total)
	}
}

package secureboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

const (
	// cacheTime is how long a chain, or the reason why there is none, is kept. Changes of the directory count after that.
	cacheTime = 15 * time.Second
	// foundTime is how long Lacks relies on loaders that were found, so that an idle controller seldom reads them.
	foundTime = 10 * time.Minute
	// verdictTime is how long the verdict on an image version is kept when it is not read again.
	verdictTime = 24 * time.Hour
)

// A Cache reads chains when machines need them. So images of earlier releases need no new import, and the state holds
// nothing about loaders. Its methods are safe for concurrent use.
type Cache struct {
	Blobs *blob.Store
	// Dir has loaders for images without any. Those in Dir/IMAGE replace the image's own. "" is no directory.
	Dir string

	mu       sync.Mutex
	entries  map[cacheKey]*cacheEntry
	verdicts map[cacheKey]verdict
}

type cacheKey struct {
	image        string
	root, kernel fleet.Digest
}

func keyOf(image string, v fleet.ImageVersion) cacheKey {
	return cacheKey{image, v.Root.Digest, v.Kernel.Digest}
}

// A cacheEntry is being read until ready is closed.
type cacheEntry struct {
	ready   chan struct{}
	expires time.Time // zero while it is being read; guarded by the cache's lock
	chain   Chain
	err     error
}

// A verdict is the result of the last search for loaders that could read the image.
type verdict struct {
	at  time.Time
	err error
}

// Chain returns the chain of an image version, with its default kernel. If ctx ends first, the reading goes on.
func (c *Cache) Chain(ctx context.Context, image string, v fleet.ImageVersion) (Chain, error) {
	e := c.entry(image, v)
	select {
	case <-e.ready:
		return e.chain, e.err
	case <-ctx.Done():
		return Chain{}, ctx.Err()
	}
}

// Lacks returns why this controller has no loaders for an image version, or nil. If ctx ends first or the image cannot
// be read, the last verdict stands.
func (c *Cache) Lacks(ctx context.Context, image string, v fleet.ImageVersion) error {
	last := func() verdict {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.verdicts[keyOf(image, v)]
	}
	if l := last(); l.err != nil || time.Since(l.at) > foundTime {
		_, _ = c.Chain(ctx, image, v) // renews the verdict
	}
	return last().err
}

func (c *Cache) entry(image string, v fleet.ImageVersion) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, key := time.Now(), keyOf(image, v)
	maps.DeleteFunc(c.entries, func(_ cacheKey, e *cacheEntry) bool { return !e.expires.IsZero() && now.After(e.expires) })
	if e, ok := c.entries[key]; ok {
		return e
	}
	if c.entries == nil {
		c.entries, c.verdicts = map[cacheKey]*cacheEntry{}, map[cacheKey]verdict{}
	}
	maps.DeleteFunc(c.verdicts, func(_ cacheKey, v verdict) bool { return now.Sub(v.at) > verdictTime })
	e := &cacheEntry{ready: make(chan struct{})}
	c.entries[key] = e
	go func() {
		defer close(e.ready)
		e.chain, e.err = c.read(image, v)
		c.mu.Lock()
		defer c.mu.Unlock()
		e.expires = time.Now().Add(cacheTime)
		if !errors.Is(e.err, errUnreadable) {
			c.verdicts[key] = verdict{time.Now(), e.err}
		}
	}()
	return e
}

var errUnreadable = errors.New("this controller cannot read the image")

func (c *Cache) read(image string, v fleet.ImageVersion) (Chain, error) {
	unreadable := func(err error) (Chain, error) {
		return Chain{}, fmt.Errorf("%w: %w; samara controller list shows what each controller lacks", errUnreadable, err)
	}
	root, err := c.Blobs.Open(v.Root.Digest)
	if err != nil {
		return unreadable(err)
	}
	defer func() { _ = root.Close() }() // it is only read
	fsys, err := squashfs.New(root)
	if err != nil {
		return unreadable(err)
	}
	loaders, err := findLoaders(fsys, c.Dir, image, v.Arch)
	if err != nil {
		return Chain{}, err
	}
	kernel, err := c.readBlob(v.Kernel.Digest)
	if err != nil {
		return unreadable(err)
	}
	return Chain{loaders, findKernel(fsys, v.Arch, v.KernelRelease, kernel)}, nil
}

func (c *Cache) readBlob(d fleet.Digest) ([]byte, error) {
	r, err := c.Blobs.Open(d)
	if err != nil {
		return nil, err
	}
	data := make([]byte, r.Size())
	_, err = io.ReadFull(io.NewSectionReader(r, 0, r.Size()), data)
	return data, errors.Join(err, r.Close())
}

// findLoaders returns the loaders of the first place that has them: dir/NAME, the image, dir.
func findLoaders(image fs.FS, dir, name, arch string) (Loaders, error) {
	inDir := func(sub string) (Loaders, error) {
		if dir == "" {
			return Loaders{}, errNoShim
		}
		place := filepath.Join(dir, sub)
		l, err := directoryLayout().find(os.DirFS(place), place, arch)
		if err != nil {
			err = fmt.Errorf("%w; put a signed shim%[2]s.efi and grub%[2]s.efi (of Debian and Ubuntu: "+
				"grubnet%[2]s.efi.signed) there, readable by the controller's user", err, efiArch(arch))
		}
		return l, err
	}
	if l, err := inDir(name); !errors.Is(err, errNoShim) {
		return l, err
	}
	l, err := imageLayout().find(image, "/", arch)
	if err == nil {
		return l, nil
	}
	if l, dirErr := inDir(""); !errors.Is(dirErr, errNoShim) {
		return l, dirErr
	}
	return l, fmt.Errorf("%w; %s", err, packages(arch))
}

package secureboot

import (
	"context"
	"errors"
	"fmt"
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
	// foundTime is how long the status relies on loaders that were found, so that it seldom reads them.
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
	modules  map[cacheKey]*modulesEntry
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
	at    time.Time
	chain Chain // only its shim has Data
	err   error
}

// A modulesEntry is being read until ready is closed.
type modulesEntry struct {
	ready      chan struct{}
	used       time.Time // guarded by the cache's lock
	signatures moduleSignatures
	err        error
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

// Lacks returns why this controller has no usable loaders for an image version, or nil. If ctx ends first or the image
// cannot be read, the last verdict stands.
func (c *Cache) Lacks(ctx context.Context, image string, v fleet.ImageVersion) error {
	return c.recent(ctx, version{image: image, ImageVersion: v}, foundTime).err
}

// recent returns the last verdict on a version. It renews a failure, and a verdict that is older than maxAge.
func (c *Cache) recent(ctx context.Context, v version, maxAge time.Duration) verdict {
	last := func() verdict {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.verdicts[v.key()]
	}
	if l := last(); l.err != nil || time.Since(l.at) >= maxAge {
		_, _ = c.Chain(ctx, v.image, v.ImageVersion) // renews the verdict
	}
	return last()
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
			kept := e.chain
			kept.GRUB.Data, kept.MokManager.Data, kept.Kernel.Data = nil, nil, nil
			c.verdicts[key] = verdict{time.Now(), kept, e.err}
		}
	}()
	return e
}

var (
	errUnreadable  = errors.New("this controller cannot read the image")
	errSelfRevoked = errors.New("its shim revokes its own")
)

func unreadable(err error) error {
	return fmt.Errorf("%w: %w; samara controller list shows what each controller lacks", errUnreadable, err)
}

// withRoot calls use with the files of an image version.
func (c *Cache) withRoot(v fleet.ImageVersion, use func(fs.FS) error) error {
	root, err := c.Blobs.Open(v.Root.Digest)
	if err != nil {
		return unreadable(err)
	}
	defer func() { _ = root.Close() }() // it is only read
	fsys, err := squashfs.New(root)
	if err != nil {
		return unreadable(err)
	}
	return use(fsys)
}

// read returns a chain, unless it revokes itself. No machine must get that: its shim would store its revocations and
// then fail, and the machine might not boot its previous image either.
func (c *Cache) read(image string, v fleet.ImageVersion) (chain Chain, err error) {
	err = c.withRoot(v, func(fsys fs.FS) error {
		loaders, err := findLoaders(fsys, c.Dir, image, v.Arch)
		if err != nil {
			return err
		}
		kernel, err := c.Blobs.ReadAll(v.Kernel.Digest)
		if err != nil {
			return unreadable(err)
		}
		chain = Chain{loaders, findKernel(fsys, v.Arch, v.KernelRelease, kernel)}
		return nil
	})
	if revoked := chain.Shim.level.revokes(chain); revoked != "" {
		return Chain{}, fmt.Errorf("%w %s; update that in the image, or put a shim and a GRUB that fit into %s "+
			"on each controller", errSelfRevoked, revoked, c.place(image))
	}
	return chain, err
}

// moduleSignatures returns those of a version's kernel. They are apart from its chain, since no boot may wait for them,
// and are read once. If ctx ends first, the reading goes on.
func (c *Cache) moduleSignatures(ctx context.Context, v version) (moduleSignatures, error) {
	e := c.modulesEntry(v.ImageVersion)
	select {
	case <-e.ready:
		return e.signatures, e.err
	default: // what is known counts even if ctx has ended
	}
	select {
	case <-e.ready:
		return e.signatures, e.err
	case <-ctx.Done():
		return moduleSignatures{}, ctx.Err()
	}
}

func (c *Cache) modulesEntry(v fleet.ImageVersion) *modulesEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, key := time.Now(), keyOf("", v)
	maps.DeleteFunc(c.modules, func(_ cacheKey, e *modulesEntry) bool { return now.Sub(e.used) > verdictTime })
	if e, ok := c.modules[key]; ok {
		e.used = now
		return e
	}
	if c.modules == nil {
		c.modules = map[cacheKey]*modulesEntry{}
	}
	e := &modulesEntry{ready: make(chan struct{}), used: now}
	c.modules[key] = e
	go func() {
		defer close(e.ready)
		e.err = c.withRoot(v, func(fsys fs.FS) error {
			e.signatures = inspectModules(context.Background(), fsys, v.KernelRelease)
			return nil
		})
		if e.err != nil { // the next call tries again
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.modules, key)
		}
	}()
	return e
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

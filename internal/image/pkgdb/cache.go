package pkgdb

import (
	"io"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// maxCached is the number of lists that a Cache keeps. One takes about 100 kB.
const maxCached = 256

// A Cache keeps the package lists of images, by their roots. The zero value is empty. It is safe for concurrent use.
type Cache struct {
	mu    sync.Mutex
	lists map[fleet.Digest][]Package
}

// A Blob is the open squashfs of an image.
type Blob interface {
	io.ReaderAt
	io.Closer
}

// List returns the packages of a root, which the caller must not modify. After an error, the next call reads it again.
func (c *Cache) List(root fleet.Digest, open func() (Blob, error)) ([]Package, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if all, known := c.lists[root]; known {
		return all, nil
	}
	blob, err := open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = blob.Close() }() // it was read only
	files, err := squashfs.New(blob)
	if err != nil {
		return nil, err
	}
	all, err := List(files)
	if err != nil {
		return nil, err
	}
	if c.lists == nil || len(c.lists) >= maxCached {
		c.lists = map[fleet.Digest][]Package{}
	}
	c.lists[root] = all
	return all, nil
}

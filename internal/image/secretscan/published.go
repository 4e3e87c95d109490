package secretscan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/singleflight"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// A Cache knows the secrets of stored image versions. It reads them from the images, so it also knows those that
// earlier releases have published. Its methods are safe for concurrent use, and a nil Cache finds no secrets.
type Cache struct {
	Blobs *blob.Store

	scans singleflight.Group
	mu    sync.Mutex
	roots map[fleet.Digest][]Secret
}

// Of returns the secrets of a version, apart from those that nodes never use.
func (c *Cache) Of(v fleet.ImageVersion) ([]Secret, error) {
	if c == nil {
		return nil, nil
	}
	if found, known := c.cached(v); known {
		return found, nil
	}
	stored, err := c.Blobs.Open(v.Root.Digest)
	if err != nil {
		return nil, err
	}
	defer func() { _ = stored.Close() }() // it is only read
	root, err := squashfs.New(stored)
	if err != nil {
		return nil, err
	}
	found, err := inFS(root)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(s Secret) bool { return s.rule.unused })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.roots == nil {
		c.roots = map[fleet.Digest][]Secret{}
	}
	c.roots[v.Root.Digest] = found
	return found, nil
}

func (c *Cache) cached(v fleet.ImageVersion) ([]Secret, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, known := c.roots[v.Root.Digest]
	return found, known
}

// Previous returns the secrets of the versions that a new one for an architecture follows: the current one, the latest
// one, and the base of an edit. A version that cannot be read excuses no secret.
func (c *Cache) Previous(img fleet.Image, arch string, base int) (secrets []Secret) {
	isLatest := true
	for _, v := range slices.Backward(img.Versions) {
		if v.Arch == arch && (isLatest || img.IsCurrent(v.Number) || v.Number == base) {
			found, _ := c.Of(v)
			secrets, isLatest = append(secrets, found...), false
		}
	}
	return secrets
}

// CopyHarms returns the harms of a copy. It returns none for a copy that the state refuses.
func (c *Cache) CopyHarms(state fleet.State, command fleet.CopyImage) (harms []fleet.Harm, _ error) {
	from, _ := state.Image(command.From.Name)
	to, _ := state.Image(command.To)
	for _, v := range from.Versions {
		if v.Number != command.From.Version && (command.From.Version != 0 || !from.IsCurrent(v.Number)) {
			continue
		}
		found, err := c.Of(v)
		if err != nil {
			return nil, fmt.Errorf("%w: this controller cannot search image %s:%d for secrets (%v); "+
				"try again later, or with another controller", fleet.ErrUnavailable, from.Name, v.Number, err)
		}
		harms = append(harms, Harms(command.To, found, c.Previous(to, v.Arch, 0))...)
	}
	return harms, nil
}

// Published returns the secrets of all versions that have any. When ctx ends, it returns what it knows, while the
// reading goes on.
func (c *Cache) Published(ctx context.Context, state fleet.State) map[fleet.ImageRef][]Secret {
	if c == nil {
		return nil
	}
	select {
	case <-c.scans.DoChan("", func() (any, error) { c.readAll(state); return nil, nil }):
	case <-ctx.Done():
	}
	published := map[fleet.ImageRef][]Secret{}
	for img := range state.Images() {
		for _, v := range img.Versions {
			if found, _ := c.cached(v); len(found) > 0 {
				published[fleet.ImageRef{Name: img.Name, Version: v.Number}] = found
			}
		}
	}
	return published
}

// readAll reads the versions of a state, and forgets all others.
func (c *Cache) readAll(state fleet.State) {
	exists := map[fleet.Digest]bool{}
	for img := range state.Images() {
		for _, v := range img.Versions {
			exists[v.Root.Digest] = true
			_, _ = c.Of(v) // a missing or damaged image is a problem of its own
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.roots, func(root fleet.Digest, _ []Secret) bool { return !exists[root] })
}

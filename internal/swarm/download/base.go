package download

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

// A Base is an image on this machine, of which a download can reuse parts. The zero value means that there is none.
type Base struct {
	Blob fleet.Blob
	Data io.ReaderAt // may be damaged or incomplete
}

// mapTimeout is how long a download waits for a map before it goes on without one.
const mapTimeout = 15 * time.Second

// FetchMap returns the controllers' map from one image to another.
func FetchMap(ctx context.Context, c Controllers, old, next fleet.Blob) (delta.Map, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, mapTimeout, fmt.Errorf("timeout after %s", mapTimeout))
	defer cancel()
	encoded, err := c.ImageMap(ctx, old.Digest, next.Digest)
	if errors.Is(err, fleet.ErrForbidden) { // which is how earlier releases refuse a node an unknown route
		return delta.Map{}, errors.New("the controllers run a release without maps")
	}
	if err != nil {
		return delta.Map{}, err
	}
	return delta.Parse(encoded, old, next)
}

// maxBaseErrors is the number of failed reads after which a base is left alone. A dying disk takes seconds for each.
const maxBaseErrors = 8

// readBase returns a seeder.Local.Base that reads Config.Base. It asks for the map only once a piece is missing, so a
// boot from a complete cache does not.
func (d *Download) readBase(ctx context.Context) func(b []byte, off int64) bool {
	c := d.config
	fetchMap := sync.OnceValue(func() delta.Map {
		m, err := FetchMap(ctx, c.Controllers, c.Base.Blob, c.Blob)
		if err != nil {
			c.Logger.Info("cannot reuse the previous image, downloading all of this one", "err", err)
		}
		return m
	})
	var failures atomic.Int64
	return func(b []byte, off int64) bool {
		if failures.Load() >= maxBaseErrors {
			return false
		}
		err := fetchMap().Read(c.Base.Data, b, off)
		if err != nil && !errors.Is(err, delta.ErrNotMapped) && failures.Add(1) == maxBaseErrors {
			c.Logger.Warn("cannot read the previous image, downloading the rest of this one", "err", err)
		}
		return err == nil
	}
}

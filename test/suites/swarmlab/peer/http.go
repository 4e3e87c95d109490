package peer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// HTTPPort is where the HTTP origin listens.
const HTTPPort = 7682

// headerPatience is how long the HTTP origin waits for a request's header.
const headerPatience = 10 * time.Second

// httpBuffer is how much the HTTP client reads at once: more than curl's 100 KiB, and little enough to stay in the
// processor's cache until it is written.
const httpBuffer = 256 << 10

// runHTTPOrigin serves the image with http.ServeContent.
func runHTTPOrigin(ctx context.Context, c Config, events *eventWriter) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp4", net.JoinHostPort(c.Address.String(), fmt.Sprint(HTTPPort)))
	if err != nil {
		return err
	}
	s := &http.Server{Handler: http.FileServer(http.Dir(c.Dir)), ReadHeaderTimeout: headerPatience}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	defer s.Close()
	if err := events.ready(ctx); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-served:
		return err
	}
}

// runHTTP downloads the image with one request, and hashes it meanwhile unless it is Unproved.
func runHTTP(ctx context.Context, c Config, events *eventWriter) error {
	if err := events.ready(ctx); err != nil {
		return err
	}
	var have atomic.Int64
	reporting, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		_ = every(reporting, progressInterval, func() { events.write(Event{Kind: Progress, Have: have.Load(), FromOrigin: have.Load()}) })
	}()
	events.write(Event{Kind: Started})
	f, err := os.Create(c.ImageFile())
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(c.Image.Size); err != nil { // or a tmpfs with huge=within_size would use no huge pages
		return err
	}
	sum, to := newSum(), io.MultiWriter(f, (*counter)(&have))
	if !c.Unproved {
		to = io.MultiWriter(to, sum)
	}
	if err := get(ctx, fmt.Sprintf("http://%s/%s", c.Origins[0], c.Image.Digest), to); err != nil {
		return err
	}
	stop()
	events.write(Event{Kind: Whole, Have: have.Load(), FromOrigin: have.Load()})
	if !c.Unproved {
		if err := sum.check(c.Image, have.Load()); err != nil {
			return err
		}
		events.write(Event{Kind: Proved})
	}
	<-ctx.Done()
	return nil
}

func get(ctx context.Context, url string, to io.Writer) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", url, answer.Status)
	}
	_, err = io.CopyBuffer(to, answer.Body, make([]byte, httpBuffer))
	return err
}

// A counter counts the bytes written to it.
type counter atomic.Int64

func (c *counter) Write(b []byte) (int, error) {
	(*atomic.Int64)(c).Add(int64(len(b)))
	return len(b), nil
}

type sum struct{ hash.Hash }

func newSum() sum { return sum{sha256.New()} }

// check compares the written data with a blob.
func (s sum) check(want fleet.Blob, size int64) error {
	if got := fleet.Digest(s.Sum(nil)); got != want.Digest || size != want.Size {
		return fmt.Errorf("the image that arrived has %d bytes and SHA-256 %s, not %d and %s", size, got.Short(), want.Size, want.Digest.Short())
	}
	return nil
}

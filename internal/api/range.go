package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

var agentBlob = RawEndpoint[Stream]{route: "GET " + fleet.AgentBlobPath + "{digest}", allow: nodes,
	doc: "A range of an image's root."}

// A RangeHandler sends ranges of images to nodes that get nothing from the swarm.
type RangeHandler struct {
	OpenRoot func(fleet.Digest) (replication.BlobReader, error) // see ImageHandler
	OnSent   func(root fleet.Digest, bytes int64)               // counts what was sent to a node
	Logger   *slog.Logger

	ranges ranges
}

// Routes implements Handler.
func (h *RangeHandler) Routes() []Route { return []Route{agentBlob.Bind(h.sendRange)} }

// Bounds on ranges of roots. A node that needs one is the exception: a swarm that works sends each byte once, and a
// controller that sent every node its image would be what the swarm is there to spare.
const (
	MaxRange     = 16 << 20         // bytes of one answer
	maxRanges    = 8                // sent at once
	rangeChunk   = 256 << 10        // bytes between two deadlines
	rangeTime    = 5 * time.Second  // for the node to take a chunk: 52 kB/s at least
	refusalsKept = 5 * time.Second  // over which refusals are counted
	longestWait  = 30 * time.Second // in Retry-After
)

// RangeCounts is what became of nodes' requests for ranges since the controller started.
type RangeCounts struct {
	Bytes   int64 // sent
	Served  int64 // requests that were answered in full
	Refused int64 // requests that were answered with Retry-After
	Now     int   // being sent
}

// ranges is a RangeHandler's account of ranges. The zero value is ready.
type ranges struct {
	bytes, served, refused atomic.Int64

	mu      sync.Mutex
	sending map[string]bool // by node: one range at a time each
	since   time.Time       // when the present count of refusals began
	lately  int             // refusals since then
	before  int             // refusals in the time before that
}

// Ranges returns what became of nodes' requests for ranges.
func (h *RangeHandler) Ranges() RangeCounts {
	r := &h.ranges
	r.mu.Lock()
	defer r.mu.Unlock()
	return RangeCounts{Bytes: r.bytes.Load(), Served: r.served.Load(), Refused: r.refused.Load(), Now: len(r.sending)}
}

// begin acquires a slot for a node, or returns how long the node must wait before it retries.
func (r *ranges) begin(node string, now time.Time) (wait time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sending) < maxRanges && !r.sending[node] {
		if r.sending == nil {
			r.sending = make(map[string]bool)
		}
		r.sending[node] = true
		return 0, true
	}
	switch age := now.Sub(r.since); {
	case age >= 2*refusalsKept:
		r.since, r.before, r.lately = now, 0, 0
	case age >= refusalsKept:
		r.since, r.before, r.lately = now, r.lately, 0
	}
	r.lately++
	r.refused.Add(1)
	// The more are waiting, the further apart they come back.
	crowd := time.Duration(max(r.before, r.lately)) * time.Second / maxRanges
	return time.Second + rand.N(min(crowd, longestWait-time.Second)+time.Second), false
}

func (r *ranges) end(node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.sending, node)
}

// sendRange sends a node a part of an image's root.
func (h *RangeHandler) sendRange(w http.ResponseWriter, r *Request) error {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return err
	}
	first, length, err := parseRange(r.Header.Get("Range"))
	if err != nil {
		return err
	}
	if err := checkRoot(r, digest); err != nil {
		return err
	}
	wait, ok := h.ranges.begin(r.Name, r.now())
	if !ok {
		seconds := int64((wait + time.Second - 1) / time.Second)
		w.Header().Set("Retry-After", strconv.FormatInt(seconds, 10))
		return fmt.Errorf("%w: %d nodes are sent ranges of images already; ask again in %d s", fleet.ErrBusy, maxRanges, seconds)
	}
	defer h.ranges.end(r.Name)
	root, err := h.OpenRoot(digest)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // it was read only
	size := root.Size()
	if first >= size {
		w.Header().Set("Content-Range", "bytes */"+strconv.FormatInt(size, 10))
		return fmt.Errorf("%w: byte %d of %d", fleet.ErrRange, first, size)
	}
	return h.copyRange(w, r, digest, io.NewSectionReader(root, first, min(length, size-first)), first, size)
}

// copyRange sends part, which begins at first in a root of that size. Once the first byte is sent, an error can only end
// the connection: the node sees fewer bytes than Content-Length says.
func (h *RangeHandler) copyRange(
	w http.ResponseWriter, r *Request, root fleet.Digest, part *io.SectionReader, first, size int64,
) error {
	deadline := http.NewResponseController(w)
	buf := make([]byte, min(rangeChunk, part.Size()))
	for sent := int64(0); sent < part.Size(); {
		if err := r.Context().Err(); err != nil {
			return h.torn(r, sent, err)
		}
		n, err := io.ReadFull(part, buf[:min(rangeChunk, part.Size()-sent)])
		if err != nil { // damaged here: another controller may hold it whole
			return h.torn(r, sent, fmt.Errorf("%w: %w", fleet.ErrUnavailable, err))
		}
		if err := deadline.SetWriteDeadline(time.Now().Add(rangeTime)); err != nil {
			return h.torn(r, sent, fmt.Errorf("set deadline: %w", err))
		}
		if sent == 0 {
			header := w.Header()
			header.Set("Content-Type", octetType)
			header.Set("Content-Length", strconv.FormatInt(part.Size(), 10))
			header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", first, first+part.Size()-1, size))
			w.WriteHeader(http.StatusPartialContent)
		}
		// The last byte stays in the server's buffer until the next write, or until the handler has returned. So the
		// node's slot is free when the node has the whole range and asks for the next.
		wrote, err := io.Copy(w, &net.Buffers{buf[:n-1], buf[n-1 : n]})
		sent += wrote
		h.ranges.bytes.Add(wrote)
		if !r.FromController() {
			h.OnSent(root, wrote)
		}
		if err != nil {
			return nil // the node went away, or takes less than it must
		}
	}
	h.ranges.served.Add(1)
	return nil
}

// torn returns the reason why a range was not sent, or logs it if a part was: then the answer has begun.
func (h *RangeHandler) torn(r *Request, sent int64, err error) error {
	if sent == 0 {
		return err
	}
	if !errors.Is(err, context.Canceled) {
		h.Logger.Error("cannot send a range of an image", "blob", r.PathValue("digest"), "node", r.Name, "err", err)
	}
	return nil
}

// parseRange reads the one form of Range that is served, "bytes=FIRST-LAST" (RFC 9110, 14.1.2).
func parseRange(text string) (first, length int64, err error) {
	bad := func(why string) (int64, int64, error) {
		return 0, 0, fmt.Errorf("%w Range %.80q: %s", fleet.ErrInvalid, text, why)
	}
	const form = "want one range, bytes=FIRST-LAST"
	spec, ok := strings.CutPrefix(text, "bytes=")
	if !ok {
		return bad(form)
	}
	from, to, ok := strings.Cut(spec, "-")
	if !ok {
		return bad(form)
	}
	begin, err1 := strconv.ParseUint(from, 10, 62)
	end, err2 := strconv.ParseUint(to, 10, 62)
	switch {
	case err1 != nil || err2 != nil || end < begin:
		return bad(form)
	case end-begin >= MaxRange:
		return bad(fmt.Sprintf("want at most %d bytes", MaxRange))
	}
	return int64(begin), int64(end-begin) + 1, nil
}

// checkRoot refuses a blob that is the root of no image version. Controllers fetch a root before a version has it.
func checkRoot(r *Request, d fleet.Digest) error {
	if r.FromController() {
		return nil
	}
	for i := range r.State.Images() {
		if slices.ContainsFunc(i.Versions, func(v fleet.ImageVersion) bool { return v.Root.Digest == d }) {
			return nil
		}
	}
	return fmt.Errorf("root %s: %w: no image version has it", d.Short(), fleet.ErrNotFound)
}

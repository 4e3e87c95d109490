package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

const (
	lineTimeout       = 30 * time.Second       // for the client to take one line
	progressInterval  = 200 * time.Millisecond // between lines, at least
	heartbeatInterval = 5 * time.Second        // a line comes even without progress, so that a lost client is noticed

	maxLongRequests = 8                // at a time, to each route that answers with progress
	uploadTimeout   = 10 * time.Minute // without a byte from a client that uploads
	resetDelay      = 10 * time.Second // for a client that uploads to read why its upload is rejected
	chunkTimeout    = 30 * time.Second // for the client to take a chunk of a stream: 35 kB/s at least
	streamChunk     = 1 << 20          // bytes
)

// A lineWriter answers with lines of JSON. It calls lost when the client does not take one in time.
type lineWriter struct {
	w    io.Writer
	c    *http.ResponseController
	lost func()
}

// beginLines begins a successful answer of lines.
func beginLines(w http.ResponseWriter, kind string, lost func()) (*lineWriter, error) {
	c := http.NewResponseController(w)
	if err := c.SetWriteDeadline(time.Now().Add(lineTimeout)); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(http.StatusOK)
	if err := c.Flush(); err != nil {
		return nil, fmt.Errorf("begin the answer: %w", err)
	}
	return &lineWriter{w: w, c: c, lost: lost}, nil
}

func (l *lineWriter) write(line any) {
	b, err := json.Marshal(line)
	if err != nil {
		l.lost()
		return
	}
	l.writeLine(append(b, '\n'))
}

// writeLine sends a line that is JSON with its end.
func (l *lineWriter) writeLine(line []byte) {
	err := l.c.SetWriteDeadline(time.Now().Add(lineTimeout))
	if err == nil {
		_, err = l.w.Write(line)
	}
	if err == nil {
		err = l.c.Flush()
	}
	if err != nil {
		l.lost()
	}
}

// A ProgressLine is one line of an answer that takes long. The last one has a result or an error.
type ProgressLine[Res any] struct {
	Progress *Progress    `json:"progress,omitempty"`
	Result   *Res         `json:"result,omitempty"`
	Error    *fleet.Error `json:"error,omitempty"`
}

// Progress is how far a long request has come, or a warning.
type Progress = replication.Progress

// serveProgress answers r with a line for each progress of h, and its result. Errors before the first line are answered as
// everywhere.
func serveProgress[Req, Res any](
	w http.ResponseWriter, r *Request, h func(context.Context, Req, func(Progress)) (Res, error),
) error {
	defer r.watchAccess()()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	c := http.NewResponseController(w)
	if err := errors.Join(c.SetReadDeadline(time.Now().Add(uploadTimeout)), c.SetWriteDeadline(time.Now().Add(lineTimeout))); err != nil {
		return fmt.Errorf("set deadlines: %w", err)
	}
	upload := isUpload(r)
	if upload {
		r.Body = &uploadReader{r.Body, ctx, c}
	}
	var body Req
	if err := decode(r, &body); err != nil {
		return err
	}
	if upload {
		if err := c.EnableFullDuplex(); err != nil {
			return fmt.Errorf("answer while reading: %w", err)
		}
		w.Header().Set("Connection", "close")                                             // the rest of the upload is not read
		stop := context.AfterFunc(ctx, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) }) // ends a read of a client that sends nothing
		defer stop()
	} else if err := c.SetReadDeadline(time.Time{}); err != nil { // it would end the watch for the client's leaving
		return fmt.Errorf("set deadline: %w", err)
	}
	lines, err := beginLines(w, linesType, cancel)
	if err != nil {
		return err
	}
	var result Res
	err = lines.whileRunning(func(progress func(Progress)) (err error) {
		result, err = h(ctx, body, progress)
		return err
	}, func(p Progress) any { return ProgressLine[Res]{Progress: &p} })
	last := ProgressLine[Res]{Result: &result}
	if err != nil {
		last = ProgressLine[Res]{Error: encodeError(cmp.Or(r.lostAccess(), err))}
	}
	lines.write(last)
	if u, ok := r.Body.(*uploadReader); ok && err != nil && ctx.Err() == nil {
		// To close a connection with unread data resets it, and the client might lose the last line. It closes once it has that.
		if err := c.SetReadDeadline(time.Now().Add(resetDelay)); err == nil {
			_, _ = io.Copy(io.Discard, u.ReadCloser)
		}
	}
	return nil
}

// isUpload reports whether r's body is a tar stream.
func isUpload(r *Request) bool {
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return err == nil && kind == tarType
}

// An uploadReader gives each read of a body uploadTimeout, and none once ctx has ended.
type uploadReader struct {
	io.ReadCloser
	ctx context.Context
	c   *http.ResponseController
}

func (r *uploadReader) Read(p []byte) (int, error) {
	if err := r.c.SetReadDeadline(time.Now().Add(uploadTimeout)); err != nil {
		return 0, err
	}
	if err := r.ctx.Err(); err != nil { // after the deadline is set: when ctx ends, another is
		return 0, err
	}
	n, err := r.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		if err := r.c.SetReadDeadline(time.Time{}); err != nil {
			return n, err
		}
	}
	return n, err
}

// whileRunning runs do and sends its progress, each as a line. After it has returned do's error it sends nothing.
func (l *lineWriter) whileRunning(do func(progress func(Progress)) error, line func(Progress) any) error {
	var p progressQueue
	done := make(chan struct{})
	var sending sync.WaitGroup
	sending.Go(func() { p.send(l, line, done) })
	err := do(p.set)
	close(done)
	sending.Wait()
	return err
}

// A progressQueue holds what was not sent yet: the latest progress, and every warning and note without a step.
type progressQueue struct {
	mu       sync.Mutex
	last     Progress
	fresh    bool
	warnings []Progress
}

// maxWarnings bounds the warnings in a progressQueue.
const maxWarnings = 1000

func (p *progressQueue) set(now Progress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case now.Warning == "" && (now.Note == "" || now.Step != ""):
		p.last, p.fresh = now, true
	case len(p.warnings) < maxWarnings:
		p.warnings = append(p.warnings, now)
	}
}

// take empties the queue; with heartbeat, it returns at least the latest progress again.
func (p *progressQueue) take(heartbeat bool) []Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := p.warnings
	p.warnings = nil
	if p.fresh || heartbeat && len(out) == 0 {
		out = append(out, p.last)
	}
	p.fresh = false
	return out
}

// send writes progress as it changes, and otherwise heartbeats, until done is closed.
func (p *progressQueue) send(lines *lineWriter, line func(Progress) any, done <-chan struct{}) {
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	silent := time.Duration(0)
	for ended := false; !ended; {
		select {
		case <-done:
			ended = true
		case <-tick.C:
		}
		silent += progressInterval
		for _, now := range p.take(silent >= heartbeatInterval) {
			lines.write(line(now))
			silent = 0
		}
	}
}

// A StreamWriter writes an answer that is not held in memory. If it cannot be completed, the connection is closed before the
// end of the body, so that no client takes a part for the whole.
type StreamWriter struct {
	ctx   context.Context // the request's
	w     http.ResponseWriter
	c     *http.ResponseController
	begun bool
	err   error // the first of a write
}

// SetSize announces the size of the answer, in bytes. Call it before the first Write.
func (w *StreamWriter) SetSize(n int64) { w.w.Header().Set("Content-Length", strconv.FormatInt(n, 10)) }

// Write gives the client chunkTimeout for each streamChunk. It fails once the request has ended.
func (w *StreamWriter) Write(p []byte) (n int, err error) {
	w.begun = true
	for n < len(p) && err == nil {
		if err = cmp.Or(w.ctx.Err(), w.c.SetWriteDeadline(time.Now().Add(chunkTimeout))); err == nil {
			var wrote int
			wrote, err = w.w.Write(p[n:min(n+streamChunk, len(p))])
			n += wrote
		}
	}
	if w.err == nil {
		w.err = err
	}
	return n, err
}

// serveStream answers r with what h writes. Errors before the first byte are answered as everywhere.
func (r *Request) serveStream(w http.ResponseWriter, h func(context.Context, *Request, *StreamWriter) error) error {
	w.Header().Set("Content-Type", octetType)
	out := &StreamWriter{ctx: r.Context(), w: w, c: http.NewResponseController(w)}
	err := h(r.Context(), r, out)
	switch {
	case err == nil:
		return out.c.SetWriteDeadline(time.Now().Add(chunkTimeout)) // for the end of the body
	case !out.begun:
		w.Header().Del("Content-Length")
		return cmp.Or(r.lostAccess(), err)
	case out.err == nil:
		r.server.Logger.Error("cannot complete an answer", "path", r.URL.Path, "to", r.Author, "err", err)
	}
	return out.c.SetWriteDeadline(time.Unix(1, 0)) // the end of the body cannot be written any more
}

// Call sends a request, calls progress for each line of the answer, and returns the result.
func (e ProgressEndpoint[Req, Res]) Call(
	ctx context.Context, c *Client, body Req, progress func(Progress),
) (Res, error) {
	return callWithProgress[Res](ctx, c.Client, newRequest(e, body, nil), progress)
}

// callWithProgress is like ProgressEndpoint.Call, but takes a request that the caller has built.
func callWithProgress[Res any](
	ctx context.Context, over *client.Client, r client.Request, progress func(Progress),
) (result Res, err error) {
	resp, err := over.Do(ctx, r)
	if err != nil {
		return result, err
	}
	return readProgress[Res](resp, progress)
}

// readProgress calls progress for each line of an answer and returns the result.
func readProgress[Res any](resp *http.Response, progress func(Progress)) (result Res, err error) {
	err = client.Lines(resp, 6*heartbeatInterval, func(line ProgressLine[Res]) error {
		switch {
		case line.Error != nil:
			return line.Error
		case line.Result != nil:
			result = *line.Result
			return client.ErrLastLine
		case line.Progress != nil:
			progress(*line.Progress)
		}
		return nil
	})
	return result, err
}

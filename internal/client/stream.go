package client

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

// maxLine bounds a line of a streaming answer, in bytes: all of 10,000 nodes in one.
const maxLine = 64 << 20

// ErrLastLine is returned by the function that Lines calls, to end it without an error.
var ErrLastLine = errors.New("last line")

// Lines decodes each line of a streaming answer, which it closes, and calls do with it until do returns an error:
// ErrLastLine after the last line. The error wraps fleet.ErrNoAnswer if the answer ends before, or if nothing comes for the
// time of silence.
func Lines[T any](resp *http.Response, silence time.Duration, do func(T) error) error {
	defer func() { _ = resp.Body.Close() }()
	b := resp.Body.(*body)
	timer := time.AfterFunc(silence, func() { b.cancel(ErrSilent) })
	defer timer.Stop()
	lines := bufio.NewScanner(b)
	lines.Buffer(nil, maxLine)
	for lines.Scan() {
		timer.Reset(silence)
		var line T
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			return fmt.Errorf("answer of %s: %w", b.address, err)
		}
		switch err := do(line); {
		case errors.Is(err, ErrLastLine):
			return nil
		case err != nil && b.ctx.Err() != nil:
			return noAnswer(b.ctx, b.address, err) // the controller's line only repeats that the client has gone
		case err != nil:
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return noAnswer(b.ctx, b.address, fmt.Errorf("the controller stopped before the answer was complete: %w", io.ErrUnexpectedEOF))
}

// rangeSilence is how long a controller may send nothing of a range.
const rangeSilence = 10 * time.Second

// ReadRange fills p with the bytes of a blob from off on, from the controller at an address. If that one is busy, the error
// is a fleet.Error with RetryAfter.
func (c *Client) ReadRange(ctx context.Context, address string, blob fleet.Digest, off int64, p []byte) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(rangeSilence, func() { cancel(ErrSilent) })
	defer timer.Stop()
	resp, err := c.Do(ctx, Request{To: address, Path: fleet.AgentBlobPath + blob.String(),
		Header: http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", off, off+int64(len(p))-1)}}})
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusPartialContent || resp.ContentLength != int64(len(p)) {
		return fmt.Errorf("controller %s sends %d bytes of an image instead of %d", address, resp.ContentLength, len(p))
	}
	for n := 0; n < len(p); {
		read, err := resp.Body.Read(p[n:])
		n += read
		timer.Reset(rangeSilence)
		if err != nil && n < len(p) {
			return fmt.Errorf("range of an image: %w", err)
		}
	}
	return nil
}

// PieceSums returns the encoded piecesum.List of a blob, from the first controller that has one. The cluster's settings
// may overrule the preferred algorithm.
func (c *Client) PieceSums(ctx context.Context, blob fleet.Digest, prefer piecesum.Algorithm) ([]byte, error) {
	return c.fromAny(ctx, fleet.AgentSumsPath+blob.String()+"?prefer="+prefer.String(), piecesum.MaxEncoded)
}

// ImageMap returns the encoded delta.Map from one root to another, from the first controller that has one.
func (c *Client) ImageMap(ctx context.Context, old, next fleet.Digest) ([]byte, error) {
	return c.fromAny(ctx, fleet.AgentMapPath+next.String()+"?from="+old.String(), fleet.MaxAgentResponse)
}

// fromAny returns the first answer that is no error. It may have limit bytes.
func (c *Client) fromAny(ctx context.Context, path string, limit int64) ([]byte, error) {
	resp, err := c.send(ctx, Request{Path: path, AskAll: true, MaxAnswer: limit})
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	return resp.Body.(bufferedBody).Bytes(), nil // because of MaxAnswer
}

package seeder

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/fleet"
)

// Limits on a request for one of Config.Files.
const (
	maxHTTPRequest = 4096 // bytes
	httpTimeout    = 30 * time.Second
)

// serveFile answers the HTTP request that in reads from conn. It ignores those of unprivileged users, who could use up
// the node's link.
func (c *Client) serveFile(conn net.Conn, in io.Reader) {
	if from, ok := conn.RemoteAddr().(*net.TCPAddr); !ok || from.Port >= fleet.FirstUserPort {
		return
	}
	r, err := http.ReadRequest(bufio.NewReader(io.LimitReader(in, maxHTTPRequest)))
	if err != nil {
		return
	}
	_ = conn.SetDeadline(time.Time{}) // that of the handshake
	ctx, cancel := context.WithTimeout(context.Background(), httpTimeout)
	defer cancel()
	go func() {
		select {
		case <-ctx.Done():
		case <-c.closed:
			cancel()
		}
		_ = conn.SetDeadline(time.Now())
	}()
	response := http.Response{ProtoMajor: 1, StatusCode: http.StatusOK}
	file, size := c.openFile(r.URL.Path)
	if file != nil {
		defer file.Close()
	}
	switch {
	case file == nil:
		response.StatusCode = http.StatusNotFound
	case c.paused.Load():
		response.StatusCode = http.StatusServiceUnavailable
	default:
		response.ContentLength = size
		response.Body = io.NopCloser(limitedReader{ctx, file, c.scheduler.limiter})
	}
	if response.Write(conn) == nil {
		_, _ = conn.Read(make([]byte, 1)) // until the peer closes: peerConn.Close discards what is not sent yet
	}
}

// openFile returns one of Files, or else the result of OpenFile.
func (c Config) openFile(path string) (io.ReadCloser, int64) {
	if file := c.Files[path]; file != nil {
		return io.NopCloser(io.NewSectionReader(file, 0, file.Size())), file.Size()
	}
	if c.OpenFile == nil {
		return nil, 0
	}
	return c.OpenFile(path)
}

// A limitedReader reads no faster than a limit allows.
type limitedReader struct {
	ctx   context.Context
	r     io.Reader
	limit *rate.Limiter
}

// Read implements io.Reader.
func (l limitedReader) Read(b []byte) (int, error) {
	n, err := l.r.Read(b[:min(len(b), l.limit.Burst())])
	if err := l.limit.WaitN(l.ctx, n); err != nil {
		return 0, err
	}
	return n, err
}

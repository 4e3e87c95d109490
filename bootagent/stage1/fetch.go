package stage1

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits on the download of the agent.
const (
	dialTimeout       = 2 * time.Second  // a node may be off
	stallTimeout      = 10 * time.Second // without a byte
	peerTimeout       = 30 * time.Second // for all bytes from a node, which may be slow on purpose
	controllerTimeout = 10 * time.Minute
	maxHeaderLines    = 64

	// Between two requests to a controller that has queued the machine. It keeps the place for a minute.
	minQueueInterval = time.Second
	maxQueueInterval = 20 * time.Second

	// maxFetchFailures is how often all sources may fail before the machine reboots. Its next initramfs then has the agent.
	maxFetchFailures = 6
)

// fetchAgent downloads the agent to file, unless it exists: from other nodes, or else from controllers. blobFile has its digest and size.
func (c *child) fetchAgent(ctx context.Context, blobFile, file string) (string, error) {
	blob, err := os.ReadFile(blobFile)
	if err == nil {
		err = json.Unmarshal(blob, &c.Agent)
	}
	if err != nil {
		return "", step.PermanentError{Err: fmt.Errorf("%s: %w", blobFile, err)}
	}
	if _, err := os.Stat(file); err == nil {
		return "it is in the initramfs", nil
	}
	if c.firstFetch.IsZero() {
		c.firstFetch = time.Now()
	}
	err = whileUnreachable(ctx, c.firstFetch, func() (bool, error) {
		return c.whileQueued(ctx, func(peers []netip.AddrPort) (bool, error) {
			return c.fetchFromAny(ctx, peers, file)
		})
	})
	if err == nil {
		return fmt.Sprintf("SHA-256 %s from %s", c.Agent.Digest.Short(), c.Source), nil
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.ENOMEM) {
		err = fmt.Errorf("%w; the agent does not fit into RAM%s", err, shortage())
	}
	if c.failures++; c.failures >= maxFetchFailures {
		return "", step.PermanentError{Err: err}
	}
	return "", err
}

// whileUnreachable repeats an attempt that reaches nobody, as long as the switch may still block a port that it has
// blocked since began.
func whileUnreachable(ctx context.Context, began time.Time, attempt func() (reached bool, err error)) error {
	for {
		mayBlock := time.Since(began) < bootnet.ForwardDelay
		if reached, err := attempt(); reached || !mayBlock || retry.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// whileQueued repeats an attempt for as long as a controller queues the machine. The first attempt gets all peers. Each
// further one gets the next peer alone, so that slow peers do not cost the machine its place.
func (c *child) whileQueued(
	ctx context.Context, attempt func(peers []netip.AddrPort) (reached bool, err error),
) (reached bool, err error) {
	for round, peers := 0, c.args.Peers; ; round++ {
		began := time.Now()
		var queued queuedError
		if reached, err = attempt(peers); !errors.As(err, &queued) {
			return reached, err
		}
		c.failures = 0
		c.log.Info("waiting for the agent: " + err.Error())
		if err := retry.Sleep(ctx, max(queued.retryAfter, minQueueInterval-time.Since(began))); err != nil {
			return true, err
		}
		if all := c.args.Peers; len(all) > 0 {
			peers = all[round%len(all):][:1]
		}
	}
}

// fetchFromAny asks those peers and then each controller once, until one sends the agent or a controller queues the
// machine. reached is false if there are sources, and none of them has even refused the connection.
func (c *child) fetchFromAny(ctx context.Context, peers []netip.AddrPort, file string) (reached bool, err error) {
	path := fleet.AgentProgramPath + c.Agent.Digest.String()
	reached = len(peers)+len(c.args.Fallback) == 0
	err = errors.New("the initramfs has none, and the kernel command line no samara.peers")
	for i, from := range slices.Concat(peers, c.args.Fallback) {
		source, timeout := "node "+from.Addr().String(), peerTimeout
		if i >= len(peers) {
			source, timeout = "controller "+from.Addr().String(), controllerTimeout
		}
		write := func(body io.Reader) error { return writeVerified(file, body, c.Agent) }
		if err = request(ctx, c.Interface.Lease.Source(), from, timeout, "GET "+path, "", write); err == nil {
			c.Source = source
			return true, nil
		}
		if errors.As(err, &queuedError{}) {
			if i >= len(peers) {
				return true, fmt.Errorf("%s: %w", source, err)
			}
			err = errors.New("it is busy") // a node must not keep the machine waiting
		}
		var failed *net.OpError
		reached = reached || !errors.As(err, &failed) || failed.Op != "dial" || errors.Is(err, syscall.ECONNREFUSED)
		err = fmt.Errorf("%s: %w", source, err)
		c.log.Warn("cannot fetch the agent", "err", err)
	}
	return reached, err
}

// writeVerified writes a program from r, of which it reads no more than the size of want.
// The file exists only once it has the digest of want.
func writeVerified(file string, r io.Reader, want fleet.Blob) error {
	f, err := os.OpenFile(file+".part", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o755)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(want.Verify(io.TeeReader(r, f)), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}

// ReportFailure tells the controller that wrote the boot script why a node without a certificate does not boot. It ignores errors: the console
// shows the reason, too.
func ReportFailure(ctx context.Context, args cmdline.Args, reason string) {
	ReportFailureFrom(ctx, netip.Addr{}, args, reason)
}

// ReportFailureFrom is ReportFailure from an address of this machine, or from any if that is zero.
func ReportFailureFrom(ctx context.Context, from netip.Addr, args cmdline.Args, reason string) {
	if args.HTTP.IsValid() {
		text, ignore := kmsg.Clip(reason, fleet.MaxReportText), func(io.Reader) error { return nil }
		_ = request(ctx, from, args.HTTP, 5*time.Second, "POST /boot/"+args.BootMAC.String(), text, ignore)
	}
}

// request sends a request of HTTP/1.0 (RFC 1945), and calls read with the body of a response that has the status 200. net/http would double the size
// of this program.
func request(
	ctx context.Context, from netip.Addr, to netip.AddrPort, timeout time.Duration,
	methodAndPath, body string, read func(io.Reader) error,
) error {
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	conn, err := bootnet.DialPrivileged(from)(dialing, "tcp", to.String())
	cancel()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel = context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timeout after %s", timeout))
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	const format = "%s HTTP/1.0\r\nAccept-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s"
	var response io.Reader
	if _, err = fmt.Fprintf(conn, format, methodAndPath, len(body), body); err == nil {
		response, err = readResponse(bufio.NewReader(stallReader{conn}))
	}
	if err == nil {
		err = read(response)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// A queuedError is the response of a controller at which the machine must wait for its turn.
type queuedError struct {
	place      int // from 1
	retryAfter time.Duration
}

func (e queuedError) Error() string { return fmt.Sprintf("number %d in the queue", e.place) }

// readResponse reads a response up to its body, and returns that decompressed. It returns an error unless the status is
// 200. The caller must limit what it reads of the body.
func readResponse(r *bufio.Reader) (body io.Reader, err error) {
	status, fields, err := readHeader(r)
	if err != nil {
		return nil, err
	}
	place, _ := strconv.Atoi(fields[strings.ToLower(fleet.QueuePlaceHeader)]) // 0 without the field
	switch {
	case strings.HasPrefix(status, "503 ") && place > 0:
		seconds, _ := strconv.ParseUint(fields["retry-after"], 10, 16) // 0 without the field
		return nil, queuedError{place, min(time.Duration(seconds)*time.Second, maxQueueInterval)}
	case status != "200 OK":
		return nil, fmt.Errorf("HTTP status %.60q", status)
	case fields["content-encoding"] == "gzip":
		return gzip.NewReader(r)
	}
	return r, nil
}

// readHeader returns the status of a response, such as "200 OK", and its header fields in lower case.
func readHeader(r *bufio.Reader) (status string, fields map[string]string, err error) {
	fields = map[string]string{}
	for n := range maxHeaderLines {
		line, err := r.ReadSlice('\n') // no longer than the buffer
		switch text := strings.TrimSpace(string(line)); {
		case err != nil:
			return "", nil, fmt.Errorf("read the response: %w", err)
		case n == 0:
			_, status, _ = strings.Cut(text, " ")
		case text == "":
			return status, fields, nil
		default:
			name, value, _ := strings.Cut(strings.ToLower(text), ":")
			fields[name] = strings.TrimSpace(value)
		}
	}
	return "", nil, fmt.Errorf("the response has more than %d header lines", maxHeaderLines)
}

// A stallReader fails after stallTimeout without a byte.
type stallReader struct{ conn net.Conn }

// Read implements io.Reader.
func (s stallReader) Read(b []byte) (int, error) {
	if err := s.conn.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return s.conn.Read(b)
}

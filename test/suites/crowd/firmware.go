package crowd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
)

// Timeouts without a received byte, as boot scripts set them for iPXE.
const (
	scriptTimeout = 5 * time.Second
	fileTimeout   = 10 * time.Second
)

// runFirmware does what a PXE firmware and iPXE do until they start the kernel, and returns the script for that.
func (n *Node) runFirmware(ctx context.Context) (script lab.BootScript, err error) {
	loader, err := n.requestLease(ctx, pxeClient)
	if err != nil {
		return script, err
	}
	n.advance(ctx, fleet.PhaseLoader)
	if err := n.fetchLoader(loader); err != nil {
		return script, fmt.Errorf("TFTP: %w", err)
	}
	n.advance(ctx, fleet.PhaseScript)
	first, err := n.requestLease(ctx, ipxeClient)
	if err != nil {
		return script, err
	}
	transport := &http.Transport{DialContext: n.dialer(false)}
	defer transport.CloseIdleConnections()
	for script.Chain = []string{first}; script.CommandLine == ""; {
		if err := retry.Sleep(ctx, script.Sleep); err != nil {
			return script, err
		}
		text, err := n.fetch(ctx, transport, script.Chain)
		if err != nil {
			return script, err
		}
		if script = lab.ParseBootScript(text); script.Forward != nil {
			if newer, err := n.fetch(ctx, transport, script.Forward); err == nil {
				script = lab.ParseBootScript(newer)
			}
		}
		n.update(func(s *Status) { s.Queued = s.Queued || strings.Contains(text, "in the queue") })
	}
	n.advance(ctx, fleet.PhaseKernel)
	if _, err = n.fetch(ctx, transport, script.Kernel); err == nil {
		n.advance(ctx, fleet.PhaseInitramfs)
		_, err = n.fetch(ctx, transport, script.Initramfs)
	}
	return script, err
}

// fetchLoader reads a file by TFTP (RFC 1350, 2348). The client of pin/tftp cannot be given a socket in another namespace.
func (n *Node) fetchLoader(location string) error {
	u, err := url.Parse(location)
	if err != nil || u.Scheme != "tftp" {
		return fmt.Errorf("got the boot file %q, want one on a TFTP server", location)
	}
	server, file := &net.UDPAddr{IP: net.ParseIP(u.Hostname()), Port: 69}, strings.TrimPrefix(u.Path, "/")
	const opData, opAck, opError, blockSize = 3, 4, 5, 1432
	var conn *net.UDPConn
	if err := n.crowd.router.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", &net.UDPAddr{IP: n.address.AsSlice()})
		return err
	}); err != nil {
		return err
	}
	defer conn.Close()
	out, in := fmt.Appendf(nil, "\x00\x01%s\x00octet\x00blksize\x00%d\x00", file, blockSize), make([]byte, 4+blockSize)
	for block, timeout, last := uint16(0), time.Second, false; ; {
		if _, err := conn.WriteToUDP(out, server); err != nil {
			return err
		}
		if last {
			n.crowd.Answers.Add(1)
			return nil
		}
		_ = conn.SetReadDeadline(time.Now().Add(retry.Jitter(timeout))) // the socket is open
		size, from, err := conn.ReadFromUDP(in)
		switch {
		case err != nil && timeout < 16*time.Second:
			timeout *= 2
			continue
		case err != nil:
			return err
		case server.Port != 69 && from.Port != server.Port:
			continue // a second transfer, for a request that was repeated
		case in[1] == opError:
			return fmt.Errorf("%q", in[4:size])
		case in[1] == opData && binary.BigEndian.Uint16(in[2:]) == block+1:
			block, last = block+1, size < len(in)
		}
		server, timeout, out = from, time.Second, binary.BigEndian.AppendUint16([]byte{0, opAck}, block)
	}
}

// fetch gets a script or a boot file from the first of some URLs that does not fail or stall. It returns the text of a script.
func (n *Node) fetch(ctx context.Context, transport http.RoundTripper, urls []string) (text string, err error) {
	err = errors.New("the script names no URL")
	for _, location := range urls {
		if text, err = n.get(ctx, transport, location); err == nil {
			n.crowd.Answers.Add(1)
			break
		}
		err = fmt.Errorf("%s: %w", location, err)
	}
	return text, err
}

func (n *Node) get(ctx context.Context, transport http.RoundTripper, location string) (string, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, location, nil)
	if err != nil {
		return "", err
	}
	var text bytes.Buffer
	body := &progressWriter{to: &text, timeout: scriptTimeout}
	if strings.Contains(location, "/blob/") {
		body.to, body.timeout = io.Discard, fileTimeout
		if !n.crowd.config.Files {
			request.Header.Set("Range", "bytes=-1")
		}
	}
	body.stalled = time.AfterFunc(body.timeout, func() { cancel(lab.ErrStalled) })
	defer body.stalled.Stop()
	response, err := transport.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return "", errors.New(response.Status)
	}
	_, err = io.Copy(body, response.Body)
	return text.String(), err
}

// A progressWriter resets a timer at each write.
type progressWriter struct {
	to      io.Writer
	stalled *time.Timer
	timeout time.Duration
}

// Write implements io.Writer.
func (w *progressWriter) Write(p []byte) (int, error) {
	w.stalled.Reset(w.timeout)
	return w.to.Write(p)
}

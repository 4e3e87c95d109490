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
	"net/netip"
	"strings"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
)

// Timeouts without a received byte, as boot scripts set them for iPXE.
const (
	scriptTimeout = 5 * time.Second
	fileTimeout   = 10 * time.Second
)

// runFirmware does what a BIOS and iPXE do until they start the kernel, and returns the script that does so.
func (n *Node) runFirmware(ctx context.Context) (script lab.BootScript, err error) {
	pxe := []dhcpv4.Modifier{dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000:UNDI:002001")), dhcpv4.WithOption(dhcpv4.OptClientArch(iana.INTEL_X86PC))}
	lease, err := n.requestLease(ctx, pxe...)
	if err != nil {
		return script, err
	}
	n.advance(ctx, fleet.PhaseLoader)
	if err := n.fetchLoader(&net.UDPAddr{IP: lease.ServerIPAddr, Port: 69}, lease.BootFileName); err != nil {
		return script, fmt.Errorf("TFTP: %w", err)
	}
	n.advance(ctx, fleet.PhaseScript)
	if lease, err = n.requestLease(ctx, append(pxe, dhcpv4.WithUserClass("iPXE", false))...); err != nil {
		return script, err
	}
	transport := &http.Transport{DialContext: n.dialer(false)}
	defer transport.CloseIdleConnections()
	for script.Chain = []string{lease.BootFileName}; script.CommandLine == ""; {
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

// requestLease gets the node's address by DHCP, and returns the acknowledgement.
func (n *Node) requestLease(ctx context.Context, options ...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) {
	discover, err := dhcpv4.NewDiscovery(n.mac[:], options...)
	if err != nil {
		return nil, err
	}
	offer, err := n.exchange(ctx, discover, dhcpv4.MessageTypeOffer)
	if err != nil {
		return nil, err
	}
	request, err := dhcpv4.NewRequestFromOffer(offer, options...)
	if err != nil {
		return nil, err
	}
	return n.exchange(ctx, request, dhcpv4.MessageTypeAck)
}

// exchange relays a request to all controllers until one replies, with the timeouts of PXE 2.1, 2.2.4: 4, 8, 16 and 32 s.
func (n *Node) exchange(ctx context.Context, request *dhcpv4.DHCPv4, want dhcpv4.MessageType) (*dhcpv4.DHCPv4, error) {
	request.GatewayIPAddr, request.HopCount = gateway.AsSlice(), 1
	timeout := time.After(0)
	for seconds := uint16(4); ; {
		select {
		case reply := <-n.replies:
			if reply.TransactionID == request.TransactionID && reply.MessageType() == want {
				n.crowd.Answers.Add(1)
				return reply, nil
			}
		case <-timeout:
			if seconds > 32 {
				return nil, fmt.Errorf("no DHCP %s", want)
			}
			request.NumSeconds = seconds - 4
			for _, controller := range n.crowd.controllers {
				_, _ = n.crowd.relay.WriteToUDPAddrPort(request.ToBytes(), netip.AddrPortFrom(controller, dhcpv4.ServerPort)) // as if it were lost
			}
			timeout, seconds = time.After(time.Duration(seconds)*time.Second), 2*seconds
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// fetchLoader reads a file by TFTP (RFC 1350, 2348). The client of pin/tftp cannot be given a socket in another namespace.
func (n *Node) fetchLoader(server *net.UDPAddr, file string) error {
	const opData, opAck, opError, blockSize = 3, 4, 5, 1432
	var conn *net.UDPConn
	if err := n.crowd.router.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: n.address.AsSlice()})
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
	for _, url := range urls {
		if text, err = n.get(ctx, transport, url); err == nil {
			n.crowd.Answers.Add(1)
			break
		}
		err = fmt.Errorf("%s: %w", url, err)
	}
	return text, err
}

func (n *Node) get(ctx context.Context, transport http.RoundTripper, url string) (string, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	var text bytes.Buffer
	body := &progressWriter{to: &text, timeout: scriptTimeout}
	if strings.Contains(url, "/blob/") {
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

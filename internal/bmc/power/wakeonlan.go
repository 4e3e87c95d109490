package power

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A wakeOnLAN is a machine without a BMC, which a packet can switch on.
type wakeOnLAN struct{ machine Machine }

// state returns "": nobody answers.
func (wakeOnLAN) state(context.Context) (State, error) { return "", nil }

// act sends a magic packet to each interface: six octets 0xff and sixteen times the MAC address.
func (w wakeOnLAN) act(ctx context.Context, a Action, _ bool) error {
	if a != On {
		return errors.New("it has no BMC: Wake-on-LAN can only switch it on")
	}
	if !w.machine.Broadcast.IsValid() || len(w.machine.MACs) == 0 {
		return errors.New("Wake-on-LAN needs a MAC address, and an IP address in a network of the cluster")
	}
	c := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BROADCAST, 1) })
		return errors.Join(failed, err)
	}}
	conn, err := c.ListenPacket(ctx, "udp4", ":0")
	if err != nil {
		return err
	}
	defer conn.Close()
	to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(w.machine.Broadcast, 9))
	for range 3 { // a packet may be lost
		for _, mac := range w.machine.MACs {
			if _, err := conn.WriteTo(append(bytes.Repeat([]byte{0xff}, 6), bytes.Repeat(mac[:], 16)...), to); err != nil {
				return err
			}
		}
		if err := retry.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func (wakeOnLAN) close() {}

package power

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A wakeOnLAN is a machine without a BMC, which a packet can switch on.
type wakeOnLAN struct{ machine bmc.Machine }

// state returns "": nobody answers.
func (wakeOnLAN) state(context.Context) (State, error) { return "", nil }

// act sends a magic packet to each interface: six octets 0xff and sixteen times the MAC address.
func (w wakeOnLAN) act(ctx context.Context, a Action, _ bool) error {
	if a != On {
		return errors.New("it has no BMC: Wake-on-LAN can only switch it on")
	}
	if !w.machine.Subnet.IsValid() || len(w.machine.MACs) == 0 {
		return errors.New("Wake-on-LAN needs a MAC address, and an IP address in a network of the cluster")
	}
	everyone, err := allMachinesOn(w.machine.Subnet)
	if err != nil {
		return err
	}
	c := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BROADCAST, 1) })
		return errors.Join(failed, err)
	}}
	conn, err := c.ListenPacket(ctx, "udp", ":0")
	if err != nil {
		return err
	}
	defer conn.Close()
	to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(everyone, 9))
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

func (wakeOnLAN) Close() {}

// allMachinesOn returns the address that reaches every machine of a subnet. IPv6 has no broadcast, so that is the
// multicast group of all nodes (RFC 4291, 2.7.1) on the interface that this machine has in the subnet.
func allMachinesOn(subnet netip.Prefix) (netip.Addr, error) {
	if subnet.Addr().Is4() {
		return fleet.Network{Subnet: subnet}.Broadcast(), nil
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		return netip.Addr{}, err
	}
	for _, i := range interfaces {
		addresses, _ := i.Addrs() // it may be gone
		for _, a := range addresses {
			if own, err := netip.ParsePrefix(a.String()); err == nil && subnet.Contains(own.Addr()) {
				return netip.IPv6LinkLocalAllNodes().WithZone(strconv.Itoa(i.Index)), nil
			}
		}
	}
	return netip.Addr{}, fmt.Errorf("Wake-on-LAN over IPv6 passes no router, and this controller has no address in %s; "+
		"give it one, or choose another controller with --server", subnet)
}

package netboot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/mdlayher/ndp"
	"github.com/mdlayher/packet"
	"github.com/vishvananda/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// A netInterface is a network interface of this machine.
type netInterface struct {
	name     string
	mac      net.HardwareAddr
	prefixes []netip.Prefix // its addresses, except link-local ones of IPv6
	ipv6     bool           // it has a link-local address
	expires  time.Time
}

// sourceOption returns the option of neighbour discovery with the interface's MAC address, if it has one.
func (i netInterface) sourceOption() []ndp.Option {
	if len(i.mac) != len(fleet.MAC{}) {
		return nil
	}
	return []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: i.mac}}
}

const (
	interfaceTTL  = 5 * time.Second // of cached names and addresses
	maxInterfaces = 1024
)

// interfaces caches this machine's interfaces, since a request to the kernel costs more than a DHCP reply. Its methods may be
// called from any goroutine.
type interfaces struct {
	now func() time.Time

	mu           sync.Mutex
	byIndex      map[int]netInterface
	allAddresses map[int][]netip.Prefix // result of addresses until allExpire
	allExpire    time.Time
}

func newInterfaces(now func() time.Time) *interfaces {
	return &interfaces{now: now, byIndex: map[int]netInterface{}}
}

// get returns the interface with that index; one that is gone has neither name nor addresses.
func (l *interfaces) get(index int) netInterface {
	now := l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if found, ok := l.byIndex[index]; ok && now.Before(found.expires) {
		return found
	}
	if len(l.byIndex) >= maxInterfaces {
		clear(l.byIndex)
	}
	fresh := netInterface{expires: now.Add(interfaceTTL)}
	if ifc, err := net.InterfaceByIndex(index); err == nil {
		fresh.name, fresh.mac = ifc.Name, ifc.HardwareAddr
		addrs, _ := ifc.Addrs() // without addresses, unknown machines are recognised by what they ask for
		for _, a := range addrs {
			p, err := netip.ParsePrefix(a.String())
			switch {
			case err != nil:
			case p.Addr().Is6() && p.Addr().IsLinkLocalUnicast():
				fresh.ipv6 = true
			default:
				fresh.prefixes = append(fresh.prefixes, p)
			}
		}
	}
	l.byIndex[index] = fresh
	return fresh
}

// all returns the addresses of each interface that has some. The caller must not change them.
func (l *interfaces) all() [][]netip.Prefix { return slices.Collect(maps.Values(l.addresses())) }

// addresses is all by the index of the interface.
func (l *interfaces) addresses() map[int][]netip.Prefix {
	now := l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.allExpire) {
		return l.allAddresses
	}
	addresses, _ := netlink.AddrList(nil, netlink.FAMILY_ALL) // without them, no node is known to be on the wrong link
	byIndex := map[int][]netip.Prefix{}
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.IPNet.String()); err == nil {
			byIndex[a.LinkIndex] = append(byIndex[a.LinkIndex], p)
		}
	}
	l.allAddresses, l.allExpire = byIndex, now.Add(interfaceTTL)
	return byIndex
}

// owns reports whether a is an address of an interface. A broadcast address is none.
func (l *interfaces) owns(a netip.Addr) bool {
	return slices.ContainsFunc(l.all(), func(addresses []netip.Prefix) bool {
		return slices.ContainsFunc(addresses, func(p netip.Prefix) bool { return p.Addr() == a })
	})
}

// A frameSender sends UDP datagrams in Ethernet frames, to clients that have no address yet and so answer no ARP (RFC 2131,
// 4.1). Its methods may be called from any goroutine.
type frameSender struct {
	mu     sync.Mutex
	conns  map[int]*packet.Conn // by interface
	closed bool
}

func newFrameSender() *frameSender { return &frameSender{conns: map[int]*packet.Conn{}} }

// send sends payload on the interface with that index. After an error the caller should broadcast it.
func (f *frameSender) send(index int, mac fleet.MAC, from, to netip.AddrPort, payload []byte) error {
	c, err := f.conn(index)
	if err != nil {
		return err
	}
	if _, err := c.WriteTo(datagramBytes(from, to, payload), &packet.Addr{HardwareAddr: mac[:]}); err != nil {
		f.drop(index, c)
		return fmt.Errorf("send frame: %w", err)
	}
	return nil
}

// conn returns the socket of an interface, opening it on first use.
func (f *frameSender) conn(index int) (*packet.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c, ok := f.conns[index]; ok {
		return c, nil
	}
	if f.closed || len(f.conns) >= maxInterfaces {
		return nil, errors.New("no free frame socket")
	}
	ifc, err := net.InterfaceByIndex(index)
	if err != nil {
		return nil, fmt.Errorf("interface %d: %w", index, err)
	}
	if len(ifc.HardwareAddr) != len(fleet.MAC{}) {
		return nil, fmt.Errorf("interface %s is not Ethernet", ifc.Name)
	}
	nothing, err := bpf.Assemble([]bpf.Instruction{bpf.RetConstant{Val: 0}}) // it only sends
	if err != nil {
		return nil, err
	}
	c, err := packet.Listen(ifc, packet.Datagram, unix.ETH_P_IP, &packet.Config{Filter: nothing})
	if err != nil {
		return nil, fmt.Errorf("interface %s: %w", ifc.Name, err)
	}
	f.conns[index] = c
	return c, nil
}

func (f *frameSender) drop(index int, c *packet.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.conns[index] == c {
		delete(f.conns, index)
		_ = c.Close()
	}
}

func (f *frameSender) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	for index, c := range f.conns {
		delete(f.conns, index)
		_ = c.Close()
	}
}

// datagramBytes returns an IPv4 packet (RFC 791) with a UDP datagram (RFC 768) in it.
func datagramBytes(from, to netip.AddrPort, payload []byte) []byte {
	const ipHeader, udpHeader = 20, 8
	b := make([]byte, ipHeader+udpHeader, ipHeader+udpHeader+len(payload))
	b = append(b, payload...)
	source, target := from.Addr().As4(), to.Addr().As4()
	order := binary.BigEndian

	ip := b[:ipHeader]
	ip[0] = 4<<4 | ipHeader/4
	order.PutUint16(ip[2:], uint16(len(b)))
	order.PutUint16(ip[6:], 0x4000) // do not fragment
	ip[8], ip[9] = 64, unix.IPPROTO_UDP
	copy(ip[12:], source[:])
	copy(ip[16:], target[:])
	order.PutUint16(ip[10:], ^sum(0, ip))

	udp := b[ipHeader:]
	order.PutUint16(udp[0:], from.Port())
	order.PutUint16(udp[2:], to.Port())
	order.PutUint16(udp[4:], uint16(len(udp)))
	pseudo := sum(uint32(unix.IPPROTO_UDP)+uint32(len(udp)), ip[12:20])
	check := ^sum(uint32(pseudo), udp)
	if check == 0 { // 0 would mean "no checksum"
		check = 0xffff
	}
	order.PutUint16(udp[6:], check)
	return b
}

// sum adds b to start in ones' complement (RFC 1071).
func sum(start uint32, b []byte) uint16 {
	for ; len(b) > 1; b = b[2:] {
		start += uint32(binary.BigEndian.Uint16(b))
	}
	if len(b) == 1 {
		start += uint32(b[0]) << 8
	}
	for start > 0xffff {
		start = start>>16 + start&0xffff
	}
	return uint16(start)
}

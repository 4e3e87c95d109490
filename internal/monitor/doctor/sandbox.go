package doctor

// This file lets the kernel judge a firewall. Rules can match on anything, and packets from this machine itself pass
// other rules than those of nodes. So the rules are copied into a temporary network namespace that has the name and the
// address of the boot interface, and a second namespace plays a node. No packet leaves the two.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

const (
	arrivalTimeout = time.Second // of a packet, which takes microseconds unless it is dropped
	nodeDevice     = "samara-node"

	// The link-local addresses of the two ends. The kernel's own are tentative for a second or two.
	headLinkLocal = "fe80::1/64"
	nodeLinkLocal = "fe80::2/64"
	dhcpServers   = "ff02::1:2" // All_DHCP_Relay_Agents_and_Servers of RFC 8415, section 7.1
)

// blockedPorts returns the ports that the far end of a link does not reach through some rules. change is a shell
// command that is applied to the copy of the rules first, or "".
func blockedPorts(
	ctx context.Context, rules []ruleset, change string, l link, ports []port,
) (blocked []port, err error) {
	var done sync.WaitGroup
	done.Go(func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine, and takes its namespaces with it
		s := sandbox{link: l}
		defer s.close()
		if err = s.open(ctx, rules, change); err == nil {
			blocked, err = s.try(ports)
		}
	})
	done.Wait()
	return blocked, err
}

// A sandbox is the two namespaces. Its methods change the namespace of their thread.
type sandbox struct {
	link
	head, node *os.File // the namespaces
	opened     []io.Closer
}

func (s *sandbox) close() {
	for _, c := range s.opened {
		_ = c.Close() // nothing in a sandbox is kept
	}
}

// newNamespace moves the thread into a new network namespace, and returns that.
func (s *sandbox) newNamespace() (*os.File, error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return nil, fmt.Errorf("create a network namespace: %w", err)
	}
	f, err := os.Open("/proc/thread-self/ns/net")
	if err == nil {
		s.opened = append(s.opened, f)
	}
	return f, err
}

// open creates the namespaces and loads the rules. It leaves the thread in the namespace with the rules.
func (s *sandbox) open(ctx context.Context, rules []ruleset, change string) error {
	devices, err := net.Interfaces()
	if err != nil {
		return err
	}
	if s.head, err = s.newNamespace(); err != nil {
		return err
	}
	if s.node, err = s.newNamespace(); err != nil {
		return err
	}
	cable := netlink.NewVeth(netlink.LinkAttrs{Name: nodeDevice})
	cable.PeerName, cable.PeerNamespace = s.device.Name, netlink.NsFd(s.head.Fd())
	if err := netlink.LinkAdd(cable); err != nil {
		return fmt.Errorf("create a veth interface: %w", err)
	}
	if err := s.connect(); err != nil {
		return err
	}
	if err := configure(s.device.Name, s.address, s.client(), headLinkLocal); err != nil {
		return err
	}
	for i, d := range devices { // nft refuses some rules about interfaces that do not exist
		names := func(r ruleset) bool { return r.table != "" && strings.Contains(r.text, d.Name) }
		if slices.ContainsFunc(rules, names) && d.Name != s.device.Name && d.Flags&net.FlagLoopback == 0 {
			other := netlink.NewVeth(netlink.LinkAttrs{Name: d.Name})
			other.PeerName = fmt.Sprint("samara-", i)
			if err := netlink.LinkAdd(other); err != nil {
				return fmt.Errorf("create a veth interface: %w", err)
			}
		}
	}
	for _, r := range rules {
		if _, err := runProgram(ctx, r.text, r.load...); err != nil {
			return err
		}
	}
	if change != "" {
		_, err = runProgram(ctx, change, "sh")
	}
	return err
}

func enter(namespace *os.File) error { return unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET) }

// waitFor waits for something that the kernel does in the background.
func waitFor(what string, isDone func() bool) error {
	for range 500 {
		if isDone() {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return errors.New("a veth interface gets no " + what)
}

// connect brings both ends up, and waits until they can send: the kernel notices a carrier up to a second late. It
// leaves the thread in the head's namespace.
func (s *sandbox) connect() error {
	ends := []struct {
		namespace *os.File
		device    string
	}{{s.head, s.device.Name}, {s.node, nodeDevice}}
	for _, end := range ends {
		if err := enter(end.namespace); err != nil {
			return err
		}
		if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: end.device}}); err != nil {
			return err
		}
	}
	for _, end := range slices.Backward(ends) {
		isUp := func() bool {
			device, err := netlink.LinkByName(end.device)
			return err == nil && device.Attrs().OperState == netlink.OperUp
		}
		if err := errors.Join(enter(end.namespace), waitFor("carrier", isUp)); err != nil {
			return err
		}
	}
	return nil
}

// configure gives an interface an address and a route to its peer. With IPv6 it also adds a link-local address.
func configure(name string, own, peer netip.Addr, linkLocal string) error {
	device, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	address := &netlink.Addr{IPNet: netlink.NewIPNet(own.AsSlice()), Peer: netlink.NewIPNet(peer.AsSlice())}
	if own.Is4() {
		return netlink.AddrAdd(device, address)
	}
	local, _ := netlink.ParseAddr(linkLocal) // it is a constant
	for _, a := range []*netlink.Addr{local, address} {
		a.Flags = unix.IFA_F_NODAD
		if err := netlink.AddrAdd(device, a); err != nil {
			return err
		}
	}
	return waitFor("address", func() bool { // the route comes last, when neighbours can find the address
		routes, _ := netlink.RouteGet(address.IP)
		return len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL
	})
}

// An outcome is how far an exchange with a port has come.
type outcome int

const (
	requestLost outcome = iota
	replyLost
	completed
)

// ends returns the namespace that has a port, and the one that connects to it.
func (s *sandbox) ends(p port) (server, client *os.File) {
	if p.isRemote {
		return s.node, s.head
	}
	return s.head, s.node
}

// try opens the ports, sends a packet to each, and returns those with which no exchange is completed.
func (s *sandbox) try(ports []port) (blocked []port, _ error) {
	var waits []func() outcome
	for _, p := range ports {
		server, _ := s.ends(p)
		if err := enter(server); err != nil {
			return nil, err
		}
		listen := s.listenTCP
		if p.protocol == "udp" {
			listen = s.listenUDP
		}
		wait, err := listen(p)
		if err != nil {
			return nil, err
		}
		waits = append(waits, wait)
	}
	if err := enter(s.node); err != nil {
		return nil, err
	}
	if err := s.sendAll(ports); err != nil {
		return nil, fmt.Errorf("send a packet: %w", err)
	}
	outcomes := make([]outcome, len(ports))
	var waiting sync.WaitGroup
	for i, wait := range waits {
		waiting.Go(func() { outcomes[i] = wait() })
	}
	waiting.Wait()
	for i, p := range ports {
		if outcomes[i] != completed {
			p.lacksReplies = outcomes[i] == replyLost
			blocked = append(blocked, p)
		}
	}
	return blocked, nil
}

// listenTCP opens a port, and returns a function that waits for a connection.
func (s *sandbox) listenTCP(p port) (wait func() outcome, _ error) {
	l, err := net.ListenTCP(s.protocol("tcp"), &net.TCPAddr{Port: int(p.number)})
	if err != nil {
		return nil, err
	}
	s.opened = append(s.opened, l)
	return func() outcome {
		_ = l.SetDeadline(time.Now().Add(arrivalTimeout)) // if it fails, so does Accept
		if conn, err := l.Accept(); err != nil || conn.Close() != nil {
			return requestLost
		}
		return completed
	}, nil
}

// listenUDP opens a port, and returns a function that waits for a datagram, replies, and waits for the node's echo of
// that. TFTP replies from another port (RFC 1350, 4). DHCP gets no reply, since a controller sends those as raw frames.
// The reply of DHCPv6 must only get out.
func (s *sandbox) listenUDP(p port) (wait func() outcome, _ error) {
	conn, err := s.openUDP(p)
	if err != nil {
		return nil, err
	}
	s.opened = append(s.opened, conn)
	replying := conn
	if p.isTFTP() {
		if replying, err = net.ListenUDP(s.protocol("udp"), nil); err != nil {
			return nil, err
		}
		s.opened = append(s.opened, replying)
	}
	return func() outcome {
		node := receive(conn)
		switch {
		case node == nil:
			return requestLost
		case p.isDHCP() && !s.isIPv6():
			return completed
		}
		if _, err := replying.WriteTo([]byte{0}, node); err != nil || !p.isDHCP() && receive(replying) == nil {
			return replyLost
		}
		return completed
	}, nil
}

// protocol returns the name that the package net has for tcp or udp in the sandbox's family.
func (s *sandbox) protocol(name string) string {
	if s.isIPv6() {
		return name + "6"
	}
	return name + "4"
}

// openUDP opens a port. That of DHCPv6 joins the servers' multicast group.
func (s *sandbox) openUDP(p port) (*net.UDPConn, error) {
	if !p.isDHCP() || !s.isIPv6() {
		return net.ListenUDP(s.protocol("udp"), &net.UDPAddr{Port: int(p.number)})
	}
	device, err := net.InterfaceByName(s.device.Name)
	if err != nil {
		return nil, err
	}
	return net.ListenMulticastUDP("udp6", device, &net.UDPAddr{IP: net.ParseIP(dhcpServers), Port: int(p.number)})
}

// receive returns the sender of the next datagram, or nil if none arrives.
func receive(conn net.PacketConn) net.Addr {
	_ = conn.SetReadDeadline(time.Now().Add(arrivalTimeout)) // if it fails, so does ReadFrom
	_, from, err := conn.ReadFrom(make([]byte, 1))
	if err != nil {
		return nil
	}
	return from
}

// echo returns the first datagram that arrives at a socket to its sender, in the background.
func (s *sandbox) echo(socket *os.File) error {
	conn, err := net.FilePacketConn(socket)
	if err != nil {
		return err
	}
	s.opened = append(s.opened, conn)
	go func() {
		datagram := make([]byte, 1)
		if _, from, err := conn.ReadFrom(datagram); err == nil {
			_, _ = conn.WriteTo(datagram, from) // the head notices if it is missing
		}
	}()
	return nil
}

// sendAll sends as a node does. The DHCP request is a broadcast from 0.0.0.0, and that of DHCPv6 a multicast from a
// link-local address, unless a relay agent forwards them.
func (s *sandbox) sendAll(ports []port) error {
	if at := slices.IndexFunc(ports, port.isDHCP); at >= 0 && !s.routed && !s.isIPv6() {
		if err := s.send(ports[at], dhcp.ClientPort, netip.AddrFrom4([4]byte{255, 255, 255, 255})); err != nil {
			return err
		}
	}
	err := configure(nodeDevice, s.client(), s.address, nodeLinkLocal)
	for _, p := range ports {
		switch {
		case p.isRemote:
			err = errors.Join(err, s.send(p, 0, s.client()))
		case p.protocol == "udp" && p.clients == controllers: // gossip comes from the other controller's port
			err = errors.Join(err, s.send(p, s.peer.Ports.Gossip, s.address))
		case !p.isDHCP():
			err = errors.Join(err, s.send(p, 0, s.address))
		case s.routed:
			err = errors.Join(err, s.send(p, p.number, s.address))
		case s.isIPv6():
			err = errors.Join(err, s.send(p, dhcp.ClientPort6, netip.MustParseAddr(dhcpServers)))
		}
	}
	return err
}

// send sends a datagram or begins a connection, and does not wait. from is the source port, or 0 for any.
func (s *sandbox) send(p port, from uint16, to netip.Addr) error {
	_, client := s.ends(p)
	if err := enter(client); err != nil {
		return err
	}
	device := nodeDevice
	if p.isRemote {
		device = s.device.Name
	}
	kind := map[string]int{"udp": unix.SOCK_DGRAM, "tcp": unix.SOCK_STREAM}[p.protocol]
	family := unix.AF_INET
	if to.Is6() {
		family = unix.AF_INET6
	}
	fd, err := unix.Socket(family, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	socket := os.NewFile(uintptr(fd), "socket")
	s.opened = append(s.opened, socket)
	err = errors.Join(unix.BindToDevice(fd, device), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BROADCAST, 1),
		unix.Bind(fd, socketAddress(netip.PrefixFrom(to, 0).Masked().Addr(), from)))
	target := socketAddress(to, p.number)
	switch {
	case err != nil:
	case p.protocol == "udp":
		err = errors.Join(unix.Sendto(fd, []byte{0}, 0, target), s.echo(socket))
	default:
		err = unix.Connect(fd, target)
		if errors.Is(err, unix.EINPROGRESS) || p.isRemote { // a rule of this machine may refuse it at once
			return nil
		}
	}
	return err
}

func socketAddress(a netip.Addr, port uint16) unix.Sockaddr {
	if a.Is6() {
		return &unix.SockaddrInet6{Addr: a.As16(), Port: int(port)}
	}
	return &unix.SockaddrInet4{Addr: a.As4(), Port: int(port)}
}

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
	if err := enter(s.head); err != nil {
		return err
	}
	if err := configure(s.device.Name, s.address, s.client()); err != nil {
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

// waitForCarrier waits until the end that came up first can send. The kernel notices its carrier up to a second late.
func (s *sandbox) waitForCarrier() error {
	if err := enter(s.head); err != nil {
		return err
	}
	for range 500 {
		device, err := netlink.LinkByName(s.device.Name)
		if err != nil || device.Attrs().OperState == netlink.OperUp {
			return errors.Join(err, enter(s.node))
		}
		time.Sleep(10 * time.Millisecond)
	}
	return errors.New("a veth interface gets no carrier")
}

// configure brings an interface up, with an address and a route to its peer.
func configure(name string, own, peer netip.Addr) error {
	device, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	address := &netlink.Addr{IPNet: netlink.NewIPNet(own.AsSlice()), Peer: netlink.NewIPNet(peer.AsSlice())}
	return errors.Join(netlink.AddrAdd(device, address), netlink.LinkSetUp(device))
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
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: int(p.number)})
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
func (s *sandbox) listenUDP(p port) (wait func() outcome, _ error) {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{Port: int(p.number)})
	if err != nil {
		return nil, err
	}
	s.opened = append(s.opened, conn)
	replying := conn
	if p.isTFTP() {
		if replying, err = net.ListenUDP("udp4", nil); err != nil {
			return nil, err
		}
		s.opened = append(s.opened, replying)
	}
	return func() outcome {
		node := receive(conn)
		switch {
		case node == nil:
			return requestLost
		case p.isDHCP():
			return completed
		}
		if _, err := replying.WriteTo([]byte{0}, node); err != nil || receive(replying) == nil {
			return replyLost
		}
		return completed
	}, nil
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

// sendAll sends as a node does: the DHCP request is a broadcast from 0.0.0.0, unless a relay agent forwards it.
func (s *sandbox) sendAll(ports []port) error {
	device, err := netlink.LinkByName(nodeDevice)
	if err != nil {
		return err
	}
	if err := errors.Join(netlink.LinkSetUp(device), s.waitForCarrier()); err != nil {
		return err
	}
	if at := slices.IndexFunc(ports, port.isDHCP); at >= 0 && !s.routed {
		if err := s.send(ports[at], dhcp.ClientPort, [4]byte{255, 255, 255, 255}); err != nil {
			return err
		}
	}
	err = configure(nodeDevice, s.client(), s.address)
	for _, p := range ports {
		switch {
		case p.isRemote:
			err = errors.Join(err, s.send(p, 0, s.client().As4()))
		case p.protocol == "udp" && p.clients == controllers: // gossip comes from the other controller's port
			err = errors.Join(err, s.send(p, s.peer.Ports.Gossip, s.address.As4()))
		case !p.isDHCP():
			err = errors.Join(err, s.send(p, 0, s.address.As4()))
		case s.routed:
			err = errors.Join(err, s.send(p, dhcp.ServerPort, s.address.As4()))
		}
	}
	return err
}

// send sends a datagram or begins a connection, and does not wait. from is the source port, or 0 for any.
func (s *sandbox) send(p port, from uint16, to [4]byte) error {
	_, client := s.ends(p)
	if err := enter(client); err != nil {
		return err
	}
	device := nodeDevice
	if p.isRemote {
		device = s.device.Name
	}
	kind := map[string]int{"udp": unix.SOCK_DGRAM, "tcp": unix.SOCK_STREAM}[p.protocol]
	fd, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	socket := os.NewFile(uintptr(fd), "socket")
	s.opened = append(s.opened, socket)
	err = errors.Join(unix.BindToDevice(fd, device), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BROADCAST, 1),
		unix.Bind(fd, &unix.SockaddrInet4{Port: int(from)}))
	target := &unix.SockaddrInet4{Addr: to, Port: int(p.number)}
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

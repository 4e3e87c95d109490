package controller

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/nameserver"
)

// resolvConf has the name servers of this machine.
const resolvConf = "/etc/resolv.conf"

// openDNS creates the name server. It opens its ports by itself, while the cluster has DNS switched on.
func (s *services) openDNS(fleet.Cluster) error {
	s.dns = nameserver.New(nameserver.Config{
		Addresses:  s.addresses.Addresses,
		Listen:     func(state fleet.State) []netip.AddrPort { return dnsPorts(state, s.me, machineAddresses()) },
		ResolvConf: resolvConf,
		Logger:     s.Logger,
	})
	s.run("name server", s.dns.Run)
	s.followState("names", s.dns.SetState)
	return nil
}

// dnsPorts returns where a controller answers DNS: at its own address, and at those of its machine's addresses that are
// in the cluster's networks. It leaves all others to programs such as systemd-resolved.
func dnsPorts(state fleet.State, self fleet.Controller, machine []netip.Addr) []netip.AddrPort {
	ports := []netip.AddrPort{netip.AddrPortFrom(self.Address, nameserver.Port)}
	if self.Address.IsLoopback() { // for tests on one machine
		return ports
	}
	cluster, _ := state.Cluster()
	for _, a := range machine {
		_, inside := state.NetworkOf(a)
		if inside && !slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == a }) {
			ports = append(ports, netip.AddrPortFrom(a, nameserver.Port))
		}
	}
	return ports
}

// machineAddresses returns the addresses of this machine's interfaces.
func machineAddresses() (addresses []netip.Addr) {
	all, _ := net.InterfaceAddrs() // if that fails, the next check finds them
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			addresses = append(addresses, p.Addr())
		}
	}
	return addresses
}

// CheckDNSPort returns why a controller with that address could not answer DNS for nodes, and what to do about it.
func CheckDNSPort(a netip.Addr) error {
	if a.IsLoopback() {
		return fmt.Errorf("no node can use %s as its name server", a)
	}
	switch err := nameserver.CheckPort(netip.AddrPortFrom(a, nameserver.Port)); {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("port 53 of %s is in use (ss -lnptu names the program)", a)
	case errors.Is(err, syscall.EACCES):
		return errors.New("only root can check that port 53 is free")
	default:
		return err
	}
}

// resolvedConf has the servers behind the stub resolver of systemd-resolved: see systemd-resolved.service(8).
const resolvedConf = "/run/systemd/resolve/resolv.conf"

// machineNameServers returns the name servers in a resolv.conf. In place of systemd's stub resolver, which answers a
// probe by itself, it returns those in the file behindStub.
func machineNameServers(path, behindStub string) []netip.Addr {
	servers := nameserver.ReadResolvConf(path)
	if slices.Equal(servers, []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 53})}) {
		return nameserver.ReadResolvConf(behindStub)
	}
	return servers
}

// hasNoRoute reports whether this machine has no route to a name server, and sends nothing to find that out. Such a
// machine is cut off from the outside on purpose, and the queries of nodes fail at once instead of timing out.
func hasNoRoute(server netip.Addr) bool {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(server, nameserver.Port)))
	if err != nil {
		return true
	}
	_ = conn.Close() // nothing was written
	return false
}

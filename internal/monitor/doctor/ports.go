package doctor

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/boot/nameserver"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// A port is one that a controller opens.
type port struct {
	protocol string // tcp or udp
	number   uint16
	purpose  string
	lacking  Result     // what it means if the port cannot be used
	address  netip.Addr // invalid for the controller's addresses
	clients  clients    // that the firewall must let in

	isRemote     bool // it is that of another controller, to which this one connects
	lacksReplies bool // the firewall lets requests in, and blocks what follows them
}

// clients is a set of kinds of machines.
type clients int

const (
	nodes clients = 1 << iota
	controllers
)

func (p port) String() string {
	text := fmt.Sprintf("%d/%s (%s)", p.number, p.protocol, p.purpose)
	if p.lacksReplies {
		return "what follows a request to " + text
	}
	return text
}

func (p port) isDHCP() bool {
	return p.protocol == "udp" && (p.number == dhcp.ServerPort || p.number == dhcp.ServerPort6)
}

func (p port) isTFTP() bool { return p.protocol == "udp" && p.number == netboot.DefaultPorts().TFTP }

// portsOf returns the ports of a controller. Before init, those are the ports of a new cluster. It always opens those
// of DHCP, and those of DHCPv6 if it serves an IPv6 address.
func portsOf(h Head, ipv6 bool) []port {
	boot, own, all, none := netboot.DefaultPorts(), h.Self.Ports, netip.IPv4Unspecified(), netip.Addr{}
	newPort := func(protocol string, number uint16, purpose string, lacking Result, at netip.Addr, c clients) port {
		return port{protocol: protocol, number: number, purpose: purpose, lacking: lacking, address: at, clients: c}
	}
	ports := []port{
		newPort("udp", boot.DHCP, "DHCP", Problem, all, nodes),
		newPort("udp", boot.TFTP, "TFTP", Problem, none, nodes),
		newPort("udp", boot.ProxyDHCP, "proxyDHCP", Problem, all, nodes),
		newPort("tcp", own.Control, "API", Problem, none, nodes|controllers),
		newPort("tcp", own.Boot, "boot files", Problem, none, nodes),
		newPort("tcp", own.Swarm, "BitTorrent", Problem, none, nodes|controllers),
		newPort("tcp", own.Gossip, "gossip", Problem, h.Self.Address, controllers),
		newPort("udp", own.Gossip, "gossip", Problem, h.Self.Address, controllers),
		newPort("tcp", h.Dashboard.Port(), "dashboard", Warning, cmp.Or(h.Dashboard.Addr(), h.Self.Address), 0),
		newPort("tcp", h.Metrics.Port(), "metrics", Problem, h.Metrics.Addr(), 0),
	}
	if ipv6 {
		ports = slices.Insert(ports, 1,
			newPort("udp", boot.DHCPv6, "DHCPv6", Problem, netip.IPv6Unspecified(), nodes),
			newPort("udp", boot.ProxyDHCP, "proxyDHCP for IPv6", Problem, netip.IPv6Unspecified(), nodes))
	}
	if h.Cluster == nil || h.Cluster.ServesDNS {
		ports = append(ports,
			newPort("udp", nameserver.Port, "DNS", Warning, none, nodes),
			newPort("tcp", nameserver.Port, "DNS", Warning, none, nodes))
	}
	return slices.DeleteFunc(ports, func(p port) bool { return p.number == 0 })
}

// checkPorts finds the programs that hold a controller's ports. It reads the kernel's tables and does not open the
// ports itself, which would keep a controller from starting.
func checkPorts(ctx context.Context, h Head, links []link) (findings []Finding) {
	sockets, err := listeningSockets()
	if err != nil {
		return []Finding{unchecked("the sockets of this machine cannot be listed", err)}
	}
	owners, ports := socketOwners(), portsOf(h, slices.Contains(familiesOf(h, links), true))
	var holders []int // 0 stands for those that are not known
	held := map[int][]port{}
	for _, p := range ports {
		var pids []int
		for _, s := range sockets {
			if s.blocks(p, h.Self.Address, links) {
				pids = orderedset.Add(pids, owners[s.inode])
			} else if s.has(p) && !s.at.Addr().IsLoopback() && !h.Self.Address.IsValid() && len(links) == 0 {
				findings = orderedset.Add(findings, needsAddress(h))
			}
		}
		if h.PID != 0 && slices.Contains(pids, h.PID) {
			continue
		}
		for _, pid := range pids {
			holders, held[pid] = orderedset.Add(holders, pid), append(held[pid], p)
		}
	}
	for _, pid := range holders {
		findings = append(findings, portsInUse(ctx, h, pid, held[pid]))
	}
	return orPassed(findings, "no other program holds any of the controller's %d ports", len(ports))
}

// libvirtNetwork matches the arguments with which libvirt starts dnsmasq. Its group is the name of the network.
var libvirtNetwork = regexp.MustCompile(`/libvirt/dnsmasq/([\w.-]+)\.conf`)

// portsInUse returns the finding about the process that holds some ports.
func portsInUse(ctx context.Context, h Head, pid int, ports []port) Finding {
	list, name := listPorts(ports), readProcess(pid, "comm")
	f := Finding{Result: worstOf(ports), What: fmt.Sprintf("%s (process %d) holds %s", name, pid, list)}
	switch virtual := libvirtNetwork.FindStringSubmatch(readProcess(pid, "cmdline")); {
	case pid == 0 && os.Geteuid() != 0:
		return unchecked("a program, perhaps the controller, holds "+list+", and cannot be named", fs.ErrPermission)
	case pid == 0:
		f.What = "the kernel, or a program outside this container, holds " + list
		f.Fix = "stop it; ss -lntup on the host names it"
	case name == "samara" && h.PID == 0:
		f.Result = Unchecked
		f.Fix = "if that is this machine's controller, name its socket with --socket; otherwise stop it"
	case pid == 1 && name == "systemd":
		f.Fix = "disable the socket unit that systemctl list-sockets shows for that port"
	case virtual != nil:
		f.Fix = fmt.Sprintf("libvirt runs it for its network %[1]s; stop that network, and keep it from starting again: "+
			"virsh net-destroy %[1]s; virsh net-autostart %[1]s --disable", virtual[1])
	default:
		f.Fix, f.Command = "stop it, and keep it from starting again", fmt.Sprint("kill ", pid)
		if unit := serviceOf(ctx, pid); unit != "" {
			f.Command = shellLine("systemctl", "disable", "--now", unit)
		}
		if !slices.ContainsFunc(ports, func(p port) bool { return p.address.IsUnspecified() }) {
			f.Fix = "make it listen only on other addresses, or " + f.Fix
		}
	}
	return f
}

func listPorts(ports []port) string {
	var texts []string
	for _, p := range ports {
		texts = append(texts, p.String())
	}
	return strings.Join(texts, ", ")
}

// worstOf returns what it means if none of some ports can be used.
func worstOf(ports []port) Result {
	if slices.ContainsFunc(ports, func(p port) bool { return p.lacking == Problem }) {
		return Problem
	}
	return Warning
}

// readProcess returns a file of a process in /proc, or "" if the process has ended.
func readProcess(pid int, name string) string { return sysfs.Text("/proc", strconv.Itoa(pid), name) }

var serviceInCgroup = regexp.MustCompile(`(?m)/system\.slice/(?:.*/)?([^/\n]+\.service)$`)

// serviceOf returns the unit of which a process is the main one, or "". The unit of any other process, such as cron's,
// does much else and must not be disabled.
func serviceOf(ctx context.Context, pid int) string {
	unit := serviceInCgroup.FindStringSubmatch(readProcess(pid, "cgroup"))
	if unit == nil {
		return ""
	}
	main, err := runProgram(ctx, "", "systemctl", "show", "--property=MainPID", "--value", unit[1])
	if err != nil || strings.TrimSpace(main) != strconv.Itoa(pid) {
		return ""
	}
	return unit[1]
}

// A socket is one that listens for TCP, or is bound for UDP.
type socket struct {
	protocol string
	at       netip.AddrPort
	inode    string
}

func (s socket) has(p port) bool { return s.protocol == p.protocol && s.at.Port() == p.number }

// blocks reports whether s keeps a controller with the address self from opening a port.
func (s socket) blocks(p port, self netip.Addr, links []link) bool {
	if !s.has(p) {
		return false
	}
	wanted := []netip.Addr{p.address}
	switch {
	case p.address.IsUnspecified() && p.protocol == "tcp": // Go opens it for both families
		return true
	case !p.address.IsValid():
		wanted = nil
		for _, l := range links {
			wanted = append(wanted, l.address)
		}
		if self.IsValid() || len(links) == 0 {
			wanted = append(wanted, self)
		}
	}
	a := s.at.Addr()
	return slices.ContainsFunc(wanted, func(w netip.Addr) bool {
		if a.Is6() != w.Is6() {
			return a == netip.IPv6Unspecified() && isTakenForIPv4(p) // the table does not show IPV6_V6ONLY
		}
		return a == w || a.IsUnspecified() || w.IsUnspecified()
	})
}

// isTakenForIPv4 reports whether a socket for all IPv6 addresses has a port for IPv4 too. It tries the port at a
// loopback address that nothing else uses.
func isTakenForIPv4(p port) bool {
	at := fmt.Sprint("127.0.0.254:", p.number)
	var opened interface{ Close() error }
	var err error
	if p.protocol == "tcp" {
		opened, err = net.Listen("tcp4", at)
	} else {
		opened, err = net.ListenPacket("udp4", at)
	}
	if err != nil {
		return !errors.Is(err, syscall.EADDRNOTAVAIL)
	}
	_ = opened.Close() // it was not used
	return false
}

// listeningSockets reads the tables of this network namespace. proc_net(5) describes them.
func listeningSockets() (sockets []socket, _ error) {
	const local, state, inode, listens = 1, 3, 9, "0A"
	for _, table := range []string{"tcp", "udp", "tcp6", "udp6"} {
		text, err := os.ReadFile("/proc/thread-self/net/" + table)
		if err != nil && (!errors.Is(err, fs.ErrNotExist) || !strings.HasSuffix(table, "6")) {
			return nil, err
		}
		protocol := strings.TrimSuffix(table, "6")
		for line := range strings.Lines(string(text)) {
			f := strings.Fields(line)
			if len(f) <= inode || protocol == "tcp" && f[state] != listens {
				continue
			}
			if at, ok := parseSocketAddress(f[local]); ok {
				sockets = append(sockets, socket{protocol, at, f[inode]})
			}
		}
	}
	return sockets, nil
}

// parseSocketAddress parses ADDRESS:PORT in hexadecimal. The address consists of 32-bit words in the host's byte order.
func parseSocketAddress(text string) (netip.AddrPort, bool) {
	host, port, _ := strings.Cut(text, ":")
	var bytes []byte
	for digits := range slices.Chunk([]byte(host), 8) {
		word, err := strconv.ParseUint(string(digits), 16, 32)
		if err != nil {
			return netip.AddrPort{}, false
		}
		bytes = binary.NativeEndian.AppendUint32(bytes, uint32(word))
	}
	a, ok := netip.AddrFromSlice(bytes)
	number, err := strconv.ParseUint(port, 16, 16)
	return netip.AddrPortFrom(a.Unmap(), uint16(number)), ok && err == nil
}

// socketOwners returns the first process that has each socket open, by inode. Only root sees those of other users.
func socketOwners() map[string]int {
	owners := map[string]int{}
	files, _ := filepath.Glob("/proc/[0-9]*/fd/*") // the pattern is valid
	for _, file := range files {
		target, _ := os.Readlink(file) // it may have been closed since
		if inode, ok := strings.CutPrefix(strings.TrimSuffix(target, "]"), "socket:["); ok {
			pid, _ := strconv.Atoi(strings.Split(file, "/")[2])
			owners[inode] = min(pid, cmp.Or(owners[inode], pid))
		}
	}
	return owners
}

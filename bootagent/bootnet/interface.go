// Package bootnet finds the network interface that a node boots over, and configures it by DHCP or DHCPv6.
package bootnet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const (
	// bootInterfaceTimeout is how long the interface that BOOTIF names may be missing before any other is used.
	bootInterfaceTimeout = 15 * time.Second

	// waitingInterval is the time between calls of Port.Waiting.
	waitingInterval = 15 * time.Second
)

// ForwardDelay is how long a switch may drop the frames of a port that has just got a carrier. The timers of spanning
// tree (IEEE 802.1D) add up to 50 s by default.
const ForwardDelay = time.Minute

// An Interface is the network interface that the node boots over, and its address.
type Interface struct {
	Name       string
	MAC        fleet.MAC
	Lease      Lease
	MTUFailure string // why it does not have the MTU of the lease, without which it works as well

	NameFailure string `json:",omitempty"` // why it does not have the name that its Port gives it
	Duplicate   string `json:",omitempty"` // the MAC address of another machine that has its IPv6 address
	LinkFailure string `json:",omitempty"` // why the Links of its Port could not be made

	Below []string `json:",omitempty"` // if it is one of those Links, the devices below it, the port first
}

// String describes the interface for the console.
func (b Interface) String() string {
	text := fmt.Sprintf("%s (%s) %s from %s", b.Name, b.MAC, b.Lease.Prefix, b.Lease.Server)
	if len(b.Below) > 0 {
		text += ", over " + strings.Join(b.Below, " and ")
	}
	if b.MTUFailure != "" {
		text += fmt.Sprintf("; MTU %d rejected: %s", b.Lease.MTU, b.MTUFailure)
	}
	for _, failure := range []string{b.NameFailure, b.LinkFailure} {
		if failure != "" {
			text += "; " + failure
		}
	}
	if b.Duplicate != "" {
		text += "; the machine " + b.Duplicate + " has this address too: give it another"
	}
	return text
}

// A Port says which interface the node boots over.
type Port struct {
	MAC   fleet.MAC // zero: any
	Names []string  // the interface with the MAC gets one of them before it is brought up; nil: it keeps its name

	Subnet  netip.Prefix // the boot network; zero accepts any IPv4 network
	Gateway netip.Addr   // used only with IPv6; may be zero
	MTU     int          // used only with IPv6; 0 keeps the MTU

	Links      []cmdline.Link    // the VLANs and bonds that the switch may need; see stack
	LoadModule func(name string) // loads the kernel module for one of the Links; may be nil

	// Waiting is called from time to time while there is no address, with the state of all interfaces. It may be nil.
	// With Links, several goroutines call it.
	Waiting func(state string)
}

// PortOf returns the port that a kernel command line describes.
func PortOf(a cmdline.Args) Port {
	return Port{MAC: a.BootMAC, Names: a.BootNames, Subnet: a.Subnet, Gateway: a.Gateway, MTU: a.MTU, Links: a.Links}
}

// IsIPv6 reports whether the node boots over IPv6.
func (p Port) IsIPv6() bool { return p.Subnet.Addr().Is6() }

// Configure waits for a link on the interface with that MAC and configures it by DHCP. If mac is zero or no
// interface has it, it takes the first interface on which a DHCP server answers.
func Configure(ctx context.Context, mac fleet.MAC) (Interface, error) {
	return Port{MAC: mac}.Configure(ctx)
}

// Configure names the port, and configures it as the function Configure does.
func (p Port) Configure(ctx context.Context) (Interface, error) {
	if lo, err := netlink.LinkByName("lo"); err == nil {
		if err := netlink.LinkSetUp(lo); err != nil {
			return Interface{}, fmt.Errorf("bring up lo: %w", err)
		}
	}
	if err := removeLinks(p.Links); err != nil { // an earlier attempt may have left them
		return Interface{}, err
	}
	w := newInterfaceWatcher(p)
	b, err := w.run(ctx)
	if err != nil {
		return Interface{}, err
	}
	b.NameFailure = w.nameFailure
	switch changed, err := b.setMTU(); {
	case err != nil:
		b.MTUFailure = err.Error()
	case changed: // many drivers reset the link for that: an answer to DHCP shows that it forwards again
		return p.Renew(ctx, b)
	}
	err = b.configure()
	return b, err
}

// Renew runs DHCP again on an interface that Configure has returned, and configures it.
func (p Port) Renew(ctx context.Context, b Interface) (Interface, error) {
	p.MAC, p.Names = b.MAC, nil
	var renewed Interface
	var err error
	if len(p.Links) == 0 {
		renewed, err = newInterfaceWatcher(p).run(ctx)
	} else {
		renewed, err = p.race(ctx, b.Name)
	}
	if err != nil {
		return Interface{}, err
	}
	b.Name, b.Lease = renewed.Name, renewed.Lease
	err = b.configure()
	return b, err
}

// An interfaceWatcher brings up interfaces as they appear, and runs DHCP on those with a carrier.
type interfaceWatcher struct {
	port        Port
	wanted      fleet.MAC      // zero: any
	found       bool           // a wanted interface exists
	seen        map[int]string // name and state of each interface, by index, for people
	dhcpRunning map[int]bool   // by interface index
	results     chan dhcpResult
	nameFailure string
}

func newInterfaceWatcher(p Port) *interfaceWatcher {
	return &interfaceWatcher{
		port:        p,
		wanted:      p.MAC,
		seen:        map[int]string{},
		dhcpRunning: map[int]bool{},
		results:     make(chan dhcpResult),
	}
}

type dhcpResult struct {
	iface Interface
	err   error
}

func (w *interfaceWatcher) run(ctx context.Context) (Interface, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	updates, done := make(chan netlink.LinkUpdate), make(chan struct{})
	defer func(updates <-chan netlink.LinkUpdate) {
		close(done)
		for range updates { // until the subscription has ended
		}
	}(updates)
	var failure error // why the subscription has failed; it may be read once updates is closed
	options := netlink.LinkSubscribeOptions{ListExisting: true, ErrorCallback: func(err error) { failure = err }}
	if err := netlink.LinkSubscribeWithOptions(updates, done, options); err != nil {
		close(updates)
		return Interface{}, fmt.Errorf("watch network interfaces: %w", err)
	}
	timeout := time.NewTimer(bootInterfaceTimeout)
	defer timeout.Stop()
	waiting := time.NewTicker(waitingInterval)
	defer waiting.Stop()
	for {
		select {
		case <-ctx.Done():
			return Interface{}, w.describeInterfaces()
		case <-waiting.C:
			w.port.reportWaiting(w.describeInterfaces().Error())
		case <-timeout.C:
			if w.wanted == (fleet.MAC{}) || w.found {
				continue
			}
			w.wanted = fleet.MAC{}
			links, err := netlink.LinkList()
			if err != nil {
				return Interface{}, fmt.Errorf("list network interfaces: %w", err)
			}
			for _, l := range links {
				w.handleLink(ctx, l)
			}
		case u, ok := <-updates:
			if !ok && len(w.dhcpRunning) == 0 { // else a carrier would go unnoticed, and the cable be blamed
				return Interface{}, fmt.Errorf("watch network interfaces: %w", failure)
			}
			if !ok {
				updates = nil // the netlink socket failed; DHCP exchanges under way may still succeed
				continue
			}
			if u.Header.Type == unix.RTM_NEWLINK {
				w.handleLink(ctx, u.Link)
			}
		case r := <-w.results:
			if r.err != nil && ctx.Err() != nil {
				return Interface{}, w.describeInterfaces()
			}
			return r.iface, r.err
		}
	}
}

// handleLink brings up an interface that may be the boot interface, and runs DHCP on it once it has a carrier.
func (w *interfaceWatcher) handleLink(ctx context.Context, l netlink.Link) {
	a := l.Attrs()
	if a.EncapType != "ether" || a.RawFlags&unix.IFF_LOOPBACK != 0 || len(a.HardwareAddr) != 6 || a.MasterIndex != 0 {
		return
	}
	mac := fleet.MAC(a.HardwareAddr)
	stacked := mac == w.port.MAC && len(w.port.Links) > 0
	if stacked && len(w.dhcpRunning) > 0 { // the stack now sets the state of the port, and its devices share the MAC
		return
	}
	text := a.Name + " " + mac.String()
	if w.wanted != (fleet.MAC{}) && mac != w.wanted {
		w.seen[a.Index] = text + " is not the boot interface"
		return
	}
	w.found = true
	switch {
	case a.RawFlags&unix.IFF_UP == 0:
		text += " is down"
		if mac == w.port.MAC {
			w.nameOnce(l)
		}
		if err := netlink.LinkSetUp(l); err != nil {
			text += ": " + explainLinkUp(err)
		}
	case a.RawFlags&unix.IFF_LOWER_UP == 0:
		text += " has no carrier: check the cable and the switch's port"
	default:
		text += " has a carrier, waiting for a DHCP server to answer"
		if stacked {
			text += " there or on " + w.port.Links[len(w.port.Links)-1].Name
		}
		if !w.dhcpRunning[a.Index] {
			w.dhcpRunning[a.Index] = true
			port := w.port
			port.MAC = mac
			request := port.RequestLease
			if stacked {
				request = port.leaseOnStack
			}
			go func() {
				b, err := request(ctx, a.Name)
				select {
				case w.results <- dhcpResult{b, err}:
				case <-ctx.Done():
				}
			}()
		}
	}
	w.seen[a.Index] = text
}

// explainLinkUp says why an interface cannot be brought up. Drivers such as bnx2 load their firmware only then.
func explainLinkUp(err error) string {
	if errors.Is(err, unix.ENOENT) {
		return "its driver lacks a firmware file, which the kernel's log names: " +
			"install it in the image, and import that again with --firmware"
	}
	return err.Error()
}

// nameOnce names the boot port, unless that was tried. The node can boot without the name.
func (w *interfaceWatcher) nameOnce(l netlink.Link) {
	if len(w.port.Names) == 0 {
		return
	}
	name := chooseName("/sys", l.Attrs().Name, w.port.Names)
	if err := rename(l, name); err != nil {
		w.nameFailure = fmt.Sprintf("name %s rejected: %v", name, err)
	}
	w.port.Names = nil
}

// describeInterfaces says why no interface has an address.
func (w *interfaceWatcher) describeInterfaces() error {
	var texts []string
	if !w.found {
		texts = nicsWithoutDriver("/sys/bus/pci/devices")
	}
	if len(w.seen)+len(texts) == 0 {
		return errors.New("no network interface: this machine has no network card on its PCI bus")
	}
	texts = slices.AppendSeq(texts, maps.Values(w.seen))
	slices.Sort(texts)
	return errors.New(strings.Join(texts, "; "))
}

// nicsWithoutDriver returns a message for each network card without a driver. devices is sysfs' directory of PCI devices.
func nicsWithoutDriver(devices string) []string {
	var texts []string
	for _, dir := range sysfs.Glob(devices, "*") {
		read := func(name string) string {
			return strings.TrimPrefix(sysfs.Text(dir, name), "0x")
		}
		if _, err := os.Lstat(filepath.Join(dir, "driver")); err == nil || !strings.HasPrefix(read("class"), "02") { // 02: network controllers
			continue
		}
		texts = append(texts, fmt.Sprintf("no driver for the network card %s:%s: install the kernel package that has it in the image, and import that again", read("vendor"), read("device")))
	}
	return texts
}

// setMTU gives the interface the MTU of its lease, and reports whether it had another. The devices below it get
// that MTU if theirs is smaller.
func (b Interface) setMTU() (changed bool, err error) {
	l, err := netlink.LinkByName(b.Name)
	if err != nil || b.Lease.MTU == 0 || b.Lease.MTU == l.Attrs().MTU {
		return false, err
	}
	for _, name := range b.Below {
		if lower, err := netlink.LinkByName(name); err == nil && lower.Attrs().MTU < b.Lease.MTU {
			if err := netlink.LinkSetMTU(lower, b.Lease.MTU); err != nil {
				return false, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return true, netlink.LinkSetMTU(l, b.Lease.MTU)
}

// configure sets the interface's address and routes, and removes those addresses that an earlier lease or
// autoconfiguration has left.
func (b *Interface) configure() error {
	fail := func(what string, err error) error { return fmt.Errorf("%s: %s: %w", b.Name, what, err) }
	l, err := netlink.LinkByName(b.Name)
	if err != nil {
		return fail("find the interface", err)
	}
	want, family := &netlink.Addr{IPNet: ipNet(b.Lease.Prefix)}, netlink.FAMILY_V4
	if a := b.Lease.Prefix.Addr(); a.Is6() {
		want.Flags, family = unix.IFA_F_NODAD, netlink.FAMILY_V6
		b.Duplicate = findDuplicate(l, a)
		stopAutoconfiguration(b.Name)
		if !slices.ContainsFunc(b.Lease.Routes, func(r Route) bool { return r.To.Bits() == 0 }) {
			keepAdvertisedRoute(b.Name)
		}
	}
	old, err := netlink.AddrList(l, family)
	if err != nil {
		return fail("list addresses", err)
	}
	for _, a := range old {
		isLinkLocal6 := family == netlink.FAMILY_V6 && a.IP.IsLinkLocalUnicast()
		if !isLinkLocal6 && a.IPNet.String() != want.IPNet.String() {
			if err := netlink.AddrDel(l, &a); err != nil {
				return fail("remove "+a.IPNet.String(), err)
			}
		}
	}
	if err := netlink.AddrReplace(l, want); err != nil {
		return fail("add "+want.IPNet.String(), err)
	}
	for _, r := range b.Lease.Routes {
		if err := netlink.RouteReplace(kernelRoute(l.Attrs().Index, b.Lease.Prefix, r)); err != nil {
			return fail(fmt.Sprintf("add route %s via %s", r.To, r.Gateway), err)
		}
	}
	return nil
}

// kernelRoute converts a route for netlink. A gateway outside the interface's network is marked as on-link: some sites
// assign /32 addresses.
func kernelRoute(index int, own netip.Prefix, r Route) *netlink.Route {
	k := &netlink.Route{LinkIndex: index, Dst: ipNet(r.To)}
	if !r.Gateway.IsValid() {
		k.Scope = netlink.SCOPE_LINK
		return k
	}
	k.Gw = net.IP(r.Gateway.AsSlice())
	if linkLocal6 := r.Gateway.Is6() && r.Gateway.IsLinkLocalUnicast(); !linkLocal6 && !own.Contains(r.Gateway) {
		k.Flags = int(netlink.FLAG_ONLINK)
	}
	return k
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: net.IP(p.Addr().AsSlice()), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

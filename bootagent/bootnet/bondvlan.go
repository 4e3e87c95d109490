package bootnet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// The settings of a node name the VLANs, bonds and bridges that it runs with. Its switch may or may not need them at
// boot. Many switches pass untagged frames of a single port for the sake of firmware. So the bare port is tried too,
// and the devices stay only if the answer has needed them.

const (
	// barePatience is how long the bare port is tried before it joins a bond, which resets its link.
	barePatience = 5 * time.Second
	// bondPatience is how long a bond is tried. Some switches reach the boot network only on a port without LACP.
	bondPatience = ForwardDelay + 10*time.Second
	// stackRetry is the delay after an attempt that failed. A bond refuses to send until it has chosen a port.
	stackRetry = 500 * time.Millisecond
)

// A stack is a port and the devices on top of it.
type stack struct {
	Port
	bare string // the name of the port
}

func isBond(l cmdline.Link) bool { return l.Kind == cmdline.Bond }
func isVLAN(l cmdline.Link) bool { return l.Kind == cmdline.VLAN }

// leaseOnStack gets a lease on the port with a name or on a device on top of it. It tries until ctx ends.
func (p Port) leaseOnStack(ctx context.Context, name string) (Interface, error) {
	s := stack{p, name}
	bonded, limited := slices.ContainsFunc(s.Links, isBond), ctx
	if bonded {
		first, cancel := context.WithTimeout(ctx, barePatience)
		defer cancel()
		if b, err := s.race(first, s.bare); err == nil || ctx.Err() != nil {
			return b, err
		}
		limited, cancel = context.WithTimeout(ctx, bondPatience)
		defer cancel()
	}
	failure := s.build()
	if failure == nil {
		if b, err := s.leaseOnDevices(limited); err == nil || ctx.Err() != nil {
			return b, err
		}
	} else {
		s.reportWaiting(fmt.Sprintf("%v; trying %s alone", failure, s.bare))
	}
	if err := errors.Join(removeLinks(s.Links), setUp(s.bare)); err != nil {
		return Interface{}, err
	}
	b, err := s.race(ctx, s.bare)
	if failure != nil {
		b.LinkFailure = failure.Error()
	}
	return b, err
}

var errNeedless = errors.New("the switch needs no bond")

// leaseOnDevices asks on the topmost device, and without a tag. It removes the devices that the answer has not passed.
func (s stack) leaseOnDevices(ctx context.Context) (Interface, error) {
	untagged := s.Links
	if at := slices.IndexFunc(s.Links, isVLAN); at >= 0 {
		untagged = s.Links[:at]
	}
	b, err := s.race(ctx, slices.Compact([]string{s.top(untagged), s.top(s.Links)})...)
	used := s.Links
	switch {
	case err != nil:
		return Interface{}, err
	case b.Name != s.top(untagged):
	case len(untagged) > 0 && !slices.ContainsFunc(untagged, hasPartner):
		return Interface{}, errNeedless
	default:
		used = untagged
	}
	for i := range used {
		b.Below = append(b.Below, s.top(used[:i]))
	}
	return b, removeLinks(s.Links[len(used):])
}

// top returns the name of the last of some links, or that of the port.
func (s stack) top(links []cmdline.Link) string {
	if len(links) == 0 {
		return s.bare
	}
	return links[len(links)-1].Name
}

// race runs DHCP on some devices until one has a lease in the boot network. The untagged frames of a port may reach
// another network, with a server of its own.
func (p Port) race(ctx context.Context, devices ...string) (Interface, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dhcpResult)
	for _, name := range devices {
		go func() {
			b, err := p.insist(ctx, name)
			results <- dhcpResult{b, err}
		}()
	}
	first := <-results
	cancel()
	for range devices[1:] {
		<-results
	}
	return first.iface, first.err
}

// insist runs DHCP on a device until it has a lease in the boot network, or ctx ends.
func (p Port) insist(ctx context.Context, name string) (Interface, error) {
	for {
		b, err := p.RequestLease(ctx, name)
		if errors.Is(err, errNoIPv6) || err == nil && (!p.Subnet.IsValid() || p.Subnet.Contains(b.Lease.Prefix.Addr())) {
			return b, err
		}
		delay := stackRetry
		if err == nil {
			delay, err = waitingInterval, fmt.Errorf("%s is outside the boot network %s", b, p.Subnet)
			p.reportWaiting(err.Error())
		}
		if retry.Sleep(ctx, delay) != nil {
			return Interface{}, err
		}
	}
}

func (p Port) reportWaiting(state string) {
	if p.Waiting != nil {
		p.Waiting(state)
	}
}

// build makes the devices, and brings them up.
func (s stack) build() error {
	for i, l := range s.Links {
		if s.LoadModule != nil {
			s.LoadModule(l.Module())
		}
		err := addLink(l, s.top(s.Links[:i]), s.MAC)
		if errors.Is(err, unix.EOPNOTSUPP) {
			return fmt.Errorf("cannot make %s without the module %s: "+
				"install the kernel package that has it in the image, and import that again", l.Name, l.Module())
		} else if err != nil {
			return fmt.Errorf("cannot make %s: %w", l.Name, err)
		}
	}
	return nil
}

// addLink makes a device on top of another. It has all its options, since systemd-networkd does not change those of a
// device that exists. Its MAC address is set, so that neither udev nor a further port replaces it.
func addLink(l cmdline.Link, below string, mac fleet.MAC) error {
	lower, err := netlink.LinkByName(below)
	if err != nil {
		return err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.HardwareAddr = l.Name, mac[:]
	if isVLAN(l) {
		attrs.ParentIndex = lower.Attrs().Index
		if err := netlink.LinkAdd(&netlink.Vlan{LinkAttrs: attrs, VlanId: l.VLAN}); err != nil {
			return err
		}
		return setUp(l.Name)
	}
	master := &netlink.GenericLink{LinkAttrs: attrs, LinkType: l.Kind}
	if err := netlink.LinkAdd(master); err != nil {
		return err
	}
	for _, option := range l.Options {
		name, value, _ := strings.Cut(option, "=")
		if err := os.WriteFile(path.Join(bondDir(l), name), []byte(value), 0); err != nil {
			return err
		}
	}
	if isBond(l) { // a bond takes only ports that are down
		err = netlink.LinkSetDown(lower)
	}
	return errors.Join(err, netlink.LinkSetMaster(lower, master), setUp(below), setUp(l.Name))
}

func bondDir(l cmdline.Link) string { return path.Join("/sys/class/net", l.Name, "bonding") }

// hasPartner reports whether a device is a bond whose switch speaks LACP. Without one, a bond uses its port alone.
func hasPartner(l cmdline.Link) bool {
	return strings.Trim(sysfs.Text(bondDir(l), "ad_partner_mac"), "0:") != ""
}

func setUp(name string) error {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(l)
}

// removeLinks removes those of some devices that exist. A bond takes its port down with it.
func removeLinks(links []cmdline.Link) error {
	for _, want := range slices.Backward(links) {
		if l, err := netlink.LinkByName(want.Name); err == nil && l.Type() == want.Kind {
			if err := netlink.LinkDel(l); err != nil {
				return fmt.Errorf("remove %s: %w", want.Name, err)
			}
		}
	}
	return nil
}

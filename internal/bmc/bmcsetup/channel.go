package bmcsetup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

const (
	lastChannel = 0x0b // the highest channel that can be a LAN (6.1)
	mediumLAN   = 0x04 // 802.3 (6.5)
)

// A lanChannel is a network port of a BMC, or the BMC's USB link to its host. IPMI does not tell the two apart.
type lanChannel struct {
	number  byte
	address netip.Addr
	bits    int // the length of its netmask, or 0 if that is not known

	addresses6 []netip.Addr // static and dynamic ones; only read for an order with an IPv6 address
}

// has reports whether c has the address of an order.
func (c lanChannel) has(o fleet.BMCOrder) bool {
	return o.Address.IsValid() && c.address == o.Address || slices.Contains(c.addresses6, o.Address6.Addr())
}

// lanChannels returns the LAN channels, the lowest first. There is at least one.
func (b *bmc) lanChannels(ctx context.Context, withIPv6 bool) (all []lanChannel, _ error) {
	var restricted error
	for number := byte(1); number <= lastChannel; number++ {
		info, err := b.send(ctx, getChannelInfo, 2, number)
		if err == nil && info[1]&0x7f != mediumLAN {
			continue
		}
		var c lanChannel
		if err == nil {
			c, err = b.readChannel(ctx, number, withIPv6)
		}
		if errors.Is(err, codeRestricted) {
			restricted = err
		}
		if isRefusal(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("channel %d: %w", number, err)
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil, cmp.Or(restricted, errors.New("the BMC has no LAN channel"))
	}
	return all, nil
}

// readChannel returns the addresses of a LAN channel. A BMC without IPv4 may refuse to show an IPv4 address.
func (b *bmc) readChannel(ctx context.Context, number byte, withIPv6 bool) (lanChannel, error) {
	c := lanChannel{number: number, address: netip.IPv4Unspecified()}
	address, err := b.readLAN(ctx, number, lanAddress, 4)
	if err == nil {
		netmask, _ := b.readLAN(ctx, number, lanNetmask, 4) // setNetwork reports this error, if the channel is chosen
		c.bits, _ = net.IPMask(netmask).Size()
		c.address = netip.AddrFrom4([4]byte(address))
	}
	if !withIPv6 || err != nil && !isRefusal(err) {
		return c, err
	}
	static, dynamic, err6 := b.readAddresses6(ctx, number)
	if isRefusal(err6) {
		return c, err
	}
	c.addresses6 = slices.DeleteFunc(append(static, dynamic...), func(a netip.Addr) bool { return !a.IsValid() })
	return c, err6
}

// nvidiaHostLink is the address of the USB link in NVIDIA's OpenBMC (00-bmc-hostusb0.network). It lies in subnets that
// many sites use. Other BMCs give that link a link-local address.
const nvidiaHostLink = "10.0.1.1"

// chooseChannel returns the channel that an order names, else the one that has its address, else the lowest one with
// an address in its subnet, else the lowest one. For an order without an IPv4 address, any IPv4 subnet
// comes next.
func chooseChannel(all []lanChannel, o fleet.BMCOrder) (byte, error) {
	if o.Channel != 0 {
		var found []string
		for _, c := range all {
			if int(c.number) == o.Channel {
				return c.number, nil
			}
			found = append(found, fmt.Sprintf("%d (%s)", c.number, c.address))
		}
		return 0, fmt.Errorf("the BMC has no LAN channel %d, only %s; correct or unset bmc.channel (--bmc-channel)",
			o.Channel, strings.Join(found, ", "))
	}
	at := slices.IndexFunc(all, func(c lanChannel) bool { return c.has(o) })
	if at < 0 {
		at = slices.IndexFunc(all, func(c lanChannel) bool { return slices.ContainsFunc(c.addresses6, o.Address6.Contains) })
	}
	if at < 0 {
		at = slices.IndexFunc(all, func(c lanChannel) bool {
			subnet := netip.PrefixFrom(o.Address, cmp.Or(int(o.Netmask), c.bits))
			isConnected := c.address.IsGlobalUnicast() && c.address.String() != nvidiaHostLink
			return isConnected && (!o.Address.IsValid() || subnet.Contains(c.address))
		})
	}
	return all[max(at, 0)].number, nil
}

// checkAddressIsUnique returns an error if the BMC has the address of an order on another channel too.
func checkAddressIsUnique(all []lanChannel, chosen byte, o fleet.BMCOrder) error {
	for _, c := range all {
		switch {
		case c.number == chosen || !c.has(o):
		case o.Address6.IsValid():
			return fmt.Errorf("channel %d has the address %s too; remove it there, in the BMC's own settings",
				c.number, o.Address6.Addr())
		default:
			return fmt.Errorf("channel %d has the address %s too; on the node, give it another one: "+
				"ipmitool lan set %[1]d ipaddr ADDRESS", c.number, o.Address)
		}
	}
	return nil
}

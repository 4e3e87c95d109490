package bmcsetup

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// The LAN configuration parameters for IPv6 (23.2, since revision 1.1), and some of their values.
const (
	lanFamilySupport = 50
	lanFamilies      = 51
	lanStatus6       = 55 // begins with the numbers of static and of dynamic addresses
	lanStatic6       = 56
	lanDynamic6      = 59
	lanRouters       = 64
	lanRouter        = 65
	lanRouterPrefix  = 67 // the length of the prefix that the router is for

	supportsIPv6Only = 0x01
	supportsBoth     = 0x02
	familyIPv4       = 0
	familyIPv6       = 1
	familyBoth       = 2
	routerStatic     = 0x01
	routerDynamic    = 0x02
)

// maxAddresses6 bounds how many static addresses are read, and how many dynamic ones. OpenBMC has 15 of each.
const maxAddresses6 = 16

// An address6 is a value of lanStatic6 or lanDynamic6: the set selector, the source, the address, the length of its
// prefix, and its status.
type address6 [20]byte

const (
	addressEnabled = 0x80 // in the source of a static address

	statusOff    = 1
	statusFailed = 3 // in the detection of duplicate addresses
)

func (a address6) prefix() netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom16([16]byte(a[2:18])), int(a[18]))
}

func (a address6) status() byte { return a[19] & 0x0f }

// readAddresses6 returns the addresses of a channel by their set selectors. Unused ones are the zero value.
func (b *bmc) readAddresses6(ctx context.Context, channel byte) (static, dynamic []netip.Addr, err error) {
	counts, err := b.readLAN(ctx, channel, lanStatus6, 2)
	if err != nil {
		return nil, nil, err
	}
	var all [2][]netip.Addr
	for kind, parameter := range []byte{lanStatic6, lanDynamic6} {
		all[kind] = make([]netip.Addr, min(counts[kind], maxAddresses6))
		for set := range all[kind] {
			value, err := b.readLANSet(ctx, channel, parameter, byte(set), len(address6{}))
			if isRefusal(err) {
				continue
			} else if err != nil {
				return nil, nil, err
			}
			a := address6(value)
			if a[1]&addressEnabled != 0 || parameter == lanDynamic6 && a.status() != statusOff {
				all[kind][set] = a.prefix().Addr()
			}
		}
	}
	return all[0], all[1], nil
}

var errNoIPv6 = errors.New("the BMC takes no static IPv6 address by IPMI; update its firmware, " +
	"or set the address in another way and turn bmc.write off (--bmc-write=false)")

// ipv6Settings returns the settings for the IPv6 address and gateway of an order. IPv4 stays on if the BMC can have
// both families.
func (b *bmc) ipv6Settings(ctx context.Context, o fleet.BMCOrder) ([]setting, error) {
	var static []netip.Addr
	support, err := b.readLAN(ctx, b.channel, lanFamilySupport, 1)
	if err == nil {
		static, _, err = b.readAddresses6(ctx, b.channel)
	}
	switch {
	case errors.Is(err, codeRestricted) || err != nil && !isRefusal(err):
		return nil, fmt.Errorf("IPv6: %w", err)
	case err != nil || support[0]&(supportsIPv6Only|supportsBoth) == 0 || len(static) == 0:
		return nil, errNoIPv6
	}
	families := byte(familyIPv6)
	if support[0]&supportsBoth != 0 {
		families = familyBoth
	}
	set := max(slices.Index(static, o.Address6.Addr()), 0)
	settings := []setting{
		b.lanSetting("IPv6", lanFamilies, []byte{families}, familiesText),
		b.addressSetting6(byte(set), o.Address6),
	}
	if o.Gateway6.IsValid() { // OpenBMC shows a static router only while it takes none from advertisements
		settings = append(settings,
			b.lanSetting("gateway source", lanRouters, []byte{routerStatic}, routersText),
			b.lanSetting("gateway", lanRouter, o.Gateway6.AsSlice(), addressText),
			b.lanSetting("gateway prefix", lanRouterPrefix, []byte{0}, routeText))
	}
	return settings, nil
}

// addressSetting6 returns the setting of one of the static addresses.
func (b *bmc) addressSetting6(set byte, want netip.Prefix) setting {
	return setting{
		name: "address",
		differs: func(ctx context.Context) (string, error) {
			value, err := b.readLANSet(ctx, b.channel, lanStatic6, set, len(address6{}))
			if err != nil {
				return "", err
			}
			switch a := address6(value); {
			case a[1]&addressEnabled == 0:
				return "no static address", nil
			case a.prefix() != want:
				return a.prefix().String(), nil
			case a.status() == statusFailed:
				return "found that another machine uses it", nil
			}
			return "", nil
		},
		write: func(ctx context.Context) error { // with the read-only status, which OpenBMC needs and ipmitool sends
			value := slices.Concat([]byte{set, addressEnabled}, want.Addr().AsSlice(), []byte{byte(want.Bits()), 0})
			return b.writeLAN(ctx, lanStatic6, value)
		},
	}
}

func familiesText(value []byte) string {
	if value[0] == familyIPv4 {
		return "only IPv4"
	}
	return "IPv6"
}

func routersText(value []byte) string {
	if value[0]&(routerStatic|routerDynamic) == routerStatic {
		return "a static gateway"
	}
	return "another source"
}

func routeText(value []byte) string { return fmt.Sprintf("a route for a prefix of %d bits", value[0]) }

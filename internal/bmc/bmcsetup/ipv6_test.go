package bmcsetup

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const codeNoParameter completionCode = 0x80

func ipv6Order() fleet.BMCOrder {
	return fleet.BMCOrder{Address6: netip.MustParsePrefix("fd09::7/112"), Gateway6: netip.MustParseAddr("fe80::1")}
}

// lanWithIPv6 returns the parameters of a channel that has IPv6 switched off, with two static and one dynamic address.
func lanWithIPv6() map[byte][]byte {
	unused := func(set byte) []byte { return (&address6{0: set, 19: statusOff})[:] }
	lan := lanWith(0, 0, 0, 0)
	lan[lanProgress] = []byte{progressDone}
	lan[lanFamilySupport], lan[lanFamilies] = []byte{supportsIPv6Only | supportsBoth}, []byte{familyIPv4}
	lan[lanStatus6] = []byte{2, 1, 3}
	lan[lanStatic6], lan[lanDynamic6] = slices.Concat(unused(0), unused(1)), unused(0)
	lan[lanRouters], lan[lanRouter], lan[lanRouterPrefix] = []byte{routerDynamic}, make([]byte, 16), []byte{64}
	lan[lanRouter+1], lan[lanRouterPrefix+1] = make([]byte, 6), make([]byte, 16) // the router's MAC address and prefix
	return lan
}

func newFakeBMC6() *fakeBMC {
	b := newFakeBMC()
	b.lan[2] = lanWithIPv6()
	return b
}

func (b *fakeBMC) addressSet(channel, parameter, set byte) []byte {
	return b.lan[channel][parameter][int(set)*len(address6{}):][:len(address6{})]
}

// giveAddress gives a channel an active IPv6 address.
func (b *fakeBMC) giveAddress(channel, parameter, set byte, address string) {
	p, source := netip.MustParsePrefix(address), map[byte]byte{lanStatic6: addressEnabled, lanDynamic6: 1}[parameter]
	value := slices.Concat([]byte{set, source}, p.Addr().AsSlice(), []byte{byte(p.Bits()), 0})
	copy(b.addressSet(channel, parameter, set), value)
}

func TestApplyWritesAnIPv6Address(t *testing.T) {
	const gateway = "gateway source, gateway, gateway prefix"
	const all = "IPv6, address, " + gateway
	type order = fleet.BMCOrder
	for name, c := range map[string]struct {
		given    func(*fakeBMC, *order)
		changed  string
		channel  int
		families byte
	}{
		"from the factory": {func(*fakeBMC, *order) {}, all, 2, familyBoth},
		"no gateway":       {func(_ *fakeBMC, o *order) { o.Gateway6 = netip.Addr{} }, "IPv6, address", 2, familyBoth},
		"one family at a time": {
			func(b *fakeBMC, _ *order) { b.lan[2][lanFamilySupport][0] = supportsIPv6Only }, all, 2, familyIPv6},
		"IPv4 is off": {func(b *fakeBMC, _ *order) {
			b.lan[2][lanFamilies][0], b.lan[2][lanAddress] = familyIPv6, nil
		}, "address, " + gateway, 2, familyIPv6},
		"the address is its second": {
			func(b *fakeBMC, _ *order) { b.giveAddress(2, lanStatic6, 1, "fd09::7/112") }, "IPv6, " + gateway, 2, familyBoth},
		"another prefix length": {
			func(b *fakeBMC, _ *order) { b.giveAddress(2, lanStatic6, 0, "fd09::7/64") }, all, 2, familyBoth},
		"a later channel is in the subnet": {func(b *fakeBMC, _ *order) {
			b.lan[1], b.lan[8] = lanWith(10, 9, 0, 1), lanWithIPv6()
			b.giveAddress(8, lanDynamic6, 0, "fd09::99/64")
		}, all, 8, familyBoth},
		"a later channel has IPv4": {func(b *fakeBMC, _ *order) {
			b.lan[8] = lanWithIPv6()
			b.lan[8][lanAddress] = []byte{10, 9, 0, 1}
		}, all, 8, familyBoth},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, o := newFakeBMC6(), ipv6Order()
			c.given(b, &o)
			got, err := Apply(t.Context(), b, o)
			if err != nil || strings.Join(got.Changed, ", ") != c.changed || got.Channel != c.channel {
				t.Fatalf("%s: got %+v, %v; want %s on channel %d", name, got, err, c.changed, c.channel)
			}
			if got := b.lan[byte(c.channel)][lanFamilies][0]; got != c.families {
				t.Errorf("%s: the families are %d, want %d", name, got, c.families)
			}
			b.writes = 0
			if got, err := Apply(t.Context(), b, o); err != nil || b.writes > 0 {
				t.Errorf("%s: the next boot changed %q by %d writes, %v", name, got.Changed, b.writes, err)
			}
		})
	}
}

func TestApplySaysWhyAnIPv6AddressFails(t *testing.T) {
	type order = fleet.BMCOrder
	for name, c := range map[string]struct {
		given func(*fakeBMC, *order)
		want  string
	}{
		"an old BMC":        {func(b *fakeBMC, _ *order) { b.lan[2] = lanWith(0, 0, 0, 0) }, errNoIPv6.Error()},
		"no static address": {func(b *fakeBMC, _ *order) { b.lan[2][lanStatus6][0] = 0 }, errNoIPv6.Error()},
		"a refused address": {answers(codeInvalidData, time.Hour, setLAN, 2, lanStatic6), "the BMC rejects the value"},
		"a duplicate": {func(b *fakeBMC, _ *order) {
			b.fault = func(command, []byte) []byte {
				b.addressSet(2, lanStatic6, 0)[19] = statusFailed
				return nil
			}
		}, "the BMC has found that another machine uses it"},
		"another channel has it": {func(b *fakeBMC, o *order) {
			o.Channel, b.lan[8] = 2, lanWithIPv6()
			b.giveAddress(8, lanStatic6, 0, "fd09::7/64")
		}, "channel 8 has the address fd09::7 too"},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, o := newFakeBMC6(), ipv6Order()
			c.given(b, &o)
			if _, err := Apply(t.Context(), b, o); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %s", name, err, c.want)
			}
		})
	}
}

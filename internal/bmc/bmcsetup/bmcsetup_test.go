package bmcsetup

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func fullOrder() fleet.BMCOrder {
	return fleet.BMCOrder{
		Address:     netip.MustParseAddr("10.9.0.170"),
		Netmask:     20,
		Gateway:     netip.MustParseAddr("10.9.0.1"),
		VLAN:        300,
		User:        "samara",
		Password:    fleet.Secret("only-of-n1"),
		IPMIOverLAN: true,
	}
}

type fakeUser struct {
	name, password          []byte
	status, access, payload byte
}

// A fakeBMC has what ipmi_sim lacks: several channels, a test of passwords, disabled users, and faults.
type fakeBMC struct {
	lan    map[byte]map[byte][]byte // by channel and parameter
	modes  map[byte]byte            // of the access, by accessStored or accessPresent
	users  [5]fakeUser
	writes int

	fault func(c command, data []byte) []byte // returns a response in place of the right one, or nil
}

func lanWith(address ...byte) map[byte][]byte {
	return map[byte][]byte{
		lanSource: {2}, lanAddress: address, lanNetmask: {0, 0, 0, 0}, lanGateway: {0, 0, 0, 0}, lanVLAN: {0, 0},
	}
}

// newFakeBMC returns a BMC as it leaves the factory. Its LAN is channel 2, and its user 2 is root.
func newFakeBMC() *fakeBMC {
	b := &fakeBMC{lan: map[byte]map[byte][]byte{2: lanWith(0, 0, 0, 0)}, modes: map[byte]byte{}}
	for id := range b.users {
		b.users[id].status = statusDisabled
	}
	b.users[2] = fakeUser{padded([]byte("root"), 16), padded([]byte("factory"), 20), statusEnabled, messaging | 3, 0}
	return b
}

func (b *fakeBMC) Send(_ context.Context, netFn, value byte, data []byte) ([]byte, error) {
	c := command{netFn: netFn, value: value}
	if b.fault != nil {
		if response := b.fault(c, data); response != nil {
			return response, nil
		}
	}
	ok := func(data ...byte) ([]byte, error) { return append([]byte{0}, data...), nil }
	refuse := func(code completionCode) ([]byte, error) { return []byte{byte(code)}, nil }
	switch {
	case c.is(getChannelInfo) && b.lan[data[0]] != nil:
		return ok(data[0], mediumLAN)
	case c.is(getChannelInfo), c.is(getUserName) && b.users[data[0]].name == nil:
		return refuse(codeInvalidData)
	case c.is(getLAN):
		return ok(append([]byte{0x11}, b.lan[data[0]][data[1]]...)...)
	case c.is(getChannelAccess):
		return ok(b.modes[data[1]], administrator)
	case c.is(getUserAccess):
		return ok(byte(len(b.users)-1), b.users[data[1]].status, 1, b.users[data[1]].access)
	case c.is(getUserName):
		return ok(b.users[data[0]].name...)
	case c.is(getPayloadAccess):
		return ok(b.users[data[1]].payload, 0, 0, 0)
	case c.is(setUserPassword) && data[1] == operationTest:
		if stored := b.users[data[0]&userID].password; len(stored) != len(data[2:]) {
			return refuse(codeWrongSize)
		} else if !bytes.Equal(stored, data[2:]) {
			return refuse(codeWrongPassword)
		}
		return ok()
	case c.is(setUserPassword) && data[1] == operationSet:
		b.users[data[0]&userID].password = data[2:]
	case c.is(setUserPassword):
		b.users[data[0]].status = statusEnabled
	case c.is(setLAN):
		b.lan[data[0]][data[1]] = data[2:]
	case c.is(setChannelAccess):
		b.modes[data[1]&0xc0] = data[1] & accessMode
	case c.is(setUserName):
		b.users[data[0]].name = data[1:]
	case c.is(setUserAccess):
		b.users[data[1]].access = data[0]&0x70 | data[2]
	case c.is(setPayloadAccess):
		b.users[data[1]].payload |= data[2]
	}
	b.writes++
	return ok()
}

func (c command) is(other command) bool { return c.netFn == other.netFn && c.value == other.value }

// answers makes a BMC answer the requests of a command that begin with some bytes with a code, for some time.
func answers(code completionCode, lasts time.Duration, of command, prefix ...byte) func(*fakeBMC, *fleet.BMCOrder) {
	return func(b *fakeBMC, _ *fleet.BMCOrder) {
		began := time.Now()
		b.fault = func(c command, data []byte) []byte {
			if c.is(of) && bytes.HasPrefix(data, prefix) && time.Since(began) < lasts {
				return []byte{byte(code)}
			}
			return nil
		}
	}
}

func TestApplyWritesWhatDiffers(t *testing.T) {
	const (
		network = "address source, address, netmask, gateway, VLAN, "
		access  = "privilege, console access, IPMI over LAN"
		all     = network + "user name, password, login, " + access
	)
	type order = fleet.BMCOrder
	for name, c := range map[string]struct {
		given func(*fakeBMC, *order)
		want  string
	}{
		"from the factory":       {func(*fakeBMC, *order) {}, all},
		"a password of 20 bytes": {func(_ *fakeBMC, o *order) { o.Password = bytes.Repeat([]byte("p"), 20) }, all},
		"a user that it has":     {func(_ *fakeBMC, o *order) { o.User = "root" }, network + "password, " + access},
		"its password in the long form": {
			func(_ *fakeBMC, o *order) { o.User, o.Password = "root", fleet.Secret("factory") }, network + access},
		"no password": {func(_ *fakeBMC, o *order) { o.User, o.Password = "root", nil }, network + access},
		"only an address": {
			func(_ *fakeBMC, o *order) { *o = order{Address: o.Address, Netmask: 8} }, "address source, address, netmask"},
		"the netmask from DHCP": {func(b *fakeBMC, o *order) {
			*o, b.lan[2][lanNetmask] = order{Address: o.Address}, []byte{255, 0, 0, 0}
		}, "address source, address"},
		"busy at first":      {answers(codeBusy, 20*time.Second, getChannelInfo), all},
		"slow to leave DHCP": {answers(codeWrongState, 20*time.Second, setLAN, 2, lanAddress), all},
		"no lock, no commit": {answers(0x80, time.Hour, setLAN, 2, lanProgress), all},
		"no console": {
			answers(codeUnknownCommand, time.Hour, getPayloadAccess), strings.Replace(all, "console access, ", "", 1)},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, o := newFakeBMC(), fullOrder()
			c.given(b, &o)
			if changed, err := Apply(t.Context(), b, o); err != nil || strings.Join(changed, ", ") != c.want {
				t.Errorf("%s: changed %q, %v; want %s", name, changed, err, c.want)
			}
			b.writes = 0
			if changed, err := Apply(t.Context(), b, o); err != nil || changed != nil || b.writes > 0 {
				t.Errorf("%s: the next boot changed %q by %d writes, %v", name, changed, b.writes, err)
			}
			if !bytes.HasPrefix(b.users[2].name, []byte("root")) {
				t.Errorf("%s: the factory's user is now %q", name, b.users[2].name)
			}
		})
	}
}

func TestApplySaysWhatFailsAndEnablesNoUserWithoutItsPassword(t *testing.T) {
	type order = fleet.BMCOrder
	for name, c := range map[string]struct {
		given   func(*fakeBMC, *order)
		want    string
		enabled bool
	}{
		"no LAN":     {func(b *fakeBMC, _ *order) { b.lan = nil }, "the BMC has no LAN channel", false},
		"dead":       {answers(codeTimeout, time.Hour, getChannelInfo), "the BMC does not answer", false},
		"locked":     {answers(codeRestricted, time.Hour, getLAN), "does not let its host do that", false},
		"cut short":  {answers(0, time.Hour, getLAN), "the response has 1 bytes, want 6", false},
		"no netmask": {func(_ *fakeBMC, o *order) { o.Netmask = 0 }, "set bmc.netmask", true},
		"a VLAN that is ignored": {
			answers(0, time.Hour, setLAN, 2, lanVLAN), "VLAN: it was written, but the BMC has no VLAN", true},
		"a VLAN that resets the gateway": {func(b *fakeBMC, _ *order) {
			b.fault = func(c command, data []byte) []byte {
				if c.is(setLAN) && data[1] == lanVLAN {
					b.lan[2][lanGateway] = make([]byte, 4)
				}
				return nil
			}
		}, "gateway: it was written, but the BMC has 0.0.0.0", true},
		"a weak password": {
			answers(codeInvalidData, time.Hour, setUserPassword, 3, operationSet), "its rules may want a longer", false},
		"a password that is ignored": {
			answers(0, time.Hour, setUserPassword, 3, operationSet), "the BMC has another one", false},
		"a new user without a password": {func(_ *fakeBMC, o *order) { o.Password = nil }, "has no such user", false},
		"a disabled user without one": {func(b *fakeBMC, o *order) {
			o.Password, b.users[3].name = nil, padded([]byte(o.User), 16)
		}, "user samara: it is disabled", false},
		"no free user": {func(b *fakeBMC, _ *order) {
			b.users[3].name, b.users[4].name = padded([]byte("a"), 16), padded([]byte("b"), 16)
		}, "no room for another user", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, o := newFakeBMC(), fullOrder()
			c.given(b, &o)
			_, err := Apply(t.Context(), b, o)
			if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "only-of-n1") {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
			if got := b.users[3].status == statusEnabled; got != c.enabled {
				t.Errorf("%s: the user is enabled: %t, want %t", name, got, c.enabled)
			}
		})
	}
}

func TestChannelIsTheOneInUse(t *testing.T) {
	none, usb := lanWith(0, 0, 0, 0), lanWith(169, 254, 0, 17)
	leased, wanted := lanWith(10, 9, 1, 1), lanWith(10, 9, 0, 170)
	for want, channels := range map[byte]map[byte]map[byte][]byte{
		1: {1: none, 2: none, 8: usb},
		3: {1: none, 2: usb, 3: leased, 4: leased},
		8: {1: leased, 8: wanted},
	} {
		b := bmc{conn: &fakeBMC{lan: channels}}
		if got, err := b.findChannel(t.Context(), fullOrder().Address); got != want || err != nil {
			t.Errorf("of %v: got channel %d, %v; want %d", channels, got, err, want)
		}
	}
}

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
	case c.is(getLAN) && b.lan[data[0]][data[1]] == nil:
		return refuse(codeNoParameter)
	case c.is(getLAN) && (data[1] == lanStatic6 || data[1] == lanDynamic6):
		return ok(append([]byte{0x11}, b.addressSet(data[0], data[1], data[2])...)...)
	case c.is(setLAN) && data[1] == lanStatic6:
		copy(b.addressSet(data[0], data[1], data[2]), data[2:])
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
		"the administrator as user 1": {func(b *fakeBMC, o *order) {
			o.User, b.users[1] = "Administrator", b.users[2]
			b.users[1].name = padded([]byte(o.User), 16)
		}, network + "password, " + access},
		"no name for user 1": {answers(codeWrongState, time.Hour, getUserName, 1), all},
		"no password":        {func(_ *fakeBMC, o *order) { o.User, o.Password = "root", nil }, network + access},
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
			if got, err := Apply(t.Context(), b, o); err != nil || strings.Join(got.Changed, ", ") != c.want {
				t.Errorf("%s: changed %q, %v; want %s", name, got.Changed, err, c.want)
			}
			b.writes = 0
			if got, err := Apply(t.Context(), b, o); err != nil || got.Changed != nil || b.writes > 0 {
				t.Errorf("%s: the next boot changed %q by %d writes, %v", name, got.Changed, b.writes, err)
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
		"no LAN":    {func(b *fakeBMC, _ *order) { b.lan = nil }, "the BMC has no LAN channel", false},
		"dead":      {answers(codeTimeout, time.Hour, getChannelInfo), "the BMC does not answer", false},
		"locked":    {answers(codeRestricted, time.Hour, getLAN), "does not let its host do that", false},
		"cut short": {answers(0, time.Hour, getLAN), "the response has 1 bytes, want 6", false},
		"no such channel": {
			func(_ *fakeBMC, o *order) { o.Channel = 1 }, "no LAN channel 1, only 2 (0.0.0.0); correct", false},
		"the address on another channel": {func(b *fakeBMC, o *order) {
			o.Channel, b.lan[3] = 2, lanWith(o.Address.AsSlice()...)
		}, "LAN channel 2: channel 3 has the address 10.9.0.170 too", true},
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

func TestUserOneIsNeverTakenForFree(t *testing.T) {
	f := newFakeBMC()
	f.fault = func(c command, _ []byte) []byte {
		if c.is(getUserAccess) {
			return []byte{0, 4, statusDisabled, 0, 0} // no name is fixed, as on OpenBMC
		}
		return nil
	}
	if id, exists, err := (&bmc{conn: f}).findUser(t.Context(), "samara"); id != 3 || exists || err != nil {
		t.Errorf("got the ID %d, %t, %v; want the free ID 3", id, exists, err)
	}
}

func TestAddressIsWrittenToTheNetworkPort(t *testing.T) {
	const none, usb, nvidia, leased, wanted = "0.0.0.0", "169.254.0.17", "10.0.1.1", "10.9.1.1", "10.9.0.170"
	type order = fleet.BMCOrder
	type addresses = map[byte]string
	address := netip.MustParseAddr(wanted)
	usual := order{Address: address, Netmask: 20}
	for name, c := range map[string]struct {
		channels addresses
		order    order
		want     byte
	}{
		"a new board":                  {addresses{1: none, 2: none, 8: usb}, usual, 1},
		"a new GB200":                  {addresses{1: none, 3: nvidia}, usual, 1},
		"one with a link-local port":   {addresses{1: usb, 3: nvidia}, usual, 1},
		"a subnet that has the link":   {addresses{1: none, 3: nvidia}, order{Address: address, Netmask: 8}, 1},
		"a link of another maker":      {addresses{1: none, 3: "192.168.31.1"}, usual, 1},
		"a lease in the subnet":        {addresses{1: none, 2: usb, 3: leased, 4: leased}, usual, 3},
		"the netmask of the lease":     {addresses{1: "192.168.31.1", 3: leased}, order{Address: address}, 3},
		"the address is already there": {addresses{1: leased, 8: wanted}, usual, 8},
		"an order without an address":  {addresses{1: none, 2: nvidia, 3: leased}, order{VLAN: 7}, 3},
		"the setting":                  {addresses{1: leased, 8: none}, order{Address: address, Channel: 8}, 8},
	} {
		b := &fakeBMC{lan: map[byte]map[byte][]byte{}}
		for number, text := range c.channels {
			b.lan[number] = lanWith(netip.MustParseAddr(text).AsSlice()...)
			b.lan[number][lanNetmask] = []byte{255, 255, 0, 0}
		}
		if got, err := Apply(t.Context(), b, c.order); got.Channel != int(c.want) || err != nil {
			t.Errorf("%s: got %+v, %v; want channel %d", name, got, err, c.want)
		}
		for number, want := range c.channels {
			if number == c.want && c.order.Address.IsValid() {
				want = wanted
			}
			if got := addressText(b.lan[number][lanAddress]); got != want {
				t.Errorf("%s: channel %d has the address %s, want %s", name, number, got, want)
			}
		}
	}
}

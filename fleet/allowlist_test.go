package fleet

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"testing"

	"pgregory.net/rapid"
)

func addressOfHalves(high, low uint64) netip.Addr {
	return netip.AddrFrom16([16]byte(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, high), low)))
}

func TestAPackedAllowlistHasTheSameAddresses(t *testing.T) {
	all := []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")}
	for _, high := range []uint64{0, 0xfd << 56, 0xfd<<56 + 1, math.MaxUint64} {
		for _, low := range []uint64{0, 1, 2, 3, 1 << 40, math.MaxUint64 - 1, math.MaxUint64} {
			all = append(all, addressOfHalves(high, low))
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		plain := NewAllowlist(rapid.SliceOf(rapid.SampledFrom(all)).Draw(t, "members"))
		packed := plain.Pack().Pack()
		for _, a := range all {
			if got, want := packed.Contains(a), plain.Contains(a); got != want {
				t.Fatalf("%v contains %s: got %t, want %t", plain.Ranges, a, got, want)
			}
		}
	})
}

// numberings return the address of the node with a number, as sites choose them.
func numberings() map[string]func(int) netip.Addr {
	random := rand.New(rand.NewPCG(1, 2))
	const prefix, vendor = 0xfd << 56, 0xba3f_d2ff_fe00_0000
	return map[string]func(int) netip.Addr{
		"decimal": func(n int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf("fd00::%d:%d", 1+n/40, 1+n%40)) },
		"EUI-64":  func(int) netip.Addr { return addressOfHalves(prefix, vendor|random.Uint64N(1<<24)) },
		"random":  func(int) netip.Addr { return addressOfHalves(prefix, random.Uint64()) },
	}
}

func tenThousand(address func(int) netip.Addr) (all []netip.Addr) {
	for n := range 10_000 {
		all = append(all, address(n))
	}
	return all
}

func TestAnAllowlistOfTenThousandIPv6AddressesIsSmall(t *testing.T) {
	for name, most := range map[string]int{"decimal": 6_000, "EUI-64": 60_000, "random": 140_000} {
		members := tenThousand(numberings()[name])
		text, err := json.Marshal(NewAllowlist(members).Pack())
		if err != nil || len(text) > most {
			t.Errorf("%s: got %d bytes (error %v), want at most %d", name, len(text), err, most)
		}
		t.Logf("%s: %d bytes", name, len(text))
		var received Allowlist
		if err := json.Unmarshal(text, &received); err != nil || !received.Contains(members[len(members)-1]) {
			t.Errorf("%s: the received list lacks a member (error %v)", name, err)
		}
	}
}

// BenchmarkAllowlistContains looks for an address behind all others, which takes longest.
func BenchmarkAllowlistContains(b *testing.B) {
	for name, address := range numberings() {
		list, last := NewAllowlist(tenThousand(address)).Pack(), netip.MustParseAddr("fdff::")
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				list.Contains(last)
			}
		})
	}
}

func FuzzPackedAllowlist(f *testing.F) {
	f.Add(NewAllowlist(tenThousand(numberings()["decimal"])[:50]).Pack().Packed, uint64(0xfd<<56), uint64(0x1_0001))
	f.Add([]byte{0, 0, 0xff}, uint64(0), uint64(0))
	f.Fuzz(func(t *testing.T, packed []byte, high, low uint64) {
		a, half := addressOfHalves(high, low), packed[:len(packed)/2]
		if (Allowlist{Packed: half}).Contains(a) && !(Allowlist{Packed: packed}).Contains(a) {
			t.Errorf("half of %x contains %s, and the whole does not", packed, a)
		}
	})
}

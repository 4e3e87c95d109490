package fleet

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"slices"
)

// An Allowlist is the addresses that may join a cluster's swarms: those of its nodes and controllers.
type Allowlist struct {
	ID     string         `json:"id"`               // a hash of the ranges
	Ranges []AddressRange `json:"ranges,omitempty"` // ascending, with gaps between them

	// Packed has further ranges of IPv6 addresses, ascending, each within one /64. A range is three unsigned varints:
	// the distance from the previous range's /64 to its own; the distance to its first address from the previous
	// range's last one, or from the start of a new /64; and the distance from its first address to its last.
	Packed []byte `json:"packed,omitempty"`
}

// An AddressRange is the addresses from First to Last, both included.
type AddressRange struct {
	First netip.Addr `json:"first"`
	Last  netip.Addr `json:"last"`
}

// NewAllowlist returns the allowlist of addresses in any order.
func NewAllowlist(addresses []netip.Addr) Allowlist {
	sorted := slices.Clone(addresses)
	slices.SortFunc(sorted, netip.Addr.Compare)
	var r Allowlist
	for _, a := range sorted {
		if n := len(r.Ranges); n > 0 && (a == r.Ranges[n-1].Last || a == r.Ranges[n-1].Last.Next()) {
			r.Ranges[n-1].Last = a
			continue
		}
		r.Ranges = append(r.Ranges, AddressRange{a, a})
	}
	sum := sha256.New()
	for _, g := range r.Ranges {
		sum.Write(g.First.AsSlice())
		sum.Write(g.Last.AsSlice())
	}
	r.ID = hex.EncodeToString(sum.Sum(nil)[:8])
	return r
}

// Contains reports whether a is allowed.
func (r Allowlist) Contains(a netip.Addr) bool {
	a = a.Unmap()
	i, exact := slices.BinarySearchFunc(r.Ranges, a, func(g AddressRange, a netip.Addr) int { return g.First.Compare(a) })
	return exact || i > 0 && a.Compare(r.Ranges[i-1].Last) <= 0 || a.Is6() && r.packedContains(halvesOf(a))
}

// Pack returns r with its IPv6 ranges in Packed. Sites derive such addresses from MAC addresses or write decimal
// numbers into them, so that few follow each other, and 10,000 would take a megabyte as Ranges.
func (r Allowlist) Pack() Allowlist {
	if len(r.Packed) > 0 {
		return r
	}
	packed := Allowlist{ID: r.ID}
	var previous addressHalves
	for _, g := range r.Ranges {
		first, last := halvesOf(g.First), halvesOf(g.Last)
		if !g.First.Is6() || first.high != last.high {
			packed.Ranges = append(packed.Ranges, g)
			continue
		}
		if first.high != previous.high {
			previous.low = 0
		}
		for _, n := range [...]uint64{first.high - previous.high, first.low - previous.low, last.low - first.low} {
			packed.Packed = binary.AppendUvarint(packed.Packed, n)
		}
		previous = last
	}
	return packed
}

// packedContains reports whether a is in r.Packed. It ignores the rest after a malformed number.
func (r Allowlist) packedContains(a addressHalves) bool {
	var last addressHalves
	for rest := r.Packed; len(rest) > 0 && last.high <= a.high; {
		var steps [3]uint64
		for i := range steps {
			n, size := binary.Uvarint(rest)
			if size <= 0 {
				return false
			}
			steps[i], rest = n, rest[size:]
		}
		if steps[0] > 0 {
			last = addressHalves{high: last.high + steps[0]}
		}
		first := last.low + steps[1]
		last.low = first + steps[2]
		if last.high == a.high && a.low <= last.low {
			return first <= a.low
		}
	}
	return false
}

// addressHalves is an IPv6 address as two numbers: its prefix of 64 bits, and its interface identifier.
type addressHalves struct{ high, low uint64 }

func halvesOf(a netip.Addr) addressHalves {
	b := a.As16()
	return addressHalves{binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])}
}

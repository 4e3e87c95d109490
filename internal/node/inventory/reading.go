// Package inventory keeps what agents and BMCs have found of machines: their parts, firmware versions and BIOS
// settings. It compares machines with each other, with their baselines, and with what they were before.
//
// None of this is in the replicated log. Each controller has all readings: it fetches those of the others, and saves
// them in a file. Most machines differ only in their serial numbers, so readings share everything else. That keeps
// them small, and a comparison looks at each distinct list of parts or settings once.
package inventory

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/lib/jsonhash"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Source is who has read a machine.
type Source string

// The sources.
const (
	FromAgent Source = "agent"
	FromBMC   Source = "bmc"
)

// A Reading is what one source has last found of one machine. It is not changed once a Store has it.
type Reading struct {
	Node   string    `json:"node"`
	MAC    fleet.MAC `json:"mac,omitzero"` // by which it follows a node that is renamed
	Source Source    `json:"source"`

	// Number orders the readings of a node and source. It is a time, but at least one more than that of the reading
	// before, so a wrong clock does not keep a later reading from winning.
	Number int64     `json:"number"`
	At     time.Time `json:"at,omitzero"` // when something was last read

	// PartsID is the fleet.Parts.ID of an agent. For a BMC, it is what the agent's was when all parts were last read.
	PartsID string `json:"parts_id,omitempty"`
	Serials string `json:"serials,omitempty"` // of the parts, one line each

	// Only a BMC has the remaining fields.
	Pending map[string]string `json:"pending,omitempty"` // BIOS settings that the next boot applies
	Attempt Attempt           `json:"attempt,omitzero"`

	parts    *shared[partList]
	settings *shared[map[string]string]
	registry *shared[bios.Registry]
}

// A partList is parts without their serial numbers, sorted by kind and slot.
type partList struct {
	Parts  []fleet.Part     `json:"parts"`
	Unread []fleet.PartKind `json:"unread,omitempty"` // kinds that were never read completely
}

// of returns the parts of one kind. The result must not be changed.
func (l partList) of(kind fleet.PartKind) []fleet.Part { return ofKind(l.Parts, kind) }

// ofKind returns the section of a list, which is sorted by kind, that has the parts of one kind.
func ofKind(parts []fleet.Part, kind fleet.PartKind) []fleet.Part {
	from := 0
	for from < len(parts) && parts[from].Kind != kind {
		from++
	}
	to := from
	for to < len(parts) && parts[to].Kind == kind {
		to++
	}
	return parts[from:to]
}

// allParts returns the parts of r with their serial numbers.
func (r Reading) allParts() []fleet.Part {
	parts := slices.Clone(r.parts.get().Parts)
	for i, serial := range strings.Split(r.Serials, "\n") {
		if i < len(parts) {
			parts[i].Serial = serial
		}
	}
	return parts
}

// setParts stores parts that may come from a node.
func (r *Reading) setParts(parts []fleet.Part, unread []fleet.PartKind) {
	kinds := fleet.PartKinds()
	parts = slices.DeleteFunc(slices.Clone(parts[:min(len(parts), fleet.MaxParts)]), func(p fleet.Part) bool {
		return !slices.Contains(kinds, p.Kind)
	})
	for i := range parts {
		p := &parts[i]
		for _, text := range []*string{&p.Slot, &p.Vendor, &p.Model, &p.Serial, &p.Firmware, &p.Size, &p.Link} {
			*text = strings.Clone(phrase.OneLine(phrase.Cut(*text, fleet.MaxPartText)))
		}
	}
	slices.SortStableFunc(parts, func(a, b fleet.Part) int { return compareParts(a, b, kinds) })
	serials := make([]string, len(parts))
	for i := range parts {
		serials[i], parts[i].Serial = parts[i].Serial, ""
	}
	r.parts, r.Serials = newShared(partList{parts, unread}), strings.Join(serials, "\n")
}

func compareParts(a, b fleet.Part, kinds []fleet.PartKind) int {
	return cmp.Or(slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind), hostlist.Compare(a.Slot, b.Slot))
}

// hasSameFacts reports whether two readings of a Store differ at most in when and how they were made.
func (r Reading) hasSameFacts(other Reading) bool {
	return r.parts == other.parts && r.settings == other.settings && r.registry == other.registry &&
		r.Serials == other.Serials && maps.Equal(r.Pending, other.Pending) && r.Attempt.Failure == other.Attempt.Failure
}

// A shared is a value that many readings have. It is never changed.
type shared[T any] struct {
	id    string // a hash of the value
	value T
}

func newShared[T any](value T) *shared[T] { return &shared[T]{jsonhash.Of(value, 12), value} }

// get returns the zero value if s is nil.
func (s *shared[T]) get() (value T) {
	if s != nil {
		value = s.value
	}
	return value
}

// A pool has one copy of each value, by its id.
type pool[T any] map[string]*shared[T]

// intern returns the pool's copy of s, which may be nil.
func (p pool[T]) intern(s *shared[T]) *shared[T] {
	if s == nil {
		return nil
	}
	if p[s.id] == nil {
		p[s.id] = s
	}
	return p[s.id]
}

// pools has the shared values of some readings.
type pools struct {
	parts      pool[partList]
	settings   pool[map[string]string]
	registries pool[bios.Registry]
}

func newPools() pools {
	return pools{pool[partList]{}, pool[map[string]string]{}, pool[bios.Registry]{}}
}

func (p pools) intern(r *Reading) {
	r.parts = p.parts.intern(r.parts)
	r.settings = p.settings.intern(r.settings)
	r.registry = p.registries.intern(r.registry)
}

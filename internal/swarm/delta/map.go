// Package delta describes which bytes of a new image are already in an old one, so that only the others are fetched.
//
// A Map is only a hint. Whoever uses one verifies the result by the piece sums of the new image, so a wrong map or a
// damaged old image costs a download and nothing else.
package delta

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sort"

	"github.com/samara-hpc/samara/fleet"
)

// A Map lists the parts of the blob New that can be made of the blob Old. The zero value lists none.
type Map struct {
	Old, New fleet.Blob
	Runs     []Run // in the order of New, without overlaps
}

// A Run is Length bytes of the new blob, from the offset To on. They are at the offset From in the old blob.
type Run struct{ To, From, Length int64 }

// Zeros is the From of a Run of zeros, such as the padding between two blocks.
const Zeros = -1

func (r Run) end() int64 { return r.To + r.Length }

// Append adds a run after all others. It extends the last one if that continues in both blobs.
func (m *Map) Append(r Run) {
	if n := len(m.Runs); n > 0 {
		last := &m.Runs[n-1]
		if last.end() == r.To && last.From != Zeros && last.From+last.Length == r.From {
			last.Length += r.Length
			return
		}
	}
	if len(m.Runs) < maxRuns {
		m.Runs = append(m.Runs, r)
	}
}

// within returns the runs that overlap a range of the new blob, and whether they leave no gap in it.
func (m Map) within(off, length int64) (runs []Run, whole bool) {
	runs = m.Runs[sort.Search(len(m.Runs), func(i int) bool { return m.Runs[i].end() > off }):]
	next := off
	for i, r := range runs {
		if r.To > next {
			break
		}
		if next = r.end(); next >= off+length {
			return runs[:i+1], true
		}
	}
	return nil, false
}

// ErrNotMapped means that the old blob lacks some of the requested bytes.
var ErrNotMapped = errors.New("the old image does not have these bytes")

// Read fills b with the bytes of the new blob from off on, which it reads from the old one. The error is ErrNotMapped,
// or that of old.
func (m Map) Read(old io.ReaderAt, b []byte, off int64) error {
	end := off + int64(len(b))
	runs, whole := m.within(off, int64(len(b)))
	if !whole {
		return ErrNotMapped
	}
	for _, r := range runs {
		start := max(r.To, off)
		part := b[start-off : min(r.end(), end)-off]
		if r.From == Zeros {
			clear(part)
		} else if n, err := old.ReadAt(part, r.From+start-r.To); n < len(part) {
			return fmt.Errorf("read the old image %s: %w", m.Old.Digest.Short(), err)
		}
	}
	return nil
}

// A header starts an encoded map, and the runs follow. Numbers are big-endian.
type header struct {
	Magic    [8]byte
	Old, New fleet.Blob
}

const (
	magic   = "sammap01"
	runSize = 3 * 8

	// maxRuns bounds a map, so that it fits into fleet.MaxAgentResponse. Each changed place needs a few runs.
	maxRuns = 100_000
)

// Encode returns the form in which controllers send a map.
func (m Map) Encode() []byte {
	// Append fails only for types without a fixed size.
	b, _ := binary.Append(nil, binary.BigEndian, header{[8]byte([]byte(magic)), m.Old, m.New})
	b, _ = binary.Append(b, binary.BigEndian, m.Runs)
	return b
}

// Parse parses what Encode wrote for two blobs. All runs of the result lie within these.
func Parse(b []byte, old, next fleet.Blob) (Map, error) {
	m := Map{Old: old, New: next}
	runs, ok := bytes.CutPrefix(b, m.Encode())
	if !ok || len(runs)%runSize != 0 {
		return Map{}, fmt.Errorf("this is no map from image %s to %s", old.Digest.Short(), next.Digest.Short())
	}
	m.Runs = make([]Run, len(runs)/runSize)
	if _, err := binary.Decode(runs, binary.BigEndian, m.Runs); err != nil {
		return Map{}, err
	}
	var end int64
	for _, r := range m.Runs {
		inNew := r.To >= end && r.Length > 0 && r.Length <= next.Size-r.To
		if inOld := r.From == Zeros || r.From >= 0 && r.Length <= old.Size-r.From; !inNew || !inOld {
			return Map{}, fmt.Errorf("the map from image %s to %s has %d bytes at %d from %d, which do not fit",
				old.Digest.Short(), next.Digest.Short(), r.Length, r.To, r.From)
		}
		end = r.end()
	}
	return m, nil
}

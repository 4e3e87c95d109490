package delta

import (
	"slices"

	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/seeder"
)

// A Block is a block of a squashfs. It is not blockindex.Block, because the agent must not link that package.
type Block struct {
	Offset, Length int64
	Sum            piecesum.Sum
}

func (b Block) end() int64 { return b.Offset + b.Length }

// SharedRuns returns the runs of all blocks of next that old has too, and of the zeros between blocks.
func SharedRuns(old, next []Block) []Run {
	first := make(map[piecesum.Sum]int, len(old))
	for i, b := range slices.Backward(old) {
		first[b.Sum] = i
	}
	var m Map
	expected := 0 // the block of old after the last one that was used. Preferring it keeps runs long.
	for i, b := range next {
		at, found := expected, true
		if at == len(old) || old[at].Sum != b.Sum {
			at, found = first[b.Sum]
		}
		padding := Run{To: b.end(), From: Zeros, Length: paddingAfter(next, i)}
		if found {
			m.Append(Run{To: b.Offset, From: old[at].Offset, Length: b.Length})
			if expected = at + 1; paddingAfter(old, at) >= padding.Length {
				padding.From = old[at].end()
			}
		}
		if padding.Length > 0 {
			m.Append(padding)
		}
	}
	return m.Runs
}

// paddingAfter returns the number of zeros between a block and the next one.
func paddingAfter(blocks []Block, block int) int64 {
	if block+1 == len(blocks) {
		return 0
	}
	return blocks[block+1].Offset - blocks[block].end()
}

// Missing returns how many bytes of the new blob must be fetched. The swarm sends only whole pieces.
func (m Map) Missing() (bytes int64) {
	pieceLength := seeder.PieceLength(m.New.Size)
	for off := int64(0); off < m.New.Size; off += pieceLength {
		length := min(pieceLength, m.New.Size-off)
		if _, whole := m.within(off, length); !whole {
			bytes += length
		}
	}
	return bytes
}

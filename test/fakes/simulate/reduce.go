package simulate

import (
	"github.com/samara-hpc/samara/seeder/origin"
	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// The size of a reduced scenario.
const (
	ReducedPieces = 320
	// ReducedSeconds covers the first three reports, after which the graph of connections is settled.
	ReducedSeconds = 4
)

// Reduced returns s with an image that a node's link carries in at most ReducedSeconds, in at most ReducedPieces
// pieces. A run costs time for each node and piece, so that is within reach for any number of nodes.
//
// Its time is not that of s. But what more nodes add to it, by more hops and by the first, uneven connections, is
// about what they add to that of s.
func Reduced(s virtualswarm.Scenario) virtualswarm.Scenario {
	s.Size = min(s.Size, int64(s.Link*ReducedSeconds))
	blocks := (s.Size-1)/(ReducedPieces*origin.MaxBlock) + 1
	s.PieceLength = blocks * origin.MaxBlock
	return s
}

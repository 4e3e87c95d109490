// Package virtualswarm spreads an image through a cluster of up to thousands of nodes in one process, in the virtual
// time of testing/synctest. "make bench-virtual" runs the large clusters, and the tests of package seeder small ones
// with faults.
//
// # What is real
//
// Each node runs a seeder.Client with the BitTorrent library, a download.Download with its fallback, and the agent's
// loop of reports. Each controller runs a seeder.Server, a tracker, a journal of observations, and the handlers that
// answer reports with peers. Controllers pass observations from journal to journal and to their trackers, with the
// product's pauses.
//
// # What is a model
//
//   - Links, uplinks and TCP are those of package virtualnet. A block is its length and a first byte, which tells
//     whether it is corrupt.
//   - Processors limit the rates of sending and receiving, and verifying a piece takes time. See Costs. Nothing else
//     takes processor time, so messages and reports are answered at once.
//   - A request by HTTPS is a function call after the network's delay. The data of piece sums and of the fallback
//     occupies the links, but reports and observations do not.
//   - Controllers notice the death of another one after a fixed time, in place of heartbeats.
//   - A node starts with its manifest, and ends with the verified image. The rest of the boot is left out.
//
// A run does not repeat exactly, because the product draws its own random numbers and goroutines run in any order.
package virtualswarm

import (
	"cmp"
	"time"

	"github.com/samara-hpc/samara/seeder"
)

// A Scenario describes a cluster, an image and a fault. Rates are in bytes per second.
type Scenario struct {
	Nodes       int   `json:"nodes"`
	RackSize    int   `json:"rack_size"`
	Controllers int   `json:"controllers"`
	Size        int64 `json:"image_bytes"`
	PieceLength int64 `json:"piece_bytes,omitempty"` // 0 for the length that controllers choose

	Link     float64 `json:"link_bytes_per_s"`             // of each node and controller, in each direction
	Uplink   float64 `json:"uplink_bytes_per_s,omitempty"` // of each rack; 0 for no limit
	Overhead float64 `json:"overhead"`                     // bytes of headers for each byte of data
	Costs    Costs   `json:"costs,omitzero"`

	Over  time.Duration `json:"over_ns"` // within which the nodes start, evenly and in a random order
	Fault Fault         `json:"fault,omitzero"`
}

// Costs are what the processors of nodes and controllers can do, as "make bench-rate" measures it. A zero value is no
// limit.
type Costs struct {
	Cores int `json:"cores"` // of every machine

	// CPU-seconds per GB. A piece is verified on one core, which is taken to last as long as all of its cost.
	Download   float64 `json:"download"`   // of a node
	Upload     float64 `json:"upload"`     // of a node
	Controller float64 `json:"controller"` // to verify and send

	// Bytes per second that more cores do not raise.
	Serial     float64 `json:"serial"`     // of all that a node receives
	Connection float64 `json:"connection"` // of one connection
}

// rate returns the bytes per second that all cores achieve at a cost, or 0 for no limit.
func (c Costs) rate(perGB float64) float64 {
	if perGB == 0 {
		return 0
	}
	return float64(c.Cores) * 1e9 / perGB
}

// SendRate returns how fast the processors of a node can send.
func (c Costs) SendRate() float64 { return c.rate(c.Upload) }

// OriginRate returns how fast the processors of a controller can send.
func (c Costs) OriginRate() float64 { return c.rate(c.Controller) }

// ReceiveRate returns how fast the processors of a node can receive.
func (c Costs) ReceiveRate() float64 {
	all := c.rate(c.Download)
	return min(cmp.Or(all, c.Serial), cmp.Or(c.Serial, all))
}

// A FaultKind is what goes wrong in a run.
type FaultKind string

// These faults begin when the controllers have sent half of the image. Those of nodes hit nodes to which a controller
// is sending at that moment.
const (
	PowerLoss        FaultKind = "power loss"
	Reset            FaultKind = "reset" // the agent ends, and its kernel resets the connections
	Freeze           FaultKind = "freeze"
	RackCutOff       FaultKind = "rack cut off" // for CutOffFor
	ControllerKilled FaultKind = "controller killed"
)

// These faults last for the whole run, and hit the nodes that start first.
const (
	SlowLink    FaultKind = "slow link" // a hundredth of the others
	CorruptData FaultKind = "corrupt data"
)

// CutOffFor is how long a rack is cut off. All its connections to other racks time out meanwhile.
const CutOffFor = 15 * time.Second

// A Fault affects so many nodes, racks or controllers.
type Fault struct {
	Kind  FaultKind `json:"kind"`
	Count int       `json:"count"`
}

// Piece returns the length of the image's pieces in bytes.
func (s Scenario) Piece() int64 { return cmp.Or(s.PieceLength, seeder.PieceLength(s.Size)) }

// LinkTime returns how long one link needs for the image, with its headers.
func (s Scenario) LinkTime() time.Duration {
	return time.Duration(float64(s.Size) * (1 + s.Overhead) / s.Link * float64(time.Second))
}

// A Result describes a run. Times are in seconds. They are those of the sound nodes, which no fault has hit.
type Result struct {
	Last       float64 `json:"last_s"`        // from the start of the first node until the last one had the image
	Median     float64 `json:"median_s"`      // from a node's own start until it had the image
	FirstPiece float64 `json:"first_piece_s"` // the median, from a node's own start

	// LastAffected is Last for the nodes that a fault has hit and left alive; 0 without any.
	LastAffected float64 `json:"last_affected_s,omitzero"`

	OriginCopies float64 `json:"origin_copies"`    // images that controllers sent, also by HTTPS
	OriginPeers  int     `json:"origin_peers"`     // the most connections that one controller had at a time
	CrossRack    float64 `json:"cross_rack_share"` // of the bytes that nodes sent
	Received     float64 `json:"received_copies"`  // images that were sent, for each node
	HTTPSBytes   int64   `json:"https_bytes"`      // that sound nodes took from the fallback
	Reports      float64 `json:"reports_per_node"`

	BannedAffected int `json:"banned_affected,omitzero"` // nodes that a fault has hit, and that another node has banned
	BannedSound    int `json:"banned_sound,omitzero"`    // sound nodes that another one has banned
}

package tracker

import (
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

// A SwarmView is the state of the swarm of one image version, from the reports of nodes and controllers.
type SwarmView struct {
	Image  fleet.ImageRef `json:"image"`
	Size   int64          `json:"size"`   // bytes
	Pieces int            `json:"pieces"` // of the torrent

	Nodes  SwarmNodes    `json:"nodes"`
	Sent   int64         `json:"sent"`             // bytes of payload that controllers sent to nodes since each of them started
	Copied int64         `json:"copied"`           // bytes of payload that controllers sent each other
	Ratio  float64       `json:"ratio"`            // Sent in images: 1 is each byte once
	Rate   int64         `json:"rate"`             // bytes per second that nodes receive now, all together
	ETA    time.Duration `json:"eta_ns,omitempty"` // until all that fetch have it, at that rate; 0 if none fetches, or nothing moves

	// The bytes that the nodes have received in their present boots, as they report them.
	FromControllers int64 `json:"from_controllers"`
	FromNodes       int64 `json:"from_nodes"`

	// Incomplete counts the nodes that lack the image, or do not report: by SwarmFetching, SwarmStalled, SwarmBooting,
	// or else by their state, as in a NodeView.
	Incomplete map[string]int `json:"incomplete,omitempty"`

	Controllers []replication.SwarmController `json:"controllers"`  // by id
	Racks       []SwarmRack                   `json:"racks"`        // by name; "" is that of the nodes without one
	Stragglers  []Straggler                   `json:"stragglers"`   // nodes that are far behind the others; the last one first
	BannedPeers []problem.BannedPeer          `json:"banned_peers"` // by nodes of this swarm; ordered by node and address
}

// What a node does that lacks an image.
const (
	SwarmBooting  = "booting" // its download has not begun
	SwarmFetching = "fetching"
	SwarmStalled  = "stalled" // it reports, and receives nothing
)

// SwarmNodes counts the nodes that boot an image version: those that the state assigns it to, and those that run it still.
type SwarmNodes struct {
	Total    int `json:"total"`
	Complete int `json:"complete"` // hold all of it, verified
	Fetching int `json:"fetching"` // hold a part and reported lately
	Silent   int `json:"silent"`   // have not reported lately, or not since this controller started
	Paused   int `json:"paused"`   // of the complete ones, those that do not seed now
	Ended    int `json:"ended"`    // of the complete ones, those that have stopped seeding, as seed_after_boot says
}

// A SwarmRack is what the nodes of one rack hold of an image.
type SwarmRack struct {
	Name     string  `json:"name"`
	Nodes    int     `json:"nodes"`
	Complete int     `json:"complete"`
	Have     float64 `json:"have"` // of the image, 0 to 1, on average over the nodes
}

// A Straggler is a node that is far behind the others of its swarm.
type Straggler struct {
	Node   string  `json:"node"`
	Rack   string  `json:"rack,omitempty"`
	Have   float64 `json:"have"`   // of the image, 0 to 1
	Rate   int64   `json:"rate"`   // bytes per second now
	Reason string  `json:"reason"` // for users
}

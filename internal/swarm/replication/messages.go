package replication

import (
	"io"

	"github.com/samara-hpc/samara/fleet"
)

// A PullRequest asks a controller to fetch blobs.
type PullRequest struct {
	From  string      `json:"from"`  // the id of a controller that holds them
	Blobs []ImageBlob `json:"blobs"` // fetched in this order
}

// An ImageBlob is a blob of an image version.
type ImageBlob struct {
	fleet.Blob
	Torrent fleet.Blob     `json:"torrent,omitzero"` // of a root, which is fetched from the swarm; zero for other blobs
	Image   fleet.ImageRef `json:"image,omitzero"`   // for messages
}

// IsRoot reports whether b is a root filesystem.
func (b ImageBlob) IsRoot() bool { return !b.Torrent.IsZero() }

// plainBlobs returns blobs without their torrents and images.
func plainBlobs(blobs []ImageBlob) []fleet.Blob {
	all := make([]fleet.Blob, len(blobs))
	for i, b := range blobs {
		all[i] = b.Blob
	}
	return all
}

// sizeOf returns the bytes of all blobs.
func sizeOf(blobs []ImageBlob) (size int64) {
	for _, b := range blobs {
		size += b.Size
	}
	return size
}

// Progress is how far an import has come, or a warning.
type Progress struct {
	Step    string `json:"step,omitempty"`    // such as "read" or "squashfs"
	Done    int64  `json:"done,omitempty"`    // bytes
	Total   int64  `json:"total,omitempty"`   // bytes; 0 if not known
	Note    string `json:"note,omitempty"`    // such as "2 of 3 controllers"; without a step, a remark of its own
	Warning string `json:"warning,omitempty"` // about the image; the other fields are then 0
}

// A SeededRoot is a root that a controller gives to peers, and what it gave.
type SeededRoot struct {
	Root   fleet.Digest `json:"root"`
	Peers  int          `json:"peers"`  // connected now
	Sent   int64        `json:"sent"`   // bytes of payload to nodes since the controller started
	Copied int64        `json:"copied"` // bytes of payload to other controllers
	Rate   int64        `json:"rate"`   // bytes per second now, of both
	Unsent int          `json:"unsent"` // pieces that it has not sent whole since it last opened the root
}

// MaxSeededRoots bounds the roots in one Heartbeat. Controllers that seed more show all pieces of the others to anybody.
const MaxSeededRoots = 256

// Seeding is what this controller does as an origin of swarms.
type Seeding struct {
	Torrents    int   `json:"torrents"`     // blobs seeded
	Peers       int   `json:"peers"`        // connected now
	OriginBytes int64 `json:"origin_bytes"` // payload sent to nodes since the controller started
	CopiedBytes int64 `json:"copied_bytes"` // payload sent to other controllers
}

// A SwarmController is one controller as an origin of a swarm. It shows each piece once; see seeder/DESIGN.md.
type SwarmController struct {
	ID     string  `json:"id"`
	Alive  bool    `json:"alive"`
	Seeds  bool    `json:"seeds"`  // it holds the image and answers peers
	Peers  int     `json:"peers"`  // connected now
	Sent   int64   `json:"sent"`   // bytes of payload to nodes since it started
	Copied int64   `json:"copied"` // bytes of payload to other controllers
	Ratio  float64 `json:"ratio"`  // Sent in images
	Rate   int64   `json:"rate"`   // bytes per second now, to both
	Unsent int     `json:"unsent"` // pieces that it has never sent to anybody
}

// A BlobReader is an open blob.
type BlobReader interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

package nodefiles

import (
	"bytes"
	"encoding/binary"
	"maps"
	"sync"

	"github.com/klauspost/compress/gzip"

	"github.com/samara-hpc/samara/fleet"
)

const (
	minCompressed = 4 << 10 // bytes of a content that is worth compressing
	compressAfter = 8       // requests for a content, which together cost more than compressing it once

	maxCompressedFiles = 256
	maxCompressedBytes = 64 << 20
	maxCounted         = 4096 // contents whose requests are counted
)

// A gzipCache compresses the contents that many nodes share, such as /etc/hosts, once for all of them. A content that
// only one node has is sent as it is, because compressing it would cost more than sending it.
//
// TLS does not hide lengths. If a secret is compressed together with text that somebody else controls, the length shows
// how well that text guesses the secret. So each file is compressed by itself, and only if its template has read no
// secret and every user of the node may read it.
//
// The zero value is empty. Its methods are safe for concurrent use.
type gzipCache struct {
	mu       sync.Mutex
	requests map[fleet.Digest]int
	contents map[fleet.Digest][]byte // is replaced and never changed, so that requests can keep it
	size     int                     // of contents, in bytes
}

// snapshot returns the compressed contents by the digests of the plain ones. The caller must not change the map.
func (c *gzipCache) snapshot() map[fleet.Digest][]byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.contents
}

// count counts a request for some files, and compresses those that are due for later requests.
func (c *gzipCache) count(files []fleet.NodeFile) {
	for _, f := range files {
		public := !f.Secret && f.Mode&0o004 != 0
		if !public || f.Gzip || len(f.Content) < minCompressed || !c.isDue(f.Digest) {
			continue
		}
		var compressed bytes.Buffer
		z := gzip.NewWriter(&compressed)
		_, _ = z.Write(f.Content) // into memory: it cannot fail
		_ = z.Close()
		if compressed.Len() < len(f.Content)*9/10 {
			c.add(f.Digest, bytes.Clone(compressed.Bytes())) // without the buffer's spare capacity
		}
	}
}

// isDue counts a request for a content, and reports whether this is the one that should compress it.
func (c *gzipCache) isDue(d fleet.Digest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests == nil || len(c.requests) >= maxCounted {
		c.requests = map[fleet.Digest]int{}
	}
	c.requests[d]++
	return c.requests[d] == compressAfter && len(c.contents) < maxCompressedFiles && c.size < maxCompressedBytes
}

func (c *gzipCache) add(d fleet.Digest, compressed []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	contents := map[fleet.Digest][]byte{d: compressed}
	maps.Copy(contents, c.contents)
	c.contents, c.size = contents, c.size+len(compressed)
}

// plainSize returns the size of a file on the node. A gzip stream ends with that number (RFC 1952, 2.3.1).
func plainSize(f fleet.NodeFile) int {
	if f.Gzip {
		return int(binary.LittleEndian.Uint32(f.Content[len(f.Content)-4:]))
	}
	return len(f.Content)
}

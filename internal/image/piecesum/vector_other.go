//go:build !amd64

package piecesum

import (
	"crypto/sha256"

	"golang.org/x/sys/cpu"
)

func processorFeatures() features { return features{sha: cpu.ARM64.HasSHA2} }

// sumLanes is sumEach, since only amd64 has a vector kernel.
func sumLanes(slices [lanes][]byte) [lanes][sha256.Size]byte { return sumEach(slices) }

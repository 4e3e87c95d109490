package blockdev

import (
	"io"

	"github.com/samara-hpc/samara/fleet"
)

// probeVMFS finds a datastore of VMware ESXi. Its signatures lie beyond the first MiB, which it does not use, so its
// edges may be blank (util-linux, libblkid/src/superblocks/vmfs.c).
func probeVMFS(device io.ReaderAt, size int64) (fleet.DiskContent, error) {
	for _, s := range [...]struct {
		at          int64
		magic, kind string
	}{
		{1 << 20, "\x0d\xd0\x01\xc0", "VMFS_volume_member"},
		{2 << 20, "\x5e\xf1\xab\x2f", "VMFS"},
	} {
		block := make([]byte, 4<<10)
		if s.at+int64(len(block)) > size {
			break
		}
		if err := readFull(device, block, s.at); err != nil {
			return fleet.DiskContent{}, err
		}
		if string(block[:len(s.magic)]) == s.magic {
			return fleet.DiskContent{Type: s.kind}, nil
		}
	}
	return fleet.DiskContent{}, nil
}

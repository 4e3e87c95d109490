package bootagent

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// Drivers can add the memory of a device to the system's, and MemTotal then includes it. NVIDIA's does so for the
// coherent GPUs of GH200 and GB200. That memory is not the node's: it comes and goes with the driver and its options,
// and a scheduler must not give it to jobs as RAM.

// driverMemory is the memory that drivers have added, in MiB.
type driverMemory struct {
	all       int
	expanders int // the part that is meant as RAM: CXL, persistent memory and virtio-mem
}

// readDriverMemory reads /proc and /sys below root. The kernel lists such memory in /proc/iomem as
// "System RAM (DRIVER)" (add_memory_driver_managed in mm/memory_hotplug.c). MemTotal has only its online blocks.
func readDriverMemory(root string) (m driverMemory) {
	blocks := filepath.Join(root, "sys/devices/system/memory")
	blockSize, err := strconv.ParseUint(sysfs.Text(blocks, "block_size_bytes"), 16, 64)
	if err != nil || blockSize == 0 {
		return m // without memory hotplug, no driver can add any
	}
	for line := range strings.Lines(sysfs.Text(root, "proc/iomem")) {
		var first, last uint64
		var driver string
		if n, _ := fmt.Sscanf(strings.TrimSpace(line), "%x-%x : System RAM %s", &first, &last, &driver); n < 3 {
			continue
		}
		for block := first / blockSize; block < (last+1)/blockSize; block++ {
			if sysfs.Text(blocks, fmt.Sprintf("memory%d", block), "state") != "online" {
				continue
			}
			m.all += int(blockSize >> 20)
			if driver == "(kmem)" || driver == "(virtio_mem)" {
				m.expanders += int(blockSize >> 20)
			}
		}
	}
	return m
}

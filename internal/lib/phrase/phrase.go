// Package phrase has the parts of messages: numbers and sizes, words for a shell, filters for untrusted text, shortened
// texts and lists, and what a misspelt name probably means. The agent links it, so it imports little.
package phrase

import (
	"fmt"
	"strings"
)

// Count returns "1 node" or "3 nodes".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Size formats bytes in powers of 1000, as disks and networks are measured.
func Size(n int64) string {
	if n < 1000 {
		return fmt.Sprintf("%d B", n)
	}
	v, unit := float64(n), 0
	units := []string{"B", "kB", "MB", "GB", "TB", "PB", "EB"}
	for v >= 999.5 && unit < len(units)-1 {
		v /= 1000
		unit++
	}
	if v < 9.95 {
		return fmt.Sprintf("%.1f %s", v, units[unit])
	}
	return fmt.Sprintf("%.0f %s", v, units[unit])
}

// BinarySize formats bytes in powers of 1024 from MiB on, as partitions are measured.
func BinarySize(n int64) string {
	size, units := float64(n)/(1<<20), []string{"MiB", "GiB", "TiB", "PiB"}
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + " " + units[0]
}

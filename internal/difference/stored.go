package difference

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// DisksOff is how messages describe the settings that wait for a fleet.EnableDisks.
const DisksOff = "stored, not applied while disks are off"

// HowToEnableDisks follows DisksOff.
const HowToEnableDisks = "to see what they would do and switch them on: samara disks enable"

// IsOfDisks reports whether a field, or a result of fleet.State.UnappliedPart, is about local disks or the root mode.
func IsOfDisks(part string) bool {
	switch first, _, _ := strings.Cut(part, "."); first {
	case "root", "disks", "raid", "filesystems", "scratch", "scratch_wipe", "swap", "cache", "cache_size":
		return true
	}
	return false
}

// StoredParts returns the parts of a node or profile that are not applied, sorted. values yields its fields.
func StoredParts(s fleet.State, all fleet.Settings, values iter.Seq2[string, string]) []string {
	parts := map[string]bool{}
	for path := range values {
		if part := s.UnappliedPart(all, path); part != "" {
			parts[part] = true
		}
	}
	return slices.Sorted(maps.Keys(parts))
}

// DescribeStored returns a line for each reason why some of parts are not applied.
func DescribeStored(parts []string) (lines []string) {
	var never, off []string
	for _, part := range parts {
		if IsOfDisks(part) {
			off = append(off, part)
		} else {
			never = append(never, part)
		}
	}
	if never != nil {
		lines = append(lines, fleet.NotApplied+": "+strings.Join(never, ", "))
	}
	if off != nil {
		lines = append(lines, DisksOff+": "+strings.Join(off, ", ")+"; "+HowToEnableDisks)
	}
	return lines
}

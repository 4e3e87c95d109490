package phrase

import (
	"fmt"
	"slices"
	"strings"
)

// HardwareText returns a text of SMBIOS, sysfs or a BMC as one printable line of at most limit bytes. It returns "" for
// the placeholders that vendors put in place of a value, such as "N/A" and "To be filled by O.E.M.".
func HardwareText(s string, limit int) string {
	s = OneLine(s)
	if isPlaceholder(s) {
		return ""
	}
	return strings.TrimSpace(Cut(s, limit))
}

func isPlaceholder(s string) bool {
	word := strings.ToLower(strings.Trim(s, " .-_<>[]()"))
	// Memory that was never written reads as zeros or as ones. Short numbers are versions, such as "0" and "00".
	if len(word) >= 8 && (strings.Trim(word, "0 -") == "" || strings.Trim(word, "f -") == "") {
		return true
	}
	return slices.Contains([]string{
		"", "n/a", "na", "nil", "none", "null", "unknown", "undefined", "unspecified", "empty", "invalid", "bad index",
		"not available", "not applicable", "not specified", "not provided", "not present", "not installed", "not set",
		"out of spec", "no dimm", "no module installed", "oem", "o.e.m", "default string", "to be filled by o.e.m",
		"to be filled by oem", "system manufacturer", "system product name", "system version", "system serial number",
		"base board serial number", "chassis serial number", "0123456789", "123456789", "1234567890",
	}, word)
}

// LinkWidth returns the width of a PCI Express link, such as "x16", or "x8 of x16" if it could have more lanes. It
// returns "" if the number of lanes in use is not known.
func LinkWidth(lanes, most int) string {
	switch {
	case lanes <= 0:
		return ""
	case lanes < most:
		return fmt.Sprintf("x%d of x%d", lanes, most)
	}
	return fmt.Sprintf("x%d", lanes)
}

// Slots are the names of slots that parts of one kind have taken.
type Slots map[string]bool

// Take returns a name for another part. If name is taken, it appends " #2", " #3" and so on, within limit bytes.
func (taken Slots) Take(name string, limit int) string {
	free := name
	for n := 2; taken[free]; n++ {
		number := fmt.Sprintf(" #%d", n)
		free = strings.TrimSpace(Cut(name, limit-len(number)) + number)
	}
	taken[free] = true
	return free
}

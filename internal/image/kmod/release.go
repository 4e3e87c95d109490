package kmod

import (
	"strconv"
	"strings"
)

// AtLeast reports whether a kernel release is major.minor or later.
func AtLeast(release string, major, minor int) bool {
	first, rest, _ := strings.Cut(release, ".")
	if end := strings.IndexFunc(rest, func(r rune) bool { return r < '0' || r > '9' }); end >= 0 {
		rest = rest[:end]
	}
	x, errX := strconv.Atoi(first)
	y, errY := strconv.Atoi(rest)
	return errX == nil && errY == nil && (x > major || x == major && y >= minor)
}

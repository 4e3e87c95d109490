// Package sysfs reads files that hold one value each, such as those of /sys and /proc. Most of them exist only on some
// machines, so a file that cannot be read gives the zero value. Each function joins the elements of its path.
package sysfs

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Text returns the text of a file, without the white space around it.
func Text(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(text))
}

// Number returns the number in a file. It is hexadecimal if it begins with 0x.
func Number(path ...string) int {
	n, _ := strconv.ParseInt(Text(path...), 0, 64)
	return int(n)
}

// Glob returns the paths that match a pattern, sorted.
func Glob(pattern ...string) []string {
	found, _ := filepath.Glob(filepath.Join(pattern...)) // A malformed pattern matches nothing.
	return found
}

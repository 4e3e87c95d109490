// Package textdiff compares two versions of a file for a person to read. The content may be anything: the time that a
// comparison takes and the length of its result are bounded, and the result is safe to print on a terminal.
package textdiff

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/rogpeppe/go-internal/diff"
)

const (
	// maxInputLines bounds the memory of a comparison, which takes about 200 bytes for each line. The hosts file of
	// 20,000 nodes with four networks has 80,000 lines.
	maxInputLines = 200_000
	maxLines      = 1000     // of the result
	maxBytes      = 64 << 10 // of the result, which may be longer by its last line
	maxLineBytes  = 2000     // of one line, before it is escaped
)

// Unified returns the differences between before and after in the format of diff -u, or "" if there are none. If
// either is binary or too long to compare, the result is one line that says so.
//
// The result is not meant for patch(1): characters that a terminal would act on are escaped as in Go, and where long
// lines or a long result are cut, a note says how much is left out.
func Unified(beforeName, afterName string, before, after []byte) string {
	if bytes.Equal(before, after) {
		return ""
	}
	beforeName, afterName = escape(beforeName), escape(afterName)
	if binary(before) || binary(after) {
		return fmt.Sprintf("binary content differs: %s (%d bytes), %s (%d bytes)\n",
			beforeName, len(before), afterName, len(after))
	}
	if b, a := bytes.Count(before, []byte("\n")), bytes.Count(after, []byte("\n")); max(b, a) > maxInputLines {
		return fmt.Sprintf("content differs, and is too long to compare: %s (%d lines), %s (%d lines)\n",
			beforeName, b, afterName, a)
	}
	// The algorithm takes O(n log n) time whatever the input is. Its first line only repeats the names.
	_, unified, _ := bytes.Cut(diff.Diff(beforeName, before, afterName, after), []byte("\n"))
	return printable(unified)
}

// binary reports whether content has a NUL, or more bytes that are not UTF-8 than text in Latin-1 has.
func binary(content []byte) bool {
	if bytes.IndexByte(content, 0) >= 0 {
		return true
	}
	return !utf8.Valid(content) && len(content)-len(bytes.ToValidUTF8(content, nil)) > len(content)/10
}

// printable escapes the lines of a diff, and cuts it to the limits.
func printable(unified []byte) string {
	var out strings.Builder
	for n := 0; len(unified) > 0; n++ {
		if n == maxLines || out.Len() >= maxBytes {
			fmt.Fprintf(&out, "[%d more lines are not shown]\n", bytes.Count(unified, []byte("\n")))
			break
		}
		var line []byte
		line, unified, _ = bytes.Cut(unified, []byte("\n"))
		out.WriteString(escape(string(line[:min(len(line), maxLineBytes)])))
		if len(line) > maxLineBytes {
			fmt.Fprintf(&out, " [%d more bytes are not shown]", len(line)-maxLineBytes)
		}
		out.WriteByte('\n')
	}
	return out.String()
}

// escape replaces all but tabs and graphic characters by their escapes in Go, such as \r, \x1b and \u202e.
func escape(s string) string {
	var out strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if invalid := r == utf8.RuneError && size == 1; invalid || r != '\t' && !unicode.IsGraphic(r) {
			quoted := strconv.Quote(s[:size])
			out.WriteString(quoted[1 : len(quoted)-1])
		} else {
			out.WriteString(s[:size])
		}
		s = s[size:]
	}
	return out.String()
}

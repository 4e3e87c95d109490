package phrase

// Nodes, BMCs, DHCP clients and images choose some of the text that terminals, logs and pages show. These filters
// leave nothing in it that could control a terminal, start another line or reverse the direction of writing.

import (
	"strings"
	"unicode"
)

// Printable replaces each character that unicode.IsPrint rejects, and each byte that is not UTF-8. A negative
// replacement drops them.
func Printable(s string, replacement rune) string {
	return replace(s, replacement, func(r rune) bool { return unicode.IsPrint(r) && r != unicode.ReplacementChar })
}

// ASCII is Printable for protocols and screens that have only ASCII.
func ASCII(s string, replacement rune) string { return replace(s, replacement, isASCII) }

func isASCII(r rune) bool { return r >= ' ' && r <= '~' }

func replace(s string, replacement rune, keep func(rune) bool) string {
	return strings.Map(func(r rune) rune {
		if keep(r) {
			return r
		}
		return replacement
	}, s)
}

package phrase

// Nodes, BMCs, DHCP clients and images choose some of the text that terminals, logs and pages show. These filters
// leave nothing in it that could control a terminal, start another line or reverse the direction of writing.
// The first stage has kmsg.Clip instead, which keeps it small, and fleet has checks whose verdicts must never change.

import (
	"strings"
	"unicode"
)

// Printable replaces each character that unicode.IsPrint rejects. A negative replacement drops them. Each byte that is
// not UTF-8 becomes U+FFFD, which has three.
func Printable(s string, replacement rune) string { return replace(s, replacement, unicode.IsPrint) }

// OneLine returns the printable words of s, with one blank between them.
func OneLine(s string) string { return strings.Join(strings.Fields(Printable(s, ' ')), " ") }

// Graphic is Printable for a text that people may have written: it keeps what IsText accepts, and the characters of
// also.
func Graphic(s, also string) string {
	keep := func(r rune) bool { return isASCII(r) || IsText(r) || strings.ContainsRune(also, r) }
	return replace(s, unicode.ReplacementChar, keep)
}

// Blank is Graphic with a blank in the place of each character that it removes.
func Blank(s, also string) string {
	return replace(s, ' ', func(r rune) bool { return isASCII(r) || IsText(r) || strings.ContainsRune(also, r) })
}

// IsText reports whether r is harmless in a line that people read. That includes wide spaces, the invisible joiners and
// marks of Persian, Hebrew and emoji, and characters that are newer than Go's tables. It excludes control characters,
// line breaks, and the overrides, embeddings and isolates that reorder a line (Unicode Standard Annex 9).
func IsText(r rune) bool {
	reorders := r >= '\u202a' && r <= '\u202e' || r >= '\u2066' && r <= '\u2069'
	return !reorders && !unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp)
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

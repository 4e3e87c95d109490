package phrase

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Cut returns the first limit bytes of s, or up to three less if they would end inside a character.
func Cut(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	for range utf8.UTFMax - 1 {
		if limit > 0 && !utf8.RuneStart(s[limit]) {
			limit--
		}
	}
	return s[:limit]
}

// Shorten is for a field of limit bytes. A longer text is cut and ends with mark, which counts.
func Shorten(s string, limit int, mark string) string {
	if len(s) <= limit {
		return s
	}
	return Cut(s, limit-len(mark)) + mark
}

// Abbreviate is for a text that people read. If it has more characters, mark replaces the rest.
func Abbreviate(s string, characters int, mark string) string {
	if utf8.RuneCountInString(s) <= characters {
		return s
	}
	return fmt.Sprintf("%.*s%s", characters, s, mark)
}

// List returns "a, b, c and 4 more", if most is 3.
func List(items []string, most int) string {
	if len(items) <= most {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:most], ", "), len(items)-most)
}

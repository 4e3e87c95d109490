package bmc

import (
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// MaxText bounds a text of a BMC, or an error that quotes one, in characters.
const MaxText = 500

// Printable returns a text of a BMC as one line of limited length that cannot control a terminal.
func Printable(text string) string {
	line := strings.Join(strings.Fields(text), " ")
	return phrase.Printable(phrase.Abbreviate(line, MaxText, ""), unicode.ReplacementChar)
}

// MakePrintable applies Printable to each text.
func MakePrintable(texts []string) {
	for i, text := range texts {
		texts[i] = Printable(text)
	}
}

// AnyOf returns an expression that is compiled when it is first used, and not each time the program starts.
func AnyOf(patterns ...string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) })
}

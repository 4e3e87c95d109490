package main

import (
	"strings"
	"testing"
)

func TestWhichFindingsCount(t *testing.T) {
	const oldLine, newLine = 1, 2
	added := additions{lines: map[line]bool{{"a.go", newLine}: true}}
	for name, c := range map[string]struct {
		linter, text string
		line, want   int
	}{
		"a long new line":              {"lll", "The line is 121 characters long", newLine, 1},
		"a long old line":              {"lll", "The line is 121 characters long", oldLine, 0},
		"an unchecked error, old line": {"errcheck", "Error return value is not checked", oldLine, 0},
		"vet, old line":                {"govet", "printf: wrong type", oldLine, 1},
		"unused, old line":             {"unused", "func f is unused", oldLine, 1},
		"the compiler, old line":       {"typecheck", "undefined: f", oldLine, 1},
		"staticcheck, old line":        {"staticcheck", "SA4006: this value is never used", oldLine, 1},
		"a quick fix, old line":        {"staticcheck", "QF1001: could apply De Morgan's law", oldLine, 0},
		"a quick fix, new line":        {"staticcheck", "QF1001: could apply De Morgan's law", newLine, 1},
	} {
		f := finding{FromLinter: c.linter, Text: c.text}
		f.Pos.Filename, f.Pos.Line = "a.go", c.line
		var out strings.Builder
		err := report([]finding{f, f}, added, &out) // found at two levels
		if got := strings.Count(out.String(), c.text); got != c.want || (err != nil) != (c.want > 0) {
			t.Errorf("%s: printed %d times, error %v; want %d times, and an error only if printed", name, got, err, c.want)
		}
	}
}

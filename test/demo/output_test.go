package main

import (
	"io"
	"strings"
	"testing"
)

func TestNoLineIsPrintedTwiceInARow(t *testing.T) {
	for name, c := range map[string]struct {
		writes []string
		want   string
	}{
		"in separate writes":    {[]string{"a\n", "a\n", "a\n", "b\n"}, "a\nb\n"},
		"in one write":          {[]string{"a\na\nb\n"}, "a\nb\n"},
		"split by a pipe":       {[]string{"ab\na", "b", "\nab", "c\n"}, "ab\nabc\n"},
		"empty lines":           {[]string{"a\n\n", "\nb\n"}, "a\n\nb\n"},
		"with a line between":   {[]string{"a\n", "b\n", "a\n"}, "a\nb\na\n"},
		"an empty line to open": {[]string{"\na\n"}, "\na\n"},
	} {
		var got strings.Builder
		w := newDemo(&got).w
		for _, text := range c.writes {
			if n, err := io.WriteString(w, text); n != len(text) || err != nil {
				t.Fatalf("%s: wrote %d bytes of %q: %v", name, n, text, err)
			}
		}
		if got.String() != c.want {
			t.Errorf("%s: got %q, want %q", name, &got, c.want)
		}
	}
}

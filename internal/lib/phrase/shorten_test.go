package phrase

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestCutEndsBetweenCharacters(t *testing.T) {
	for _, s := range []string{"aé€𝄞z", "\x80\x80\x80\x80\x80"} {
		for limit := range len(s) + 2 {
			got, most := Cut(s, limit), min(limit, len(s))
			if !strings.HasPrefix(s, got) || len(got) > most || len(got) < most-3 ||
				utf8.ValidString(s) && !utf8.ValidString(got) {
				t.Errorf("Cut(%q, %d) = %q", s, limit, got)
			}
		}
	}
}

func TestOnlyWhatIsTooLongIsShortened(t *testing.T) {
	for name, c := range map[string]struct{ got, want string }{
		"bytes at the limit":      {Shorten("ééé", 6, "..."), "ééé"},
		"more bytes":              {Shorten("éééa", 6, "..."), "é..."},
		"characters at the limit": {Abbreviate("ééé", 3, "…"), "ééé"},
		"more characters":         {Abbreviate("éééa", 3, "…"), "ééé…"},
		"no items":                {List(nil, 2), ""},
		"items at the limit":      {List([]string{"a", "b"}, 2), "a, b"},
		"more items":              {List([]string{"a", "b", "c"}, 2), "a, b and 1 more"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %q, want %q", name, c.got, c.want)
		}
	}
}

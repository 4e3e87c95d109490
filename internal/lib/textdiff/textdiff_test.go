package textdiff

import (
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestUnified(t *testing.T) {
	const head = "--- a\n+++ b\n"
	for name, c := range map[string]struct{ before, after, want string }{
		"equal":           {"x\n", "x\n", ""},
		"equal binary":    {"\x00", "\x00", ""},
		"a changed line":  {"1\n2\n3\n", "1\ntwo\n3\n", head + "@@ -1,3 +1,3 @@\n 1\n-2\n+two\n 3\n"},
		"a new file":      {"", "x\n", head + "@@ -0,0 +1,1 @@\n+x\n"},
		"a deleted file":  {"x\n", "", head + "@@ -1,1 +0,0 @@\n-x\n"},
		"no last newline": {"x\n", "x", head + "@@ -1,1 +1,1 @@\n-x\n+x\n\\ No newline at end of file\n"},
		"line ends":       {"x\n", "x\r\n", head + "@@ -1,1 +1,1 @@\n-x\n+x\\r\n"},
		"controls": {"", "\x1b[2J\u009b\u202e\tü\n",
			head + "@@ -0,0 +1,1 @@\n+\\x1b[2J\\u009b\\u202e\tü\n"},
		"Latin-1":      {"", "# Universit\xe4t\n", head + "@@ -0,0 +1,1 @@\n+# Universit\\xe4t\n"},
		"a NUL":        {"x\n", "x\x00y", "binary content differs: a (2 bytes), b (3 bytes)\n"},
		"random bytes": {"\xf3\x9a\x41\xc0", "", "binary content differs: a (4 bytes), b (0 bytes)\n"},
		"a long line": {"", strings.Repeat("x", 2999) + "\n",
			head + "@@ -0,0 +1,1 @@\n+" + strings.Repeat("x", 1999) + " [1000 more bytes are not shown]\n"},
		"many lines": {"", strings.Repeat("x\n", 1500),
			head + "@@ -0,0 +1,1500 @@\n" + strings.Repeat("+x\n", 997) + "[503 more lines are not shown]\n"},
		"too many lines": {"x\n", strings.Repeat("\n", 200_001),
			"content differs, and is too long to compare: a (1 lines), b (200001 lines)\n"},
	} {
		if got := Unified("a", "b", []byte(c.before), []byte(c.after)); got != c.want {
			t.Errorf("%s: got\n%.3000s\nwant\n%.3000s", name, got, c.want)
		}
	}
}

func TestScatteredChangesOfALongFileAreShownOneByOne(t *testing.T) {
	var before, after []byte
	for i := range 20_000 {
		before = fmt.Appendf(before, "10.0.%d.%d n%d\n", i/256, i%256, i)
		if i%200 != 100 {
			after = fmt.Appendf(after, "10.0.%d.%d n%d\n", i/256, i%256, i)
		}
	}
	got := Unified("a", "b", before, after)
	if removed, added := strings.Count(got, "\n-10."), strings.Count(got, "\n+10."); removed != 100 || added != 0 {
		t.Errorf("%d lines removed and %d added, want 100 and 0", removed, added)
	}
}

func FuzzUnifiedIsBoundedAndPrintable(f *testing.F) {
	f.Add("a\n\x1b]0;title\a", []byte("x\n"), []byte("y\r\n\xff and more text"))
	f.Add("a", []byte{}, []byte(strings.Repeat(strings.Repeat("\x01", 3000)+"\n", 20)))
	f.Fuzz(func(t *testing.T, name string, before, after []byte) {
		got := Unified(name, name, before, after)
		control := func(r rune) bool { return r != '\n' && r != '\t' && !unicode.IsGraphic(r) }
		if !utf8.ValidString(got) || strings.ContainsFunc(got, control) {
			t.Errorf("got %q, which is not safe to print", got)
		}
		if len(got) > maxBytes+5*maxLineBytes+8*len(name) {
			t.Errorf("got %d bytes", len(got))
		}
		if equal := string(before) == string(after); equal != (got == "") {
			t.Errorf("got %q for %q and %q", got, before, after)
		}
	})
}

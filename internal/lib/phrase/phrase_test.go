package phrase

import "testing"

func TestShellWord(t *testing.T) {
	for word, want := range map[string]string{
		"/etc/a-b.key": "/etc/a-b.key", "/a b": "'/a b'", "/it's$(x)": `'/it'\''s$(x)'`,
	} {
		if got := ShellWord(word); got != want {
			t.Errorf("%q: got %s, want %s", word, got, want)
		}
	}
}

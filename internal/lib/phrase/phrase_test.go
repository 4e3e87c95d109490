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

func TestBinarySize(t *testing.T) {
	for n, want := range map[int64]string{1 << 19: "0.5 MiB", 1 << 29: "512 MiB", 3 << 29: "1.5 GiB", 1 << 40: "1 TiB"} {
		if got := BinarySize(n); got != want {
			t.Errorf("BinarySize(%d) = %s, want %s", n, got, want)
		}
	}
}

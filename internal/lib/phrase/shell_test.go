package phrase

import (
	"slices"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/shell"
)

func TestShellsReadAWordAsItsValue(t *testing.T) {
	for _, s := range []string{"", "n1", "n[1-2]", "a b", "~", "#", "{a,b}", "!!", "-x", "é", "'", `\`, shell.Hostile} {
		for _, sh := range []string{"sh", "bash"} {
			if got := shell.Words(t, sh, Command(s, "end")); !slices.Equal(got, []string{"samara", s, "end"}) {
				t.Errorf("%s reads %s as %q, want the word %q", sh, ShellWord(s), got, s)
			}
		}
	}
}

func TestAWordWithControlCharactersIsOnePrintableLine(t *testing.T) {
	for _, s := range []string{"\ntouch ran\n", "\x15touch ran\r", "\x1b[2J1", "\u202eé", "\xff", "\t" + shell.Hostile} {
		word := ShellWord(s)
		if ASCII(word, '?') != word {
			t.Errorf("ShellWord(%q) = %q, want printable ASCII", s, word)
		}
		if got := shell.Words(t, "bash", word); !slices.Equal(got, []string{s}) {
			t.Errorf("bash reads %s as %q, want %q", word, got, s)
		}
		if got := shell.Words(t, "sh", word); len(got) != 1 {
			t.Errorf("sh reads %s as %q, want one word", word, got)
		}
	}
}

func TestAPathIsNoFlag(t *testing.T) {
	for name, want := range map[string]string{"-rf": "./-rf", "-": "./-", "/a b": "'/a b'", "a/-b": "a/-b"} {
		if got := ShellPath(name); got != want {
			t.Errorf("ShellPath(%q) = %s, want %s", name, got, want)
		}
	}
}

package grub

import (
	"strings"
	"testing"
)

func TestArgumentsReachTheKernelOrAreRefused(t *testing.T) {
	for arg, want := range map[string]string{
		`memmap=4G$12G`:        `memmap=4G$12G`,
		`dyndbg="file x.c +p"`: `"dyndbg=file x.c +p"`,
		`"a=b c"`:              `"a=b c"`,
		`a=""`:                 `a=`,
		`a=b"c d"`:             "",
		`a="b c"d`:             "",
		`a="it's"`:             "",
		`a="b\c"`:              "",
		"a=\nboot":             "",
	} {
		words, err := Arguments([]string{arg})
		got := strings.TrimSpace(Boot{Devices: []string{""}, Args: words}.CommandLines()[0])
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%s: got %s, %v; want %s", arg, got, err, want)
		}
	}
}

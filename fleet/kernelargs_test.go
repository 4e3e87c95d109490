package fleet

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
)

func withArgs(args ...string) Entry {
	return Entry{Command: Put(Profile{Name: "p", Settings: Settings{KernelArgs: args}})}
}

func TestSpecialKernelArguments(t *testing.T) {
	for arg, want := range map[string]string{ // in the refusal
		"memmap=4G$12G":              "",
		`dyndbg="file x.c +p ; # '"`: "",
		`"acpi_osi=Windows 2012"`:    "",
		"ds=nocloud;s=http://a/?b&c": "",
		`memmap=4G\$12G`:             "only within double quotes",
		`a='b'`:                      "only within double quotes",
		`a="b" c`:                    "only within double quotes",
		`a="b`:                       "is closed",
		`a="${b}"`:                   "iPXE",
		"&&":                         "such as quiet",
		`""`:                         "such as quiet",
		"a=\"b\nc\"":                 "kernel argument",
		`"samara.ca=0"`:              "Samara sets",
	} {
		e := withArgs(arg)
		_, err := State{}.Apply(e, 1)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", arg, err, want)
		}
		if format, feature := e.Format(); (feature == "profile.kernel_args" && format == 5) != (err == nil) {
			t.Errorf("%s: format %d for %s; want 5 if, and only if, it is valid", arg, format, feature)
		}
	}
}

func TestOldEntriesCannotHaveSpecialKernelArguments(t *testing.T) {
	e := withArgs("memmap=4G$12G")
	if _, err := EncodeEntry(e, 4); !errors.Is(err, ErrFormat) {
		t.Errorf("encoded in format 4: %v, want ErrFormat", err)
	}
	b, err := EncodeEntry(e, 5)
	if err != nil {
		t.Fatal(err)
	}
	for format, want := range map[string]error{"4": ErrInvalid, "5": nil} {
		e, err := DecodeEntry(bytes.Replace(b, []byte(`"format":5`), []byte(`"format":`+format), 1), Format)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := (State{}).Apply(e, 1); !errors.Is(err, want) {
			t.Errorf("format %s: got %v, want %v", format, err, want)
		}
	}
}

func TestSplitListKeepsQuotes(t *testing.T) {
	got := SplitList(" a\tb=\"c  d\"e\r\nf=\"g h")
	if want := []string{"a", `b="c  d"e`, `f="g h`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

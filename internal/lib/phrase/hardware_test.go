package phrase

import (
	"strings"
	"testing"
)

func TestHardwareTextDropsPlaceholders(t *testing.T) {
	for given, want := range map[string]string{
		"To Be Filled By O.E.M.": "",
		" N/A\n":                 "",
		"<BAD INDEX>":            "",
		"FFFFFFFF":               "",
		"0000-0000":              "",
		"--":                     "",
		"0":                      "0",
		"00.00.00.00":            "00.00.00.00",
		"Unknown Inc":            "Unknown Inc",
		" R750 \x1b xa  ":        "R750 xa",
		"12345678901 345":        "12345678901",
	} {
		if got := HardwareText(given, 12); got != want {
			t.Errorf("HardwareText(%q) = %q, want %q", given, got, want)
		}
	}
}

func TestARepeatedSlotGetsANumberWithinTheLimit(t *testing.T) {
	slots := Slots{}
	var got []string
	for _, name := range []string{"PSU", "PSU #2", "PSU", "", "", "Backplane", "Backplane"} {
		got = append(got, slots.Take(name, 9))
	}
	if got, want := strings.Join(got, "|"), "PSU|PSU #2|PSU #3||#2|Backplane|Backpl #2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

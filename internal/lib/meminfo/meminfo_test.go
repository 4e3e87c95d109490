package meminfo

import (
	"strings"
	"testing"
)

func TestAShortageNamesItsCause(t *testing.T) {
	for text, c := range map[string]struct {
		want   Info
		remedy string
	}{
		"MemTotal: 79892 kB\nMemFree: 9000 kB\nMemAvailable: 30000 kB\nHugetlb: 0 kB\n": {
			Info{Total: 79892 << 10, Available: 30000 << 10}, "add RAM",
		},
		"MemTotal: 79892 kB\nMemAvailable: 0 kB\n": {Info{Total: 79892 << 10}, "add RAM"},
		// Pages of 1 GiB, of which the lines for the default size know nothing.
		"MemTotal: 4194304 kB\nMemAvailable: 9 kB\nHugePages_Total: 0\nHugepagesize: 2048 kB\nHugetlb: 3145728 kB\n": {
			Info{Total: 4 << 30, Available: 9 << 10, HugePages: 3 << 30}, "lower hugepages=",
		},
	} {
		if got, err := Parse(text); got != c.want || err != nil || !strings.Contains(got.Shortage(), c.remedy) {
			t.Errorf("%q: got %+v (%s), %v, want %+v", text, got, got.Shortage(), err, c)
		}
	}
	if _, err := Parse("MemTotal: 1 kB\n"); err == nil {
		t.Error("RAM of unknown size is taken for enough")
	}
}

func TestAMalformedValueIsMissing(t *testing.T) {
	for _, value := range []string{"many", "-1", "9223372036854775807"} {
		got, err := Parse("MemTotal: 16 kB\nMemAvailable: " + value + " kB\n")
		if got != (Info{Total: 16 << 10}) || err == nil {
			t.Errorf("%s: got %+v, %v, want only the total and an error", value, got, err)
		}
	}
	if _, err := Parse(""); err == nil {
		t.Error("an empty text is accepted")
	}
}

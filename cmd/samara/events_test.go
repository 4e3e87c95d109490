package main

import (
	"testing"
	"time"
)

func TestParseMoment(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.FixedZone("", 3600))
	for given, want := range map[string]string{
		"90m":                  "2026-03-10 10:30:00",
		"-2h":                  "2026-03-10 10:00:00",
		"7d":                   "2026-03-03 12:00:00",
		"1d12h":                "2026-03-09 00:00:00",
		"yesterday":            "2026-03-09 00:00:00",
		"08:15":                "2026-03-10 08:15:00",
		"2026-01-31":           "2026-01-31 00:00:00",
		"2026-01-31 14:30":     "2026-01-31 14:30:00",
		"2026-01-31 14:30:05":  "2026-01-31 14:30:05",
		"2026-01-31T14:30:00Z": "2026-01-31 15:30:00",
	} {
		got, err := parseMoment("--since", given, now)
		if got := got.In(now.Location()).Format(time.DateTime); err != nil || got != want {
			t.Errorf("%q: got %s, %v, want %s", given, got, err, want)
		}
	}
	for _, given := range []string{"5", "d", "1.5d", "--2h", "2026-02-30", "25:00", "soon"} {
		if got, err := parseMoment("--since", given, now); err == nil {
			t.Errorf("%q: got %s, want an error", given, got)
		}
	}
}

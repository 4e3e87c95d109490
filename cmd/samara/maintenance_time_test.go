package main

import (
	"testing"
	"time"
	_ "time/tzdata" // the machine may have no zones
)

func TestAFutureTimeIsReadInTheUsersZone(t *testing.T) {
	zone, err := time.LoadLocation("America/New_York")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2027, 1, 4, 12, 0, 0, 0, zone)
	for text, want := range map[string]string{
		"2d":                        "2027-01-06 17:00:00",
		"2027-03-02":                "2027-03-02 05:00:00",
		"2027-03-02 8:00":           "2027-03-02 13:00:00",
		"2027-03-02 08:00 UTC":      "2027-03-02 08:00:00",
		"2027-03-02T08:00:00+01:00": "2027-03-02 07:00:00",
		"2027-03-14 03:30":          "2027-03-14 07:30:00",
		"2027-03-14 02:30":          "",
		"2027-03-02 08:00 CET":      "",
	} {
		got, err := parseFuture("--at", text, now)
		if (err != nil) != (want == "") || err == nil && got.UTC().Format(time.DateTime) != want {
			t.Errorf("%s: got %s, %v, want %q", text, got.UTC(), err, want)
		}
	}
}

package fleet

import (
	"errors"
	"maps"
	"testing"
	"time"
)

func TestImagesRememberWhenVersionsWereSuperseded(t *testing.T) {
	add, stage, arm := addVersion("amd64", false), addVersion("amd64", true), addVersion("arm64", false)
	promote := func(version int) Command { return PromoteImage{Image: "os", Version: version} }
	for name, c := range map[string]struct {
		format   int
		commands []Command   // after version 1; the first is at second 1
		want     map[int]int // seconds by version
	}{
		"each import":            {18, []Command{add, add}, map[int]int{1: 1, 2: 2}},
		"a staged version":       {18, []Command{stage}, nil},
		"a skipped version":      {18, []Command{stage, stage, promote(3)}, map[int]int{1: 3, 2: 3}},
		"going back":             {18, []Command{add, add, promote(2)}, map[int]int{1: 1}},
		"going back and on":      {18, []Command{add, promote(1), promote(2)}, map[int]int{1: 3}},
		"promoting twice":        {18, []Command{add, promote(2)}, map[int]int{1: 1}},
		"two architectures":      {18, []Command{arm, arm}, map[int]int{2: 2}},
		"deleting the old one":   {18, []Command{add, DeleteImage{Image: "os", Version: 1}}, nil},
		"deleting the newer one": {18, []Command{add, DeleteImage{Image: "os", Version: 2, Force: true}}, nil},
		"a format that lacks it": {17, []Command{add}, nil},
	} {
		s := archState(t, c.format)
		for i, command := range c.commands {
			var err error
			if s, err = s.Apply(Entry{Command: command, At: time.Unix(int64(i+1), 0)}, s.Revision()+1); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		img, _ := s.Image("os")
		if !maps.EqualFunc(img.Superseded, c.want, func(at time.Time, n int) bool { return at.Unix() == int64(n) }) {
			t.Errorf("%s: got %v, want the seconds %v", name, img.Superseded, c.want)
		}
	}
}

func TestOutdatedAfterIsDaysOrADuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"": 0, "14d": 14 * 24 * time.Hour, "36h": 36 * time.Hour, "1h30m": 90 * time.Minute,
		"14": 0, "0": 0, "0d": 0, "d": 0, "-1h": 0, "-1d": 0, "1.5d": 0, "2w": 0, "999999999d": 0,
	} {
		l := Limits{OutdatedAfter: text}
		if got, err := l.MaxOutdated(), l.check(); got != want || errors.Is(err, ErrInvalid) != (want == 0 && text != "") {
			t.Errorf("%q: got %v, %v; want %v, or an error for none", text, got, err, want)
		}
	}
}

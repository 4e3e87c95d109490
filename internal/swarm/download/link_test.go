package download

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestUploadLimitsLowerTheExpectedSpeed(t *testing.T) {
	for name, c := range map[string]struct {
		link   int64
		limits fleet.Seeding
		want   int64
	}{
		"nothing is known":      {0, fleet.Seeding{}, 0},
		"no limit":              {100, fleet.Seeding{}, 100},
		"a limit of nodes":      {100, fleet.Seeding{NodeUpload: 7, OriginUpload: 200}, 7},
		"limits above the link": {100, fleet.Seeding{NodeUpload: 200, OriginUpload: 300}, 100},
		"an unknown link":       {0, fleet.Seeding{OriginUpload: 9}, 9},
	} {
		if got := ExpectedSpeed(c.link, c.limits); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

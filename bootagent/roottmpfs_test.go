package bootagent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/seeder"
)

func TestUnpackedImageIsSeededWhilePeersNeedIt(t *testing.T) {
	for name, tc := range map[string]struct{ uploads, want time.Duration }{
		"no peer":           {0, lingerQuiet},
		"a rack that boots": {3 * time.Minute, 3*time.Minute + lingerQuiet},
		"endless demand":    {time.Hour, lingerMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			noError(t, waitForPeers(t.Context(), func() (seeder.Progress, bool) {
				return seeder.Progress{Uploaded: int64(min(time.Since(began), tc.uploads))}, true
			}))
			if got := time.Since(began); got != tc.want {
				t.Errorf("%s: it is seeded for %s, want %s", name, got, tc.want)
			}
		})
	}
}

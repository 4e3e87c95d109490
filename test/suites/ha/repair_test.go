//go:build system && long

package ha

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestDamagedBlobIsFoundAndRepaired changes a byte of an image on one controller's disk. A minute after its start the
// controller verifies its blobs by itself.
func TestDamagedBlobIsFoundAndRepaired(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-repair")
	leader, others := leaderOf(t, s.form(t, 3)...)
	leader.samara(t, "image", "import", s.smallDebian(t), "debian")
	h := others[0]
	v, err := leader.Image(t.Context(), "debian")
	if err != nil {
		t.Fatal(err)
	}
	leader.holding(t, h, v.Blobs(), time.Now())
	h.Kill()
	flip(t, h.BlobPath(v.Root))
	h.serve(t)
	eventually(t, "the damaged blob to be whole", func() (bool, string) {
		err := h.lacks(v.Blobs())
		return err == nil, fmt.Sprint(err)
	})
	if found, err := h.LogSays("blob is corrupt"); err != nil || !found {
		t.Errorf("the log of %s does not say that a blob was damaged (%v)", h.Host.ID, err)
	}
	leader.holding(t, h, v.Blobs(), time.Now())
	eventually(t, "no problem to be left", func() (bool, string) {
		out := h.samara(t, "status")
		return !strings.Contains(out, "problem:"), out
	})
}

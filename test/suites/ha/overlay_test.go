//go:build system && long

package ha

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestTheLargestOverlayReachesAllControllers(t *testing.T) {
	heads := newSite(t, "samara-ha-overlay").form(t, 3)
	dir := t.TempDir()
	var blobs []fleet.Blob
	for i := range fleet.MaxOverlayFiles {
		content := fmt.Appendf(nil, "file %d\n", i)
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), content, 0o644); err != nil {
			t.Fatal(err)
		}
		blobs = append(blobs, fleet.Blob{Digest: sha256.Sum256(content), Size: int64(len(content))})
	}
	began := time.Now()
	heads[0].samara(t, "overlay", "import", dir, "many")
	t.Logf("the import took %s", time.Since(began))
	heads[2].Kill() // it loses the contents, and fetches them by itself
	if err := os.RemoveAll(filepath.Join(heads[2].Dir, "blobs")); err != nil {
		t.Fatal(err)
	}
	heads[2].serve(t)
	for _, h := range heads {
		eventually(t, h.Host.ID+" to hold all contents", func() (bool, string) {
			err := h.lacks(blobs)
			return err == nil, fmt.Sprint(err)
		})
	}
	exported := t.TempDir()
	heads[1].samara(t, "export", "--dir", exported)
	if got := heads[2].samara(t, "plan", "-f", exported); got != "nothing to change\n" {
		t.Errorf("the plan of an export: %s", got)
	}
}

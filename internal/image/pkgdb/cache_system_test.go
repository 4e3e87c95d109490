//go:build system

package pkgdb

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestCacheKeepsListsButNoErrors(t *testing.T) {
	dir := t.TempDir()
	pack := exec.CommandContext(t.Context(), "sh", "-ec", `mkdir -p root/lib/apk/db
		printf 'P:musl\nV:1.2.5-r0\n' >root/lib/apk/db/installed; mksquashfs root image -quiet -no-progress`)
	pack.Dir = dir
	var c Cache
	opened := 0
	open := func() (Blob, error) { opened++; return os.Open(filepath.Join(dir, "image")) }
	if got, err := c.List(fleet.Digest{1}, open); err == nil {
		t.Errorf("before the image exists: got %v, want an error", got)
	}
	if out, err := pack.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for range 2 {
		if got, err := c.List(fleet.Digest{1}, open); err != nil || len(got) != 1 || opened != 2 {
			t.Errorf("got %v, %v after %d reads; want musl after 2", got, err, opened)
		}
	}
}

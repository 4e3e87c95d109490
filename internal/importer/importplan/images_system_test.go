//go:build system

package importplan

import (
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/importer/migrate"
)

func TestImagesLackWhatIsMountedInTheirDirectories(t *testing.T) {
	files := map[string]string{"home/hidden": ""}
	for _, image := range []migrate.Image{warewulfImage(t, "4.6", "", files), xcatImage(t, "", files)} {
		home := filepath.Join(image.Path, "home")
		must(t, unix.Mount("none", home, "tmpfs", 0, ""))
		t.Cleanup(func() { must(t, unix.Unmount(home, unix.MNT_DETACH)) })
		writeFiles(t, home, map[string]string{"mia/thesis": ""})
		tree, left, err := ReadImage(t.Context(), image)
		must(t, err)
		if tree.Lookup("home") == nil || tree.Lookup("home/mia") != nil || !slices.Equal(left.Mounts, []string{"/home"}) {
			t.Errorf("%s: left out %+v, want an empty /home", image.Path, left)
		}
	}
}

//go:build system

package kmod

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/modules"
)

// TestSearchOrderIsThatOfDepmod removes the file that depmod takes, and asks again, until none is left.
func TestSearchOrderIsThatOfDepmod(t *testing.T) {
	const release, dist = "5.14.0-1.el9", "search updates extra built-in weak-updates\n"
	all := []string{"kernel/net/a.ko", "updates/dkms/a.ko", "extra/vendor/a.ko", "weak-updates/vendor/a.ko"}
	for name, c := range map[string]struct {
		config map[string]string
		files  []string
	}{
		"the default":      {nil, all[:2]},
		"Enterprise Linux": {map[string]string{"etc/depmod.d/dist.conf": dist}, all},
		"overrides": {map[string]string{
			"lib/depmod.d/dist.conf":   dist,
			"etc/depmod.d/vendor.conf": "override a 5.14.* weak-updates/vendor\noverride a 4.18.* extra/vendor\n",
		}, all},
		"files of several directories": {map[string]string{
			"etc/depmod.d/b.conf": "search extra \\\n  built-in\n",
			"lib/depmod.d/b.conf": dist,
			"lib/depmod.d/a.conf": "# first\nsearch weak-updates\n",
			"run/depmod.d/c.conf": "search updates\n",
		}, all},
	} {
		t.Run(name, func(t *testing.T) {
			root, dir := t.TempDir(), "lib/modules/"+release
			write := func(name string, content []byte) {
				name = filepath.Join(root, name)
				if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, content, 0o644)); err != nil {
					t.Fatal(err)
				}
			}
			for name, text := range c.config {
				write(name, []byte(text))
			}
			for _, name := range c.files {
				write(filepath.Join(dir, name), modules.File(t, name, "license=GPL"))
			}
			args := []string{"-b", root, release}
			for _, parent := range configParents {
				args = append(args, "-C", filepath.Join(root, parent, "depmod.d"))
			}
			for range c.files {
				if out, err := exec.CommandContext(t.Context(), "depmod", args...).CombinedOutput(); err != nil {
					t.Fatalf("depmod: %v: %s", err, out)
				}
				k, err := Open(os.DirFS(root), dir, release, nil)
				if err != nil {
					t.Fatal(err)
				}
				want := k.listed["a"].file
				if got := k.found["a"]; got[0] != want {
					t.Fatalf("got %q, and depmod takes %q", got, want)
				}
				if err := os.Remove(filepath.Join(root, dir, want)); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

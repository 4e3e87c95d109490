//go:build system

package selinux

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestLabelsAreThoseOfLibselinux(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file_contexts")
	for suffix, text := range testRules {
		if err := os.WriteFile(file+suffix, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	x := loadRules(t, testRules)
	kinds := map[fs.FileMode]string{
		0: "file", fs.ModeDir: "dir", fs.ModeSymlink: "lnk_file",
		fs.ModeDevice: "blk_file", fs.ModeDevice | fs.ModeCharDevice: "chr_file",
	}
	for _, c := range testLabels {
		out, err := exec.Command("matchpathcon", "-N", "-n", "-f", file, "-m", kinds[c.kind], c.name).CombinedOutput()
		if err != nil {
			t.Fatalf("matchpathcon, of the package selinux-utils: %v: %s", err, out)
		}
		want := strings.TrimPrefix(strings.TrimSpace(string(out)), "<<none>>")
		if got := x.lookup(c.name, c.kind); got != want {
			t.Errorf("%q, %v: got %q, and from libselinux %q", c.name, c.kind, got, want)
		}
	}
}

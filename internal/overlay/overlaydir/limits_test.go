package overlaydir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// sparse makes files of that size, whose names have their number in them.
func sparse(format string, n int, size int64) func(dir string) error {
	return func(dir string) (err error) {
		for i := 0; i < n && err == nil; i++ {
			name := filepath.Join(dir, fmt.Sprintf(format, i))
			err = errors.Join(os.WriteFile(name, nil, 0o644), os.Truncate(name, size))
		}
		return err
	}
}

func TestScanRefusesWhatNoOverlayCanHave(t *testing.T) {
	for name, c := range map[string]struct {
		make func(dir string) error
		says string
	}{
		"a large file":      {sparse("f%d", 1, 16<<20+1), "/f0: it has 17 MiB, at most 16 in an overlay; put it into the"},
		"a large template":  {sparse("f%d.ww", 1, 1<<20+1), "/f0.ww: it has 2 MiB, at most 1 in a template"},
		"many large files":  {sparse("f%d", 9, 16<<20), "/f2: with it there are more than 40 MiB"},
		"many files":        {sparse("f%04d", 4097, 0), "/f4096: with it there are more than 4096 files"},
		"a name in Latin-1": {sparse("f%d\xe4", 1, 0), "UTF-8"},
		"a FIFO":            {func(dir string) error { return syscall.Mkfifo(dir+"/f", 0o600) }, "/f: neither a file"},
		"a template that is a link to a device": {
			func(dir string) error { return os.Symlink("/dev/zero", dir+"/f.ww") }, "/f.ww: neither a file",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, c.make(dir))
			if _, err := Scan(dir, Filter{}); !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), c.says) {
				t.Errorf("got %v, want %q", err, c.says)
			}
		})
	}
}

func TestAnEndlessStreamIsRefused(t *testing.T) {
	if _, err := ReadFile("/dev/zero", "/f"); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("got %v, want %v", err, fleet.ErrInvalid)
	}
}

func TestAFileThatChangesAfterTheScanIsRefused(t *testing.T) {
	for name, change := range map[string]func(name string) error{
		"it grows":          func(name string) error { return os.Truncate(name, 1<<30) },
		"it becomes a FIFO": func(name string) error { return errors.Join(os.Remove(name), syscall.Mkfifo(name, 0o600)) },
	} {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{"f": "small"})
		tree, err := Scan(dir, Filter{})
		must(t, errors.Join(err, change(dir+"/f")))
		if err := tree.Read(); !errors.Is(err, fleet.ErrInvalid) {
			t.Errorf("%s: got %v, want %v", name, err, fleet.ErrInvalid)
		}
	}
}

func TestCheckChangeBindsOnlyWhatIsNew(t *testing.T) {
	overlay := func(files ...fleet.OverlayFile) fleet.Overlay { return fleet.Overlay{Name: "site", Files: files} }
	small, large := overlay(fleet.OverlayFile{Path: "/a"}), overlay(fleet.OverlayFile{Path: "/a", Size: MaxContents + 1})
	belowFile := overlay(fleet.OverlayFile{Path: "/a"}, fleet.OverlayFile{Path: "/a/b/c"})
	for name, c := range map[string]struct {
		before, after fleet.Overlay
		want          error
	}{
		"it grows too large":       {small, large, fleet.ErrInvalid},
		"it was too large":         {large, large, nil},
		"a new file below a file":  {small, belowFile, fleet.ErrInvalid},
		"an old file below a file": {belowFile, belowFile, nil},
	} {
		if got := CheckChange(c.before, c.after); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestAFullDiskLeavesTheOldFileAndNoOther(t *testing.T) {
	type writer func(string, os.FileMode, func(io.Writer) error) error
	for function, write := range map[string]writer{"Write": Write, "Replace": Replace} {
		dir := filepath.Join(t.TempDir(), "new")
		name := filepath.Join(dir, "key")
		if err := WriteFile(name, []byte("old"), 0o600); err != nil {
			t.Fatal(err)
		}
		err := write(name, 0o600, func(w io.Writer) error {
			_, err := io.WriteString(w, "half")
			return errors.Join(err, syscall.ENOSPC)
		})
		got, _ := os.ReadFile(name)
		if !errors.Is(err, syscall.ENOSPC) || string(got) != "old" || !slices.Equal(filesIn(t, dir), []string{"key"}) {
			t.Errorf("%s: got %v, the content %q and the files %q", function, err, got, filesIn(t, dir))
		}
	}
}

func TestWriteFileKeepsSecretsPrivate(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	if err := WriteFile(dir+"/key", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]os.FileMode{dir: os.ModeDir | 0o700, dir + "/key": 0o600} {
		if info, err := os.Stat(name); err != nil || info.Mode() != want {
			t.Errorf("%s: got %+v, %v; want the mode %s", name, info, err, want)
		}
	}
}

func TestReplaceLeavesALinkAlone(t *testing.T) {
	name := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("elsewhere", name); err != nil {
		t.Fatal(err)
	}
	err := Replace(name, 0o600, func(io.Writer) error { return nil })
	if target, _ := os.Readlink(name); !errors.Is(err, fleet.ErrInvalid) || target != "elsewhere" {
		t.Errorf("got %v and a link to %q, want fleet.ErrInvalid and the old link", err, target)
	}
}

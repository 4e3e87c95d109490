package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func filesIn(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestIncompleteFileHasNoName(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "backup")
	for _, content := range []string{"first", "second"} {
		before := filesIn(t, dir)
		err := Replace(name, 0o600, func(w io.Writer) error {
			if got := filesIn(t, dir); !slices.Equal(got, before) {
				t.Errorf("a kill would leave %q, want %q", got, before)
			}
			_, err := io.WriteString(w, content)
			return err
		})
		if got, _ := os.ReadFile(name); err != nil || string(got) != content {
			t.Errorf("got %q, %v; want %q", got, err, content)
		}
	}
}

func TestNamedIncompleteFilesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, incompletePrefix+"killed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	replace := func(name string, write func(io.Writer) error) error {
		name = filepath.Join(dir, name)
		return replaceWith(func(string) *os.File { return nil }, name, 0o600,
			func(w io.Writer) (string, error) { return name, write(w) })
	}
	err := replace("outer", func(io.Writer) error { // the others must leave this file alone
		if replace("failed", func(io.Writer) error { return io.ErrUnexpectedEOF }) == nil {
			return errors.New("a failed write succeeded")
		}
		return replace("inner", func(io.Writer) error { return nil })
	})
	if got, want := filesIn(t, dir), []string{"inner", "outer"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestAbandonedScratchDirectoriesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	if err := os.MkdirAll(filepath.Join(dir, scratchPrefix+"killed", "content"), 0o700); err != nil {
		t.Fatal(err)
	}
	var want []string
	for range 2 {
		scratch, remove, err := ScratchDir()
		if err != nil {
			t.Fatal(err)
		}
		defer remove()
		want = append(want, filepath.Base(scratch))
	}
	if slices.Sort(want); !slices.Equal(filesIn(t, dir), want) {
		t.Errorf("got %q, want those in use: %q", filesIn(t, dir), want)
	}
}

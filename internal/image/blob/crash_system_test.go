//go:build system

package blob

import (
	"io"
	"strings"
	"testing"
)

func TestLackOfInodesIsNamed(t *testing.T) {
	dir := t.TempDir()
	c, out := startProgram(t, "no inodes", dir)
	b, err := io.ReadAll(out)
	must(t, err)
	must(t, c.Wait())
	want := "<nil>\nno space left on device: all 20 inodes are in use, as df -i shows: delete files on the file system of " + dir + ", or an image: samara image delete IMAGE:VERSION\n"
	if string(b) != want {
		t.Errorf("got\n%s\nwant\n%s", b, want)
	}
}

func TestFullDiskIsOneLineAndLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	c, out := startProgram(t, "full disk", dir)
	b, err := io.ReadAll(out)
	must(t, err)
	must(t, c.Wait())
	// What is left: the blob that fitted, its sums, and an empty tmp.
	want := "true: write blob: write " + dir + "/tmp/file-*: no space left on device: delete files on the file system of " + dir +
		", or an image: samara image delete IMAGE:VERSION\n64\n69\n3\n"
	first, rest, _ := strings.Cut(string(b), "file-")
	_, rest, _ = strings.Cut(rest, ":")
	if got := first + "file-*:" + rest; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

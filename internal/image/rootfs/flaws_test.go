package rootfs

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// mapFS returns the files that treeWith takes.
func mapFS(files map[string]string) fstest.MapFS {
	root := fstest.MapFS{}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text)}
		if target, ok := strings.CutPrefix(text, "-> "); ok {
			root[name] = &fstest.MapFile{Data: []byte(target), Mode: fs.ModeSymlink}
		}
	}
	return root
}

// flawsWith returns the flaws of a tree with some files. It fails unless the tree's excerpt has the same ones.
func flawsWith(t *testing.T, files map[string]string) (texts []string) {
	t.Helper()
	excerpt, err := Excerpt(mapFS(files))
	must(t, err)
	part, err := ParseExcerpt(excerpt)
	must(t, err)
	flaws := treeWith(t, files).Flaws()
	if got := part.Flaws(); !slices.Equal(got, flaws) {
		t.Errorf("the excerpt of %q has the flaws %q, want %q", files, got, flaws)
	}
	for _, f := range flaws {
		texts = append(texts, f.String())
	}
	return texts
}

func TestAnExcerptHasTheFlawsOfItsImage(t *testing.T) {
	type files = map[string]string
	large := strings.Repeat("x", MaxInspected+1)
	for want, image := range map[string]files{
		"has no policy":      {"etc/selinux/config": "SELINUX=enforcing\n"},
		"sets no mode":       {"etc/selinux/config": "-> ../../opt/mode", "opt/mode": "SELINUX=on\n"},
		"cannot start conta": {"usr/bin/kubelet": large, "usr/sbin": "-> bin", "usr/bin/containerd": "x"},
		"k3s-agent.service":  {"usr/local": "-> /var/local", "var/local/bin/k3s": large},
		"caches of one":      {"var/lib/sss/db/cache_a.ldb": large, "etc/fstab": "-> fstab"},
	} {
		if got := flawsWith(t, image); !strings.Contains(strings.Join(got, "\n"), want) {
			t.Errorf("got %q, want a flaw with %q", got, want)
		}
	}
}

func TestAnExcerptLeavesOutWhatNoCheckReads(t *testing.T) {
	excerpt, err := Excerpt(mapFS(map[string]string{"etc/systemd/system/all": "-> /", "opt/data": "unread"}))
	if err != nil || bytes.Contains(excerpt, []byte("unread")) {
		t.Errorf("got %q, %v; want an excerpt without /opt/data", excerpt, err)
	}
}

// A failingFS cannot tell whether it has a file.
type failingFS struct{ fstest.MapFS }

func (failingFS) Lstat(string) (fs.FileInfo, error) { return nil, fs.ErrPermission }

func TestAnUnreadableImageHasNoExcerpt(t *testing.T) {
	if _, err := Excerpt(failingFS{}); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("got %v, want the error of the filesystem", err)
	}
}

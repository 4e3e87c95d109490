package main

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/samara-hpc/samara/test/lab"
)

// imageSize is the size of the files in the image.
const imageSize = 1e9

// push pushes an image of a bootable Debian, and as much of this machine's /usr as is missing to imageSize in a second layer. It
// also unpacks both, and returns the size of the files.
func (b *bench) push(ctx context.Context) (int64, error) {
	base, err := lab.Rootfs(ctx, lab.CacheDir(), func(format string, args ...any) { fmt.Printf(format+"\n", args...) })
	if err != nil {
		return 0, err
	}
	info, err := os.Stat(base)
	if err != nil {
		return 0, err
	}
	more := b.path("more.tar")
	added, err := packUsr(more, imageSize-info.Size())
	if err != nil {
		return 0, err
	}
	var layers []v1.Layer
	if err := os.Mkdir(b.path("files"), 0o755); err != nil {
		return 0, err
	}
	for _, file := range []string{base, more} {
		l, err := tarball.LayerFromFile(file)
		if err != nil {
			return 0, err
		}
		layers = append(layers, l)
		if out, err := exec.CommandContext(ctx, "tar", "-xpf", file, "-C", b.path("files"), "--xattrs", "--xattrs-include=*").CombinedOutput(); err != nil {
			return 0, fmt.Errorf("tar: %w: %s", err, out)
		}
	}
	i, err := mutate.AppendLayers(empty.Image, layers...)
	if err != nil {
		return 0, err
	}
	ref, err := name.ParseReference(strings.TrimPrefix(b.image, "docker://"))
	if err != nil {
		return 0, err
	}
	return info.Size() + added, remote.Write(ref, i, remote.WithContext(ctx))
}

// packUsr writes regular files of /usr to a tar until they have size bytes, and returns how many they have.
func packUsr(file string, size int64) (int64, error) {
	out, err := os.Create(file)
	if err != nil {
		return 0, err
	}
	defer out.Close()
	w := tar.NewWriter(out)
	var added int64
	err = filepath.WalkDir("/usr", func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		if added >= size {
			return filepath.SkipAll
		}
		n, err := packFile(w, path)
		added += n
		return err
	})
	if err != nil {
		return 0, err
	}
	if err := w.Close(); err != nil {
		return 0, err
	}
	return added, out.Close()
}

func packFile(w *tar.Writer, path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	h, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return 0, err
	}
	h.Name = "opt/more" + path
	if err := w.WriteHeader(h); err != nil {
		return 0, err
	}
	return io.Copy(w, f)
}

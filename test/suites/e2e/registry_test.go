//go:build system && long

package e2e

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"log"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sys/unix"
)

// canReadAll is the extended attribute of a program with the capability CAP_DAC_READ_SEARCH (struct vfs_cap_data in linux/capability.h).
const canReadAll = "\x01\x00\x00\x02\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"

// A layerFile is an entry of a layer, a regular file unless it has another type.
type layerFile struct {
	name, text, link string
	kind             byte
	mode             int64
	xattrs           map[string]string
}

// subtleLayers are two layers in which a merge can go wrong. They change only /opt/layers, and remove a file of Debian.
func subtleLayers(t *testing.T) [][]layerFile {
	t.Helper()
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Fatal(err)
	}
	return [][]layerFile{{
		{name: "opt/layers/", kind: tar.TypeDir, mode: 0o755},
		{name: "opt/layers/cat", text: string(busybox), mode: 0o755, xattrs: map[string]string{"security.capability": canReadAll}},
		{name: "opt/layers/setuid", text: "x", mode: 0o4755, xattrs: map[string]string{"user.note": "a\x00b"}},
		{name: "opt/layers/one", text: "old", mode: 0o600},
		{name: "opt/layers/two", link: "opt/layers/one", kind: tar.TypeLink},
		{name: "opt/layers/three", link: "opt/layers/one", kind: tar.TypeLink},
		{name: "opt/layers/gone", text: "x", mode: 0o644},
		{name: "opt/layers/opaque/", kind: tar.TypeDir, mode: 0o700},
		{name: "opt/layers/opaque/below", text: "x", mode: 0o644},
		{name: "opt/layers/null", kind: tar.TypeChar, mode: 0o666},
	}, {
		{name: "opt/layers/one", text: "new", mode: 0o644},
		{name: "opt/layers/four", link: "opt/layers/two", kind: tar.TypeLink},
		{name: "opt/layers/.wh.gone"},
		{name: "opt/layers/opaque/", kind: tar.TypeDir, mode: 0o755},
		{name: "opt/layers/opaque/.wh..wh..opq"},
		{name: "opt/layers/opaque/above", text: "y", mode: 0o644},
		{name: "usr/bin/.wh.dpkg"},
	}}
}

// pushDebian starts a registry on the controller's host and returns the name of an image in it: the root filesystem in a tar, under
// subtleLayers.
func (s *scene) pushDebian(t *testing.T, base string) string {
	t.Helper()
	var l net.Listener
	if err := s.controller.Host.Do(func() (err error) {
		l, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })

	files := []string{base}
	for i, layer := range subtleLayers(t) {
		file := filepath.Join(s.dir, fmt.Sprintf("layer%d.tar", i))
		if err := os.WriteFile(file, layerTar(t, layer), 0o600); err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	image := empty.Image
	for _, file := range files {
		layer, err := tarball.LayerFromFile(file, tarball.WithCompressedCaching)
		if err != nil {
			t.Fatal(err)
		}
		if image, err = mutate.AppendLayers(image, layer); err != nil {
			t.Fatal(err)
		}
	}
	ref, err := name.ParseReference(l.Addr().String() + "/debian:12")
	if err != nil {
		t.Fatal(err)
	}
	dial := &http.Transport{DialContext: s.controller.Host.Dial}
	defer dial.CloseIdleConnections()
	if err := remote.Write(ref, image, remote.WithTransport(dial)); err != nil {
		t.Fatal(err)
	}
	return "docker://" + ref.String()
}

func layerTar(t *testing.T, files []layerFile) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files {
		h := &tar.Header{Name: f.name, Linkname: f.link, Typeflag: f.kind, Mode: f.mode, Size: int64(len(f.text)), PAXRecords: map[string]string{}}
		if f.kind == tar.TypeChar {
			h.Devmajor, h.Devminor = 1, 3
		}
		for xattr, value := range f.xattrs {
			h.PAXRecords["SCHILY.xattr."+xattr] = value
		}
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, f.text); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// rootIsTheRegistrys compares the image that n1 runs with what skopeo and umoci make of the one in the registry, file by file.
func (s *scene) rootIsTheRegistrys(t *testing.T) {
	dir := t.TempDir()
	want, got := filepath.Join(dir, "want"), filepath.Join(dir, "got")
	for _, command := range [][]string{
		{"skopeo", "--insecure-policy", "copy", "-q", "--src-tls-verify=false", s.sources[debian], "oci:" + dir + "/oci:debian"},
		{"umoci", "raw", "unpack", "--image", dir + "/oci:debian", want},
		{"unsquashfs", "-no-progress", "-quiet", "-dest", got, s.controller.BlobPath(s.images[debian].Root)},
	} {
		if _, err := s.controller.Host.Output(t.Context(), command[0], command[1:]...); err != nil {
			t.Fatal(err)
		}
	}
	wanted, stored := list(t, want), list(t, got)
	if len(wanted) < 5000 {
		t.Errorf("umoci unpacked %d files, want all of Debian", len(wanted))
	}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if stored[name] != wanted[name] {
			t.Errorf("%s is %q in the image, want %q", name, stored[name], wanted[name])
		}
		delete(stored, name)
	}
	if len(stored) > 0 {
		t.Errorf("only in the image: %v", stored)
	}
}

// list describes every file below a directory: all that a root filesystem says about it.
func list(t *testing.T, root string) map[string]string {
	t.Helper()
	files, inodes := map[string]string{}, map[uint64]string{}
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(path, root)
		for _, mountPoint := range []string{"/dev/", "/proc/", "/run/", "/sys/", "/tmp/"} { // Samara leaves out what is in them
			if strings.HasPrefix(name, mountPoint) {
				return nil
			}
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return err
		}
		text := fmt.Sprintf("mode %o owner %d:%d device %d time %d", st.Mode, st.Uid, st.Gid, st.Rdev, st.Mtim.Sec)
		for _, xattr := range []string{"security.capability", "user.note"} {
			value := make([]byte, 100)
			if n, err := unix.Lgetxattr(path, xattr, value); err == nil {
				text += fmt.Sprintf(" %s=%q", xattr, value[:n])
			}
		}
		switch {
		case e.Type().IsRegular():
			content, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			if inodes[st.Ino] == "" {
				inodes[st.Ino] = name
			}
			text += fmt.Sprintf(" %d bytes %x like %s", len(content), sha256.Sum256(content), inodes[st.Ino])
		case e.Type()&fs.ModeSymlink != 0:
			target, err := os.Readlink(path)
			if err != nil {
				return err
			}
			text += " to " + target
		}
		files[name] = text
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// layersWork looks at the files of subtleLayers on a node.
func (s *scene) layersWork(t *testing.T) {
	for command, want := range map[string]string{
		"runuser -u nobody -- /opt/layers/cat /etc/shadow | grep -o ^root:":    "root:", // by its capability
		"cd /opt/layers; cat one two three four":                               "newoldoldold",
		"stat -c '%a %u %h' /opt/layers/setuid /opt/layers/two":                "4755 0 1\n600 0 3",
		"ls /opt/layers/opaque; ls /opt/layers/gone /usr/bin/dpkg 2>/dev/null": "above",
	} {
		if got := s.in(t, n1, command+" || true"); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

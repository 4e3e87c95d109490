//go:build system

package controller

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/seeder"
)

// writeRoot writes the least root filesystem that boots with kernels of these releases. Their drivers are built in, but for those
// of a release that ends in "-torn", whose files are missing.
func writeRoot(t *testing.T, releases ...string) string {
	t.Helper()
	root := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o755))
	}
	write("sbin/init", "init")
	for _, r := range releases {
		kernel := make([]byte, 4096) // Documentation/arch/x86/boot.rst
		copy(kernel[0x202:], "HdrS")
		kernel[0x236] = 1
		binary.LittleEndian.PutUint16(kernel[0x20e:], 0x800)
		copy(kernel[0xa00:], r+" (builder@host)")
		write("boot/vmlinuz-"+r, string(kernel))
		list, drivers := "modules.builtin", "squashfs.ko\noverlay.ko\nloop.ko\n"
		if strings.HasSuffix(r, "-torn") {
			list, drivers = "modules.dep", "squashfs.ko:\noverlay.ko:\nloop.ko:\n"
		}
		write("lib/modules/"+r+"/modules.dep", "")
		write("lib/modules/"+r+"/"+list, drivers)
	}
	return root
}

func TestAnImportReusesTheBlocksOfEveryImage(t *testing.T) {
	s := newScene(t, 1)
	a := s.heads[0]
	a.agent = func(string) (initramfs.Programs, error) { return programsWith("agent"), nil }
	dir, large := writeRoot(t, "6.1.0"), make([]byte, 1<<20)
	_, _ = rand.Read(large) // it never fails
	must(t, os.WriteFile(filepath.Join(dir, "large"), large, 0o644))
	for _, c := range []struct{ name, want string }{{"i", ""}, {"i", "99%"}, {"another", "99%"}} {
		root, err := rootfs.ReadDirectory(t.Context(), dir)
		must(t, err)
		var tar bytes.Buffer
		must(t, root.WriteTar(&tar))
		reused := ""
		v, err := a.Import(t.Context(), api.ImportRequest{Name: c.name, Tar: &tar}, func(p api.Progress) {
			if share, _, ok := strings.Cut(p.Note, " of the image was reused"); ok {
				reused = share
			}
		})
		must(t, err)
		if reused != c.want {
			t.Errorf("%s:%d: got %q reused, want %q", c.name, v.Number, reused, c.want)
		}
		content, err := a.blobs.ReadSmall(v.Root)
		must(t, err)
		want, err := seeder.MakeInfo(bytes.NewReader(content), v.Root.Size)
		must(t, err)
		if got, err := a.blobs.ReadSmall(v.Torrent); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s:%d: its torrent is not that of its root: %v", c.name, v.Number, err)
		}
	}
}

func TestAnImportTakesEveryKernel(t *testing.T) {
	program := "agent"
	s := newScene(t, 3)
	a := s.heads[0]
	a.agent = func(string) (initramfs.Programs, error) { return programsWith(program), nil }
	var warnings []string
	root, err := rootfs.ReadDirectory(t.Context(), writeRoot(t, "6.1.0", "6.12.0", "6.13.0-rt", "5.14.0-torn"))
	must(t, err)
	var tar bytes.Buffer
	must(t, root.WriteTar(&tar))
	_, err = a.Import(t.Context(), api.ImportRequest{Name: "i", Tar: &tar}, func(p api.Progress) {
		if p.Warning != "" {
			warnings = append(warnings, p.Warning)
		}
	})
	must(t, err)
	v := s.version(t)
	if got := releasesOf(v); !slices.Equal(got, []string{"6.12.0", "6.1.0", "6.13.0-rt"}) {
		t.Errorf("got kernels %q, want the three that have their drivers", got)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "5.14.0-torn") {
		t.Errorf("got %q, want one warning, of the kernel that is left out", warnings)
	}
	for _, h := range s.heads {
		for _, b := range v.Blobs() {
			must(t, h.blobs.Verify(t.Context(), b.Digest))
		}
	}

	program = "agent of the next release"
	must(t, a.refreshKernels(t.Context(), "i", v))
	for at, now := range s.version(t).ByKernel() {
		if was := v.ByKernel()[at]; now.Initramfs == was.Initramfs || now.Agent != programsWith(program).Digest() || now.Kernel != was.Kernel {
			t.Errorf("kernel %s still has the former agent", now.KernelRelease)
		}
	}
}

func releasesOf(v fleet.ImageVersion) []string {
	var names []string
	for _, one := range v.ByKernel() {
		names = append(names, one.KernelRelease)
	}
	return names
}

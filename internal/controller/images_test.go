//go:build system

package controller

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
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
	"github.com/samara-hpc/samara/test/fakes/statetest"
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

// An olderStore is a cluster of format 2. Like raftstore, it raises the format for an entry that needs it, unless a
// controller has not been upgraded.
type olderStore struct {
	copyOfBook
	upgrading bool
}

func (s olderStore) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	if format, feature := e.Format(); format > s.State().Format() {
		if s.upgrading {
			return 0, fmt.Errorf("%s %w", feature, fleet.ErrFormat)
		}
		if _, err := s.Store.Propose(ctx, fleet.Entry{Command: fleet.SetFormat{Format: format}}); err != nil {
			return 0, err
		}
	}
	return s.Store.Propose(ctx, e)
}

func TestFindingsOfAnImport(t *testing.T) {
	const library = "usr/lib64/libcuda.so.570.86.15"
	for name, c := range map[string]struct {
		file             string
		upgrading        bool
		warnings         []string
		findings, format int
	}{
		"no GPU software": {"etc/motd", false, nil, 0, 2},
		"they raise the format": {
			library, false, []string{"lacks the module nvidia", "lacks libnvidia-ml", "format from 2 to 3"}, 2, 3,
		},
		"in a rolling upgrade": {
			library, true, []string{"dkms autoinstall -k 6.1.0", "lacks libnvidia-ml", "are not kept"}, 0, 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 1)
			cluster, _ := s.State().Cluster()
			cluster.Format, cluster.Revision = 2, 0
			store := olderStore{copyOfBook{&statetest.Store{}, true}, c.upgrading}
			_, err := store.Store.Propose(t.Context(), fleet.Entry{Command: &fleet.InitCluster{Cluster: cluster}})
			must(t, err)
			images := s.heads[0].images
			images.store = store

			dir := writeRoot(t, "6.1.0")
			must(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(c.file)), 0o755))
			must(t, os.WriteFile(filepath.Join(dir, c.file), nil, 0o644))
			root, err := rootfs.ReadDirectory(t.Context(), dir)
			must(t, err)
			var tar bytes.Buffer
			must(t, root.WriteTar(&tar))
			var warnings []string
			v, err := images.Import(t.Context(), api.ImportRequest{Name: "i", Tar: &tar}, func(p api.Progress) {
				if p.Warning != "" {
					warnings = append(warnings, p.Warning)
				}
			})
			must(t, err)
			if format := store.State().Format(); len(v.Findings) != c.findings || format != c.format {
				t.Errorf("got findings %v at format %d, want %d at format %d", v.Findings, format, c.findings, c.format)
			}
			if len(warnings) != len(c.warnings) {
				t.Fatalf("got warnings %q, want %q", warnings, c.warnings)
			}
			for at, want := range c.warnings {
				if !strings.Contains(warnings[at], want) {
					t.Errorf("got warning %q, want %q", warnings[at], want)
				}
			}
		})
	}
}

//go:build system

package image

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/samara-hpc/samara/internal/image/blob"
)

func wantOneLine(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one line with %q", err, part)
	}
}

func flipped(b []byte, at int) []byte {
	b = slices.Clone(b)
	b[at] ^= 1
	return b
}

func TestWhatCannotBeImported(t *testing.T) {
	boot := bootable()
	dep := func(text string) []tarFile {
		return append(without(boot, "modules.dep"), tarFile{name: "usr/lib/modules/" + testRelease + "/modules.dep", text: text})
	}
	kernel := func(b []byte) []tarFile {
		return append(without(boot, "vmlinuz"), tarFile{name: "boot/vmlinuz-" + testRelease, text: string(b)})
	}
	old := bzImage(testRelease)
	old[0x236] = 0
	files := func(files ...tarFile) []byte { return ordered(t, files) }
	raw := func(more ...tarFile) []byte {
		return append(ordered(t, boot)[:len(ordered(t, boot))-1024], makeTar(t, more)...) // in place of the mark of the end
	}
	noCompression := tarFile{name: "boot/config-" + testRelease, text: "#\n# CONFIG_SQUASHFS_ZSTD is not set\n"}
	whole := ordered(t, boot)
	for name, c := range map[string]struct {
		tar  []byte
		want string
	}{
		"nothing":               {nil, "the tar ends early"},
		"no files":              {makeTar(t, nil), "there is nothing to import"},
		"no tar":                {[]byte(strings.Repeat("a text that is no tar. ", 100)), "this is no tar archive"},
		"damaged header":        {flipped(whole, 512+5), "damaged"},
		"no end":                {whole[:len(whole)-1024], "the tar ends early"},
		"half":                  {whole[:len(whole)/2], "the tar ends early"},
		"no init":               {files(without(boot, "usr/sbin/init")...), "no init at /sbin/init"},
		"init leads nowhere":    {files(without(boot, "systemd/systemd")...), "no init at /sbin/init"},
		"no kernel":             {files(without(boot, "vmlinuz")...), "no kernel in /boot"},
		"no modules":            {files(without(boot, "modules.dep")...), "has no /lib/modules/" + testRelease + "/modules.dep"},
		"no squashfs driver":    {files(dep("kernel/fs/overlayfs/overlay.ko:\nkernel/x/nosquashfs.ko: y/squashfs.konfig\n")...), "no squashfs driver"},
		"no overlay driver":     {files(dep("kernel/fs/squashfs/squashfs.ko:\n")...), "no overlay driver"},
		"no loop driver":        {files(without(boot, "modules.builtin")...), "no loop driver"},
		"no compression at all": {files(append(boot, noCompression)...), "can read no squashfs"},
		"kernel of 32 bits":     {files(kernel(old)...), "32-bit"},
		"kernel of a text":      {files(kernel([]byte("not a kernel"))...), "no Linux kernel"},
		"kernel misnamed":       {files(kernel(bzImage("5.4.0"))...), "is kernel 5.4.0, which has no modules"},
		"out of the image":      {raw(tarFile{name: "../etc/passwd", text: "x"}), "leads out of the image"},
		"link out of the image": {raw(tarFile{name: "a", flag: tar.TypeLink, link: "../../etc/passwd"}), "leads out of the image"},
		"link to nothing":       {raw(tarFile{name: "a", flag: tar.TypeLink, link: "b"}), "does not come before it"},
		"link to a directory":   {raw(tarFile{name: "a", flag: tar.TypeLink, link: "usr"}), "is no file before it"},
		"file twice":            {raw(tarFile{name: "etc/hostname", text: "b"}), `"etc/hostname" is there twice`},
		"directory twice":       {raw(tarFile{name: "etc", flag: tar.TypeDir}), `"etc" is there twice`},
		"no directory":          {raw(tarFile{name: "a/b", text: "b"}), "does not come after the directory"},
		"below a file":          {raw(tarFile{name: "etc/hostname/x", text: "b"}), "does not come after the directory"},
		"below a symlink":       {raw(tarFile{name: "lib/x", text: "b"}), "does not come after the directory"},
		"name too long":         {raw(tarFile{name: strings.Repeat("x", 256), text: "b"}), "a name may have 255"},
		"path too long":         {raw(tarFile{name: strings.Repeat("x/", 2100) + "x", text: "b"}), "it may have 4095"},
		"root last":             {raw(tarFile{name: "./", flag: tar.TypeDir}), "does not come first"},
	} {
		t.Run(name, func(t *testing.T) {
			store := openStore(t)
			_, err := Import(t.Context(), store, bytes.NewReader(c.tar), Options{})
			wantOneLine(t, err, c.want)
			wantEmpty(t, store)
		})
	}
}

func TestOptionsThatAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		options Options
		want    string
	}{
		"unknown": {Options{Compression: "brotli"}, "want zstd, xz or gzip"},
	} {
		store := openStore(t)
		_, err := Import(t.Context(), store, bytes.NewReader(ordered(t, bootable())), c.options)
		if err == nil {
			t.Errorf("%s: got no error", name)
			continue
		}
		wantOneLine(t, err, c.want)
		wantEmpty(t, store)
	}
}

func TestOtherCompressions(t *testing.T) {
	for _, compression := range []string{XZ, Gzip} {
		if _, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, bootable())), Options{Compression: compression}); err != nil {
			t.Errorf("%s: %v", compression, err)
		}
	}
}

func TestMissingToolsAreNamedWithTheirPackage(t *testing.T) {
	bin, store := t.TempDir(), openStore(t)
	t.Setenv("PATH", bin)
	_, err := Import(t.Context(), store, bytes.NewReader(ordered(t, bootable())), Options{})
	wantOneLine(t, err, "mksquashfs is not installed: apt-get install squashfs-tools")
	wantEmpty(t, store)

	const old = "#!/bin/sh\necho 'mksquashfs version 4.2 (2011/02/28)'\n"
	must(t, os.WriteFile(filepath.Join(bin, "mksquashfs"), []byte(old), 0o755))
	_, err = Import(t.Context(), store, bytes.NewReader(ordered(t, bootable())), Options{})
	wantOneLine(t, err, "install squashfs-tools 4.3 or newer")
	wantEmpty(t, store)
}

func TestCancelledImportLeavesNothing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	endless := ordered(t, append(bootable(), tarFile{name: "zz", text: noise(1 << 20)}))
	body := io.MultiReader(bytes.NewReader(endless[:len(endless)-512<<10]), readerFunc(func([]byte) (int, error) {
		cancel() // in the middle of a file
		return 0, nil
	}))
	store := openStore(t)
	if _, err := Import(ctx, store, body, Options{}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	wantEmpty(t, store)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestBrokenSourceIsReportedAsItBroke(t *testing.T) {
	torn := errors.New("connection torn")
	whole := ordered(t, bootable())
	store := openStore(t)
	_, err := Import(t.Context(), store, io.MultiReader(bytes.NewReader(whole[:3000]), iotest.ErrReader(torn)), Options{})
	if !errors.Is(err, torn) {
		t.Errorf("got %v", err)
	}
	wantEmpty(t, store)
}

func TestModulesCanBeReadFromTheStore(t *testing.T) {
	at := "usr/lib/modules/" + testRelease
	files := append(bootable(), tarFile{name: "boot/config-" + testRelease, text: "\nCONFIG_SQUASHFS_ZSTD=y\n"},
		tarFile{name: at + "/weak-updates/card.ko", flag: tar.TypeSymlink, link: "/lib/modules/5.0/extra/card.ko"},
		tarFile{name: "usr/lib/modules/5.0/extra/card.ko", text: "driver"},
		tarFile{name: "usr/lib/firmware/card.fw", text: "firmware"})
	store := openStore(t)
	r, err := Import(t.Context(), store, bytes.NewReader(ordered(t, files)), Options{})
	must(t, err)
	fsys, err := Open(t.Context(), store, r.Root.Digest)
	must(t, err)
	for name, want := range map[string]string{at + "/weak-updates/card.ko": "driver", "lib/firmware/card.fw": "firmware"} {
		if got, err := fs.ReadFile(fsys, name); err != nil || string(got) != want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, want)
		}
	}
	must(t, fsys.Close())
	file, err := store.Path(t.Context(), r.Root.Digest)
	must(t, err)
	b, err := os.ReadFile(file)
	must(t, err)
	must(t, os.Chmod(file, 0o644))
	must(t, os.WriteFile(file, flipped(b, len(b)/2), 0o644))
	if _, err := Open(t.Context(), store, r.Root.Digest); !errors.Is(err, blob.ErrCorrupt) {
		t.Errorf("damaged image: got %v", err)
	}
	if left, err := os.ReadDir(filepath.Join(store.Dir(), "tmp")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

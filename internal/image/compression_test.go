//go:build system

package image

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// configAt returns the configuration of a kernel that reads these compressions.
func configAt(name string, compressions ...string) tarFile {
	text := "CONFIG_SQUASHFS=m\n"
	for _, c := range compressions {
		text += kernelOption(c) + "=y\n"
	}
	return tarFile{name: name, text: text}
}

// importFiles returns the result of an import, and the compression of its squashfs.
func importFiles(t *testing.T, files []tarFile, o Options) (Result, string) {
	t.Helper()
	store := openStore(t)
	r, err := Import(t.Context(), store, bytes.NewReader(ordered(t, files)), o)
	must(t, err)
	fsys, err := Open(t.Context(), store, r.Root.Digest)
	must(t, err)
	must(t, fsys.Close())
	return r, fsys.Compression()
}

const el8, el9 = "4.18.0-553.el8_10.x86_64", "5.14.0-570.el9_6.x86_64"

func TestCompressionFollowsTheKernels(t *testing.T) {
	old := configAt("usr/lib/modules/"+el8+"/config", XZ, Gzip)
	modern := configAt("boot/config-"+el9, Zstd, XZ, Gzip)
	forEL8 := []string{"the image is compressed with gzip, since the kernel " + el8 + " cannot read zstd"}
	for name, c := range map[string]struct {
		files       []tarFile
		asked, want string
		warns       []string
	}{
		"Enterprise Linux 9": {append(withKernels(el9), modern), "", Zstd, nil},
		"Enterprise Linux 8": {append(withKernels(el8), old), "", Gzip, forEL8},
		"both":               {append(withKernels(el8, el9), old, modern), "", Gzip, forEL8},
		"an empty config":    {append(withKernels(el8), old, tarFile{name: "boot/config-" + el8}), "", Gzip, forEL8},
		"new, no config":     {withKernels(el9), "", Zstd, nil},
		"old, no config":     {withKernels(el8), "", Gzip, []string{"may be too old for zstd"}},
		"against the guess":  {withKernels(el8), Zstd, Zstd, nil},
		"asked for":          {append(withKernels(el9), modern), Gzip, Gzip, nil},
		"asked for, too new": {append(withKernels(el8, el9), old, modern), Zstd, Zstd, []string{el8 + " cannot read"}},
		"only gzip": {
			append(withKernels(el9), configAt("boot/config-"+el9, Gzip)), "", Gzip, []string{el9 + " cannot read zstd"},
		},
		"among headers": {
			append(withKernels(el9), configAt("usr/src/kernels/"+el9+"/.config", XZ)), "", XZ, []string{"with xz, since"},
		},
		"nothing in common": {
			append(withKernels(el8, el9), old, configAt("boot/config-"+el9, Zstd)), "", Zstd, []string{el8 + " cannot read"},
		},
		"no attributes": {
			append(withKernels(el9), tarFile{name: modern.name, text: modern.text + "# CONFIG_SQUASHFS_XATTR is not set\n"}),
			"", Zstd, []string{"lose their capabilities"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, got := importFiles(t, c.files, Options{Compression: c.asked})
			if got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			wantWarnings(t, append(r.Warnings, r.Notes...), c.warns...)
		})
	}
}

func TestANewVersionKeepsItsCompression(t *testing.T) {
	reading := func(compressions ...string) []tarFile {
		return append(withKernels(el9), configAt("boot/config-"+el9, compressions...))
	}
	all, store := reading(Zstd, Gzip, XZ), openStore(t)
	roots := map[string]fleet.Blob{}
	for _, c := range []string{Zstd, Gzip, XZ} {
		roots[c] = importTar(t, store, ordered(t, all), Options{Compression: c}).Root
	}
	// stored takes the architecture and the compression of each version.
	stored := func(o Options, words ...string) Options {
		for pair := range slices.Chunk(words, 2) {
			o.Versions = append(o.Versions, fleet.ImageVersion{Arch: pair[0], Root: roots[pair[1]]})
		}
		return o
	}
	var none Options
	const advice = "samara image import --compression gzip SOURCE IMAGE"
	const orZstd = "; its kernels also read zstd, which is faster still"
	for name, c := range map[string]struct {
		files   []tarFile
		options Options
		want    string
		note    string // its end
	}{
		"xz":           {reading(Gzip, XZ), stored(none, "amd64", XZ), XZ, advice},
		"xz, and zstd": {all, stored(none, "amd64", XZ), XZ, advice + orZstd},
		"only xz":      {reading(XZ), stored(none, "amd64", XZ), XZ, "cannot read gzip"},
		"gzip":         {all, stored(none, "amd64", Gzip), Gzip, "--compression zstd SOURCE IMAGE"},
		"the latest":   {all, stored(none, "amd64", XZ, "amd64", Zstd), Zstd, ""},
		"asked for":    {all, stored(Options{Compression: Gzip}, "amd64", XZ), Gzip, ""},

		"its own architecture": {all, stored(none, "amd64", Zstd, "arm64", XZ), Zstd, ""},
		"a new architecture":   {reading(Gzip, XZ), stored(none, "arm64", XZ), XZ, advice},
		"unreadable zstd":      {reading(Gzip, XZ), stored(none, "amd64", Zstd), Gzip, "cannot read zstd"},
		"unreadable xz":        {reading(Zstd, Gzip), stored(none, "amd64", XZ), Zstd, "cannot read xz"},
		"one kernel of two": {
			append(withKernels(el8, el9), configAt("boot/config-"+el8, Gzip)), stored(none, "amd64", XZ), Gzip,
			el8 + " cannot read xz",
		},
		"an earlier version is changed": {all, stored(Options{Keep: Zstd}, "amd64", XZ), Zstd, ""},
		"it gets another kernel":        {reading(Zstd), Options{Keep: XZ}, Zstd, "cannot read xz"},
	} {
		t.Run(name, func(t *testing.T) {
			r := importTar(t, store, ordered(t, c.files), c.options)
			fsys, err := Open(t.Context(), store, r.Root.Digest)
			must(t, err)
			must(t, fsys.Close())
			got, notes := fsys.Compression(), strings.Join(r.Notes, "\n")
			if got != c.want || !strings.HasSuffix(notes, c.note) || c.note == "" && notes != "" {
				t.Errorf("got %s and the notes %q, want %s and %q", got, notes, c.want, c.note)
			}
			wantWarnings(t, r.Warnings)
		})
	}
}

func TestALostRootIsNoReasonToChangeTheCompressionSilently(t *testing.T) {
	lost := fleet.ImageVersion{Number: 3, Arch: "amd64", Root: fleet.Blob{Digest: fleet.Digest{1}}}
	r := importTar(t, openStore(t), ordered(t, bootable()), Options{Versions: []fleet.ImageVersion{lost}})
	wantWarnings(t, r.Warnings, "cannot reuse version 3")
}

func TestCompressionThatNoKernelReadsIsRefused(t *testing.T) {
	files, store := append(withKernels(el8), configAt("boot/config-"+el8, XZ, Gzip)), openStore(t)
	_, err := Import(t.Context(), store, bytes.NewReader(ordered(t, files)), Options{Compression: Zstd})
	wantOneLine(t, err, "(CONFIG_SQUASHFS_ZSTD is not set): import it with another compression (gzip or xz)")
	wantEmpty(t, store)
}

func TestKernelBuiltWithoutSquashfsNeedsNoModules(t *testing.T) {
	files := append(bootable(), tarFile{name: kernelConfig, text: "# CONFIG_SQUASHFS is not set\n"},
		tarFile{name: "usr/lib/modules/" + testRelease + "/modules.dep", text: "kernel/fs/overlayfs/overlay.ko:\n"})
	_, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, files)), Options{})
	wantOneLine(t, err, "without the squashfs driver: install a kernel that was built with CONFIG_SQUASHFS")
}

func TestKernelWithoutAttributesCannotEnforceSELinux(t *testing.T) {
	config := configAt("boot/config-"+el9, Zstd)
	config.text += "# CONFIG_TMPFS_XATTR is not set\n"
	files := append(withKernels(el9), config, tarFile{name: "etc/selinux/config", text: "SELINUX=enforcing\n"})
	_, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, files)), Options{})
	wantOneLine(t, err, "install a kernel that was built with CONFIG_TMPFS_XATTR")
}

// asInEL8 puts a mksquashfs into PATH that has no zstd, and only the options of version 4.3.
func asInEL8(t *testing.T) {
	t.Helper()
	const script = `#!/bin/sh
for word; do
	case $word in
	-version) echo 'mksquashfs version 4.3 (2014/05/12)'; exit ;;
	zstd) echo 'mksquashfs: Compressor "zstd" is not supported!' >&2; exit 1 ;;
	-all-root | -always-use-fragments | -b | -comp | -e | -ef | -exit-on-error | -force-gid | -force-uid | -info) ;;
	-keep-as-directory | -mem | -no-duplicates | -no-exports | -no-fragments | -no-progress | -no-recovery) ;;
	-no-sparse | -no-xattrs | -noD | -noF | -noI | -noX | -noappend | -nopad | -p | -pf | -processors | -progress) ;;
	-regex | -root-becomes | -root-owned | -sort | -wildcards | -xattrs | -Xcompression-level) ;;
	-*) echo "mksquashfs: invalid option $word" >&2; exit 1 ;;
	esac
done
exec %s "$@"
`
	program, err := exec.LookPath("mksquashfs")
	must(t, err)
	bin := t.TempDir()
	must(t, os.WriteFile(filepath.Join(bin, "mksquashfs"), fmt.Appendf(nil, script, program), 0o755))
	t.Setenv("PATH", bin)
}

func TestOldMksquashfsMakesTheSameImage(t *testing.T) {
	files := append(withKernels(el8), configAt("boot/config-"+el8, XZ), tarFile{name: "opt/big", text: noise(300_000)})
	want, _ := importFiles(t, files, Options{}) // which packs twice
	asInEL8(t)
	if got, _ := importFiles(t, files, Options{Processors: 1}); got.Root != want.Root {
		t.Errorf("got %v, want %v", got.Root, want.Root)
	}
	r, got := importFiles(t, bootable(), Options{})
	if got != Gzip {
		t.Errorf("a new kernel: got %s, want gzip", got)
	}
	wantWarnings(t, r.Notes, "with gzip, since the controller's mksquashfs has no zstd")
	_, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, bootable())), Options{Compression: Zstd})
	wantOneLine(t, err, "cannot compress with zstd: import it with another compression")
}

func TestEqualFilesShareTheirBlocks(t *testing.T) {
	large := noise(1<<20) + strings.Repeat("\x00", 16<<20)
	files := append(bootable(), tarFile{name: "a", text: large}, tarFile{name: "b", text: large},
		tarFile{name: "c", text: large[7:100_000]}, tarFile{name: "d", text: large[7:100_000]})
	if r, _ := importFiles(t, files, Options{}); r.Root.Size > 1<<20+150_000 {
		t.Errorf("got %d bytes, want those of one copy of each", r.Root.Size)
	}
}

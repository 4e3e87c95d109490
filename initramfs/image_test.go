package initramfs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/test/fakes/modules"
)

// Two kernels of one series, as in Enterprise Linux.
const (
	newer = "5.14.0-503.el9.x86_64"
	older = "5.14.0-427.el9.x86_64"
	flags = " SMP mod_unload modversions"

	newerDir = "lib/modules/" + newer + "/"
	olderDir = "lib/modules/" + older + "/"
)

// files are an image's files by name. A text that begins with "-> " is a link.
type files map[string]string

// driver returns a module that knows module_layout by a checksum. Its version tells it from others of its name.
func driver(t *testing.T, file, version, vermagic string, checksum uint64, modinfo ...string) string {
	versions := binary.LittleEndian.AppendUint64(nil, checksum)
	versions = append(versions, "module_layout"+strings.Repeat("\x00", 43)...)
	return string(modules.Compress(t, file, modules.Object(t, map[string]string{
		".modinfo":   strings.Join(append(modinfo, "version="+version, "vermagic="+vermagic), "\x00"),
		"__versions": string(versions),
	})))
}

// buildImage builds from an image whose kernel has its own mlx5_core, and returns the initramfs's files and warnings.
func buildImage(t *testing.T, more files, image Image) (got files, warnings []string) {
	t.Helper()
	all := files{
		newerDir + "modules.builtin":        "kernel/squashfs.ko\nkernel/overlay.ko\nkernel/loop.ko\n",
		newerDir + "modules.dep":            "kernel/mlx5_core.ko.xz:\n",
		newerDir + "kernel/mlx5_core.ko.xz": driver(t, ".xz", "own", newer+flags, 1),
	}
	maps.Copy(all, more)
	fsys := fstest.MapFS{}
	for name, text := range all {
		fsys[name] = &fstest.MapFile{Data: []byte(text)}
		if target, ok := strings.CutPrefix(text, "-> "); ok {
			fsys[name] = &fstest.MapFile{Data: []byte(target), Mode: fs.ModeSymlink}
		}
	}
	if image.FS = fsys; image.Config == nil {
		image.Config = []byte("#\n") // no compression, which is faster
	}
	_, records := unpack(t, Options{
		Programs: Programs{Init: []byte("init"), Agent: []byte("agent")}, Release: newer, Image: &image,
		Warn: func(w string) { warnings = append(warnings, w) },
	})
	got = files{}
	for name, r := range records {
		if r.FileSize > 0 {
			got[name] = text(t, r)
		}
	}
	return got, warnings
}

// versions returns NAME=VERSION of all modules.
func (f files) versions() string {
	var list []string
	for name, content := range f {
		if info, err := kmod.ParseInfo([]byte(content)); err == nil {
			list = append(list, kmod.Name(name)+"="+info.Version)
		}
	}
	return strings.Join(slices.Sorted(slices.Values(list)), " ")
}

// wantWarnings wants one warning for each text, which contains it.
func wantWarnings(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got warnings %q, want %q", got, want)
	}
}

func TestWhichFileOfADriverIsTaken(t *testing.T) {
	const dep = newerDir + "modules.dep"
	weak := func(vermagic string, checksum uint64) files {
		f := files{dep: "weak-updates/mlx5_core.ko.zst: weak-updates/mlx_compat.ko.gz\nweak-updates/mlx_compat.ko.gz:\n"}
		for file, depends := range map[string]string{"mlx5_core.ko.zst": "mlx_compat", "mlx_compat.ko.gz": ""} {
			f[newerDir+"weak-updates/"+file] = "-> ../../" + older + "/extra/" + file
			f[olderDir+"extra/"+file] = driver(t, file, "ofed", vermagic, checksum, "depends="+depends)
		}
		return f
	}
	with := func(f, more files) files { maps.Copy(f, more); return f }
	vendor, foreign := driver(t, "", "ofed", newer+flags, 1), driver(t, "", "ofed", older+" SMP", 1)
	const instead = "; using /" + newerDir + "kernel/mlx5_core.ko.xz instead"
	for name, c := range map[string]struct {
		files    files
		config   string
		want     string
		warnings []string
	}{
		"the kernel's own": {want: "mlx5_core=own"},
		"weak-updates":     {files: weak(older+flags, 1), want: "mlx5_core=ofed mlx_compat=ofed"},
		"other symbols": {
			files: weak(older+flags, 2), want: "mlx5_core=own",
			warnings: []string{"built for the kernel " + older + ", which has another version of module_layout" + instead},
		},
		"other flags": {
			files: weak(older+" SMP preempt_rt modversions", 1), want: "mlx5_core=own", warnings: []string{"preempt_rt"},
		},
		"another series": {
			files: weak("4.18.0-553.el8"+flags, 1), want: "mlx5_core=ofed mlx_compat=ofed",
			warnings: []string{"mlx5_core.ko.zst was built for the kernel 4.18", "mlx_compat.ko.gz was built for"},
		},
		"a link to nothing": {
			files: with(weak(older+flags, 1), files{newerDir + "weak-updates/mlx5_core.ko.zst": "-> ../gone.ko.zst"}),
			want:  "mlx5_core=own", warnings: []string{"is a link to ../gone.ko.zst, which the image lacks" + instead},
		},
		"a damaged dependency": {
			files: with(weak(older+flags, 1), files{olderDir + "extra/mlx_compat.ko.gz": "torn"}),
			want:  "mlx5_core=own", warnings: []string{"mlx_compat.ko.gz: "},
		},
		"for another kernel, and no other": {
			files: files{dep: "kernel/mlx5_core.ko.xz:\nextra/igb.ko:\n", newerDir + "extra/igb.ko": foreign},
			want:  "igb=ofed mlx5_core=own", warnings: []string{"the kernel will refuse igb: /" + newerDir + "extra/igb.ko was"},
		},
		"depmod has not seen an update": {
			files: files{newerDir + "updates/mlx5_core.ko": vendor}, want: "mlx5_core=own",
			warnings: []string{"updates/mlx5_core.ko is not used, since modules.dep names kernel/mlx5_core.ko.xz: run depmod"},
		},
		"depmod does not prefer extra": {files: files{newerDir + "extra/mlx5_core.ko": vendor}, want: "mlx5_core=own"},
		"depmod.d prefers extra": {
			files: files{newerDir + "extra/mlx5_core.ko": vendor, "etc/depmod.d/a.conf": "search extra built-in"},
			want:  "mlx5_core=own", warnings: []string{"extra/mlx5_core.ko is not used"},
		},
		"depmod has not seen the driver": {
			files: files{dep: "", newerDir + "updates/mlx5_core.ko": vendor}, want: "mlx5_core=ofed",
			warnings: []string{"modules.dep lacks /" + newerDir + "updates/mlx5_core.ko"},
		},
		"files are missing": {
			files: files{dep: "kernel/mlx5_core.ko.xz:\nkernel/igb.ko:\nkernel/ice.ko:\nkernel/nouveau.ko:\n"},
			want:  "mlx5_core=own", warnings: []string{"the initramfs lacks igb, ice: "},
		},
		"signatures are enforced": {
			files: files{
				dep: "extra/mlx5_core.ko:\n", newerDir + "extra/mlx5_core.ko": vendor,
				newerDir + "kernel/mlx5_core.ko.xz": string(modules.Compress(t, ".xz",
					[]byte(driver(t, "", "signed", newer+flags, 1)+"~Module signature appended~\n"))),
			},
			config: "CONFIG_MODULE_SIG_FORCE=y\n", want: "mlx5_core=signed", warnings: []string{"is not signed"},
		},
		"a vendor's driver of an unknown card": {
			files: files{
				dep:                         "kernel/mlx5_core.ko.xz:\nextra/acme.ko:\nextra/raid.ko:\n",
				newerDir + "modules.alias":  "alias pci:v00001234d* acme\nalias pci:v00001235d* raid\n",
				newerDir + "extra/acme.ko":  vendor + "alloc_etherdev_mqs\x00",
				newerDir + "extra/raid.ko":  vendor,
				newerDir + "extra/not-this": "-> ..",
			},
			want: "acme=ofed mlx5_core=own",
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, warnings := buildImage(t, c.files, Image{Config: []byte(c.config + "#\n")})
			if got.versions() != c.want {
				t.Errorf("got %s, want %s", got.versions(), c.want)
			}
			wantWarnings(t, warnings, c.warnings...)
		})
	}
}

func TestModprobeDirectoriesOfTheImage(t *testing.T) {
	got, warnings := buildImage(t, files{
		newerDir + "modules.builtin":    "kernel/overlay.ko\nkernel/loop.ko\n",
		newerDir + "modules.dep":        "kernel/squashfs.ko:\nkernel/mlx5_core.ko.xz:\nkernel/igb.ko:\n",
		newerDir + "kernel/squashfs.ko": "module",
		newerDir + "kernel/igb.ko":      "module",
		"etc/modprobe.d/hardening.conf": "install squashfs /bin/false\ninstall igb /usr/bin/true # old cards\n",
		"etc/modprobe.d/masked.conf":    "-> /dev/null",
		"lib/modprobe.d/masked.conf":    "blacklist mlx5_core\n",
		"lib/modprobe.d/setup.conf":     "install mlx5-core /sbin/modprobe -i mlx5_core && /bin/setup\n",
	}, Image{})
	if got, want := got["lib/samara/modprobe"], "block igb /etc/modprobe.d/hardening.conf\n"; got != want {
		t.Errorf("got rules %q, want %q", got, want)
	}
	wantWarnings(t, warnings, "nodes load squashfs although /etc/modprobe.d/hardening.conf blocks it",
		"loads mlx5_core without its install command in /lib/modprobe.d/setup.conf")
}

func TestFirmwareThatCardsNeed(t *testing.T) {
	const pkg, serial = "intel/ice/ddp/ice.pkg", "intel/ice/ddp/ice-0123456789abcdef.pkg"
	xz := string(modules.Compress(t, ".xz", []byte("unpacked")))
	for name, c := range map[string]struct {
		have, want files
		image      Image
		warnings   []string
	}{
		"none": {want: files{}, warnings: []string{"no firmware for the network drivers ice (" + pkg + "). If"}},
		"a link, and one for a card": {
			have: files{pkg: "-> ice-1.3.pkg", "intel/ice/ddp/ice-1.3.pkg": "1.3", serial: "comms"},
			want: files{pkg: "1.3", serial: "comms"},
		},
		"updates first": {
			have: files{pkg: "a", newer + "/" + pkg: "b", "updates/" + pkg: "c"}, want: files{"updates/" + pkg: "c"},
		},
		"the release's updates before that": {
			have: files{"updates/" + newer + "/" + pkg: "a", "updates/" + pkg: "b", "updates/" + older + "/" + pkg: "c"},
			want: files{"updates/" + newer + "/" + pkg: "a"},
		},
		"uncompressed before updates": {have: files{pkg: "a", "updates/" + pkg + ".xz": xz}, want: files{pkg: "a"}},
		"a kernel that reads xz": {
			have: files{pkg + ".xz": xz}, want: files{pkg + ".xz": xz},
			image: Image{Config: []byte("CONFIG_FW_LOADER_COMPRESS=y\n")},
		},
		"a kernel that reads only zstd": {
			have: files{pkg + ".xz": xz}, want: files{pkg: "unpacked"},
			image: Image{Config: []byte("CONFIG_FW_LOADER_COMPRESS=y\n# CONFIG_FW_LOADER_COMPRESS_XZ is not set\n")},
		},
		"optional firmware is left out": {
			have: files{pkg: "a", "cxgb4/t6fw.bin": "b"}, want: files{pkg: "a"},
			warnings: []string{"optional firmware of cxgb4: if nodes' cards need it, import with --firmware"},
		},
		"all firmware": {
			have: files{pkg: "a", "cxgb4/t6fw.bin": "b", "amdgpu/x.bin": "c"}, want: files{pkg: "a", "cxgb4/t6fw.bin": "b"},
			image: Image{AllFirmware: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			image := files{newerDir + "modules.dep": "kernel/mlx5_core.ko.xz:\n"}
			for module, firmware := range map[string]string{"ice": pkg, "cxgb4": "cxgb4/t6fw.bin", "tg3": "tigon/tg3.bin"} {
				image[newerDir+"modules.dep"] += fmt.Sprintf("kernel/%s.ko:\n", module)
				image[newerDir+"kernel/"+module+".ko"] = driver(t, "", "own", newer+flags, 1, "firmware="+firmware)
			}
			for name, content := range c.have {
				image[path.Join("usr/lib/firmware", name)] = content
			}
			all, warnings := buildImage(t, image, c.image)
			got := files{}
			for name, content := range all {
				if rest, ok := strings.CutPrefix(name, "lib/firmware/"); ok {
					got[rest] = content
				}
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			wantWarnings(t, warnings, c.warnings...)
		})
	}
}

func TestFirmwareOfABuiltInDriver(t *testing.T) {
	got, _ := buildImage(t, files{
		newerDir + "modules.builtin":         "kernel/squashfs.ko\nkernel/overlay.ko\nkernel/loop.ko\nkernel/bnx2.ko\n",
		newerDir + "modules.builtin.modinfo": "bnx2.license=GPL\x00bnx2.firmware=bnx2/mips.fw\x00",
		"lib/firmware/bnx2/mips.fw":          "mips",
	}, Image{})
	if got["lib/firmware/bnx2/mips.fw"] != "mips" {
		t.Errorf("got %q, want the firmware of bnx2 among them", slices.Sorted(maps.Keys(got)))
	}
}

func TestARequiredModuleOfAnotherKernelIsRefused(t *testing.T) {
	_, err := Build(&bytes.Buffer{}, Options{
		Programs: Programs{Init: []byte("init"), Agent: []byte("agent")}, Release: newer,
		Image: &Image{FS: fstest.MapFS{
			newerDir + "modules.builtin":    {Data: []byte("kernel/overlay.ko\nkernel/loop.ko\n")},
			newerDir + "modules.dep":        {Data: []byte("kernel/squashfs.ko:\n")},
			newerDir + "kernel/squashfs.ko": {Data: []byte(driver(t, "", "", older+" SMP", 1))},
		}},
	})
	if want := "was built for the kernel " + older; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

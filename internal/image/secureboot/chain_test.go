package secureboot

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/test/fakes/signed"
)

// programs returns signed programs with their paths as bodies. Those with aa64 in their path are for arm64.
func programs(t *testing.T, paths string) fstest.MapFS {
	fsys := fstest.MapFS{}
	for name := range strings.FieldsSeq(paths) {
		arch := map[bool]string{false: "amd64", true: "arm64"}[strings.Contains(name, "aa64")]
		fsys[name] = &fstest.MapFile{Data: signed.Program(t, arch, "Vendor", name+tftpMark), Mode: 0o644}
	}
	return fsys
}

const rocky = "boot/efi/EFI/rocky/shimx64.efi boot/efi/EFI/rocky/grubx64.efi boot/efi/EFI/rocky/mmx64.efi"

func TestLoadersAreFoundWhereDistributionsPutThem(t *testing.T) {
	for paths, arch := range map[string]string{
		rocky:                                    "amd64",
		strings.ReplaceAll(rocky, "x64", "aa64"): "arm64",
		strings.ReplaceAll(rocky, "boot/efi", "usr/lib/bootupd/updates"): "amd64",
		"usr/lib/shim/shimx64.efi.signed.latest usr/lib/grub/x86_64-efi-signed/grubnetx64.efi.signed " +
			"usr/lib/shim/mmx64.efi": "amd64",
		"usr/share/efi/x86_64/shim.efi usr/share/efi/x86_64/grub.efi usr/share/efi/x86_64/MokManager.efi": "amd64",
	} {
		l, err := findLoaders(programs(t, paths), "", "image", arch)
		if got := l.Shim.Path + l.GRUB.Path + l.MokManager.Path; got != "/"+strings.ReplaceAll(paths, " ", "/") {
			t.Errorf("got %s, %v; want %s", got, err, paths)
		}
	}
}

func TestTheDirectoryReplacesOrCompletesImages(t *testing.T) {
	const own, common = "rocky/shimx64.efi rocky/grubx64.efi ", "shimx64.efi grubx64.efi "
	for what, c := range map[string]struct{ image, dir, want string }{
		"for this image":       {rocky, own + common, "DIR/rocky/grubx64.efi"},
		"the image's own":      {rocky, common, "/boot/efi/EFI/rocky/grubx64.efi"},
		"for every image":      {"", common, "DIR/grubx64.efi"},
		"none":                 {"", "", "no signed shim; install shim-x64"},
		"no GRUB in the image": {"usr/lib/shim/shimx64.efi.signed", "", "no signed GRUB for /usr/lib/shim"},
		"half a replacement":   {rocky, "rocky/shimx64.efi", "no signed GRUB for DIR/rocky/shimx64.efi; put"},
		"the other half":       {rocky, "rocky/grubx64.efi", "no signed shim for DIR/rocky/grubx64.efi; put"},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, programs(t, c.dir)); err != nil {
			t.Fatal(err)
		}
		l, err := findLoaders(programs(t, c.image), dir, "rocky", "amd64")
		if got := strings.ReplaceAll(fmt.Sprint(l.GRUB.Path, err), dir, "DIR"); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %s, want %s", what, got, c.want)
		}
	}
}

func TestUnusableLoadersAreNamed(t *testing.T) {
	good := signed.Program(t, "amd64", "Vendor", tftpMark)
	for want, data := range map[string][]byte{
		"grubx64.efi: not signed":                          signed.Program(t, "amd64", "", ""),
		"grubx64.efi: not a program for amd64":             signed.Program(t, "arm64", "Vendor", ""),
		"grubx64.efi cannot boot from a network":           signed.Program(t, "amd64", "Vendor", ""),
		"grubx64.efi: cut off":                             good[:len(good)-1],
		"grubx64.efi: not an EFI program":                  []byte("<html>"),
		`GRUB is signed by "Vendor"; this GRUB lacks HTTP`: good,
	} {
		image := programs(t, rocky)
		image["boot/efi/EFI/rocky/grubx64.efi"].Data = data
		if got := DescribeLoaders(image, "amd64"); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAKernelThatShimDoesNotTrustIsDoubted(t *testing.T) {
	l, _ := findLoaders(programs(t, rocky), "", "", "amd64")
	for ca, want := range map[string]string{
		"Vendor": "", "": "its kernel is not signed", "Site": `its kernel is signed by "Site"`,
	} {
		got := Chain{l, findKernel(nil, "amd64", "6.1", signed.Program(t, "amd64", ca, ""))}.Doubt()
		if !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("signed by %q: got %q, want %q", ca, got, want)
		}
	}
}

func TestSignaturesOfKernelAndModulesAreDescribed(t *testing.T) {
	const dir = "lib/modules/6.1/"
	image := fstest.MapFS{
		dir + "vmlinuz":         {Data: signed.Program(t, "arm64", "Vendor", "packed")},
		dir + "modules.dep":     {Data: []byte("kernel/gone.ko:\nkernel/loop.ko:\nextra/nvidia.ko:\nupdates/lnet.ko:\n")},
		dir + "kernel/loop.ko":  {Data: signed.Module(t, "Build")},
		dir + "extra/nvidia.ko": {Data: []byte("module")},
		dir + "updates/lnet.ko": {Data: signed.Module(t, "DKMS")},
	}
	unpacked := signed.Program(t, "arm64", "", "")
	want := `Secure Boot: kernel 6.1 is signed by "Vendor"; its modules are signed by "Build"; ` +
		`added modules are not signed (nvidia); added modules are signed by "DKMS" (lnet); under Secure Boot`
	if got := DescribeKernel(t.Context(), image, "arm64", "6.1", unpacked); !strings.HasPrefix(got, want) {
		t.Errorf("got %s\nwant %s", got, want)
	}
	if findKernel(image, "arm64", "6.1", unpacked).Data == nil {
		t.Error("the unpacked kernel is sent, although only the packed one is signed")
	}
}

func TestAVendorsModuleAmongTheKernelsOwnCountsAsAdded(t *testing.T) {
	const dir = "lib/modules/6.1/"
	image := fstest.MapFS{
		dir + "modules.dep":     {Data: []byte("kernel/r8125.ko:\nkernel/loop.ko:\n")},
		dir + "modules.order":   {Data: []byte("kernel/loop.ko\n")},
		dir + "kernel/loop.ko":  {Data: signed.Module(t, "Build")},
		dir + "kernel/r8125.ko": {Data: signed.Module(t, "Other")},
	}
	const want = `its modules are signed by "Build"; added modules are signed by "Other" (r8125); under Secure Boot`
	if got := DescribeKernel(t.Context(), image, "amd64", "6.1", nil); !strings.Contains(got, want) {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func FuzzSignatures(f *testing.F) {
	f.Add(signed.Program(f, "amd64", "Vendor", "body"))
	f.Add(signed.Module(f, "Vendor"))
	f.Add(signed.Loaders(f, signed.NewLevel, 4)[signed.LoaderDir+"/shimx64.efi"].Data)
	f.Fuzz(func(t *testing.T, file []byte) {
		_, program, _ := inspectProgram(file)
		module, _ := inspectModule(file)
		p := Program{sbat: readSBAT(file)}
		revoked := p.level.revokes(Chain{Loaders: Loaders{Shim: p, GRUB: p}})
		if text := program.String() + module.String() + revoked; strings.ContainsAny(text, "\n\x1b") {
			t.Errorf("got %q, want one line", text)
		}
	})
}

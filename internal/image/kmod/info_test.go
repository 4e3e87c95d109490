package kmod

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/test/fakes/modules"
)

func TestInfoOfCompressedModules(t *testing.T) {
	want := Info{
		Version:  "24.10-1.1.4",
		Vermagic: "5.14.0-427.el9.x86_64 SMP modversions",
		Depends:  []string{"mlx_compat", "pci_hyperv_intf"},
		Firmware: []string{"a.bin", "b.bin"},
		Aliases:  []string{"pci:v000015B3d*"},
		Softdeps: []string{"pre: tls"},
	}
	for _, name := range []string{"m.ko", "m.ko.gz", "m.ko.xz", "m.ko.zst"} {
		file := modules.File(t, name, "version=24.10-1.1.4", "srcversion=AB", "vermagic="+want.Vermagic+" ",
			"depends=mlx_compat,pci-hyperv-intf", "firmware=a.bin", "firmware=b.bin", "alias=pci:v000015B3d*",
			"softdep=pre: tls")
		module, err := ReadFile(fstest.MapFS{name: {Data: file}}, name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := ParseInfo(module)
		if diff := cmp.Diff(want, got); err != nil || diff != "" || got.Release() != "5.14.0-427.el9.x86_64" {
			t.Errorf("%s: %v, release %q\n%s", name, err, got.Release(), diff)
		}
		if _, err := ParseInfo(module[:len(module)/2]); err == nil {
			t.Errorf("half of the content of %s: got no error", name)
		}
		_, err = ReadFile(fstest.MapFS{name: {Data: file[:len(file)/2]}}, name)
		if name != "m.ko" && (err == nil || !strings.Contains(err.Error(), name)) {
			t.Errorf("half of %s: got %v, want an error that names it", name, err)
		}
	}
}

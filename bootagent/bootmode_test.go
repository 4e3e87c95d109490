package bootagent

import (
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/fleet"
)

func TestBootModeIsReadFromSysfs(t *testing.T) {
	const params, efi = "kernel/boot_params/data", "firmware/efi/systab"
	loadedBy := func(id byte) *fstest.MapFile { return &fstest.MapFile{Data: append(make([]byte, 0x210), id)} }
	for what, c := range map[string]struct {
		sys  fstest.MapFS
		want fleet.BootMode
	}{
		"UEFI":              {fstest.MapFS{efi: {}, params: loadedBy(0x21)}, fleet.BootUEFI},
		"UEFI, then kexec":  {fstest.MapFS{efi: {}, params: loadedBy(0xd0)}, fleet.BootUEFI},
		"iPXE on a BIOS":    {fstest.MapFS{params: loadedBy(0x40)}, fleet.BootLegacy},
		"kexec without EFI": {fstest.MapFS{params: loadedBy(0xd0)}, ""},
		"no sysfs":          {fstest.MapFS{}, ""},
	} {
		if got := bootMode(c.sys); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

func TestSecureBootIsReadFromSysfs(t *testing.T) {
	const params = "kernel/boot_params/data"
	const variable = "firmware/efi/efivars/SecureBoot-8be4df61-93ca-11d2-aa0d-00e098032b8c"
	const shimSkips = "firmware/efi/efivars/MokSBStateRT-605dab50-e046-4300-abb6-3dd810dd8b23"
	at := func(offset int, b byte) *fstest.MapFile {
		return &fstest.MapFile{Data: append(make([]byte, offset), b)}
	}
	for what, c := range map[string]struct {
		sys  fstest.MapFS
		want fleet.SecureBootState
	}{
		"x86, on":     {fstest.MapFS{params: at(0x1ec, 3)}, fleet.SecureBootOn},
		"x86, off":    {fstest.MapFS{params: at(0x1ec, 2)}, fleet.SecureBootOff},
		"BIOS":        {fstest.MapFS{params: at(0x210, 0x40)}, fleet.SecureBootOff},
		"arm64, on":   {fstest.MapFS{variable: at(4, 1)}, fleet.SecureBootOn},
		"arm64, off":  {fstest.MapFS{variable: at(4, 0)}, fleet.SecureBootOff},
		"arm64, shim": {fstest.MapFS{variable: at(4, 1), shimSkips: at(4, 1)}, fleet.SecureBootOff},
		"no efivarfs": {fstest.MapFS{"firmware/efi/systab": {}}, ""},
	} {
		if got := secureBootState(c.sys); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

package bootagent

import (
	"errors"
	"io/fs"
	"os"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// The boot loader's ID in the boot parameters of an x86 kernel (Documentation/arch/x86/boot.rst, type_of_loader).
const (
	loaderOffset = 0x210
	loaderKexec  = 0xd
)

// bootMode returns how the firmware started this machine, as sysfs shows it. A kernel that kexec started may lack EFI
// on a machine that has it, as with efi=noruntime: then the mode is unknown.
func bootMode(sys fs.FS) fleet.BootMode {
	if _, err := fs.Stat(sys, "firmware/efi"); err == nil {
		return fleet.BootUEFI
	}
	params, err := fs.ReadFile(sys, "kernel/boot_params/data") // only x86 has them, and only x86 has a BIOS
	if err != nil || len(params) <= loaderOffset || params[loaderOffset]>>4 == loaderKexec {
		return ""
	}
	return fleet.BootLegacy
}

// A bootModeWatch reports how the firmware started the machine. It finds out only once whether Secure Boot is on:
// reading a variable of the firmware may halt every processor.
type bootModeWatch struct {
	mu    sync.Mutex
	known fleet.SecureBootState
}

func (w *bootModeWatch) addTo(r *fleet.Report) {
	sys := os.DirFS("/sys")
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.known == "" {
		w.known = secureBootState(sys)
	}
	r.BootMode, r.SecureBoot = bootMode(sys), w.known
}

// The state in the boot parameters of an x86 kernel (Documentation/arch/x86/zero-page.rst, enum efi_secureboot_mode).
const (
	secureBootOffset   = 0x1ec
	secureBootDisabled = 2
	secureBootEnabled  = 3
)

// secureBootState returns what sysfs shows. On arm64 that is nothing until the image's init has mounted efivarfs.
func secureBootState(sys fs.FS) fleet.SecureBootState {
	var param byte
	if params, _ := fs.ReadFile(sys, "kernel/boot_params/data"); len(params) > secureBootOffset {
		param = params[secureBootOffset]
	}
	switch {
	case param == secureBootEnabled:
		return fleet.SecureBootOn
	case param == secureBootDisabled, bootMode(sys) == fleet.BootLegacy:
		return fleet.SecureBootOff
	}
	on, err := isVariableOn(sys, "SecureBoot-8be4df61-93ca-11d2-aa0d-00e098032b8c")
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	// mokutil --disable-validation makes shim start anything. The boot parameters count that as off, too.
	if skips, _ := isVariableOn(sys, "MokSBStateRT-605dab50-e046-4300-abb6-3dd810dd8b23"); on && !skips {
		return fleet.SecureBootOn
	}
	return fleet.SecureBootOff
}

// isVariableOn reports whether a UEFI variable has the value 1.
func isVariableOn(sys fs.FS, name string) (bool, error) {
	const attributes = 4 // bytes before the value
	value, err := fs.ReadFile(sys, "firmware/efi/efivars/"+name)
	return len(value) > attributes && value[attributes] == 1, err
}

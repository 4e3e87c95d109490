package netboot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/boot/tftp"
)

// Where distributions put iPXE: Debian and its kin, then Fedora and its kin.
const (
	debianLoaders = "/usr/lib/ipxe"
	fedoraLoaders = "/usr/share/ipxe"
)

// maxLoader bounds one loader, in bytes: the largest in the field are 1 MB.
const maxLoader = 16 << 20

// Names under which loaders are served.
const (
	biosLoader     = "undionly.kpxe"
	snpLoader      = "snponly.efi"
	fullLoader     = "ipxe.efi"
	snpLoaderARM   = "snponly-arm64.efi"
	fullLoaderARM  = "ipxe-arm64.efi"
	autoexecScript = "autoexec.ipxe"
)

// A loader is a network boot program.
type loader struct {
	name    string
	files   []string // its paths in the packages of Debian, Fedora and SUSE and in iPXE's own archive
	machine uint16   // machine type in its PE header; 0 for a BIOS loader
}

// PE machine types (Microsoft PE format, "Machine Types").
const (
	peAMD64 = 0x8664
	peARM64 = 0xaa64
)

func knownLoaders() []loader {
	return []loader{
		{biosLoader, []string{"undionly.kpxe", "x86_64/undionly.kpxe", "x86_64-pcbios/undionly.kpxe"}, 0},
		{"undionly.kkpxe", []string{"undionly.kkpxe"}, 0},
		{snpLoader, []string{
			"snponly.efi", "ipxe-snponly-x86_64.efi", "x86_64/snponly.efi", "x86_64-efi/snponly.efi", "snp-x86_64.efi",
		}, peAMD64},
		{fullLoader, []string{"ipxe.efi", "ipxe-x86_64.efi", "x86_64/ipxe.efi", "x86_64-efi/ipxe.efi"}, peAMD64},
		{snpLoaderARM, []string{
			"snponly-arm64.efi", "ipxe-snponly-aarch64.efi", "arm64/snponly.efi", "arm64-efi/snponly.efi", "snp-arm64.efi",
		}, peARM64},
		{fullLoaderARM, []string{"ipxe-arm64.efi", "ipxe-aarch64.efi", "arm64/ipxe.efi", "arm64-efi/ipxe.efi"}, peARM64},
	}
}

// loaders are the network boot programs that this controller serves.
type loaders struct {
	files      tftp.Files
	byPlatform dhcp.Loaders // the name of the one that DHCP offers to each platform
}

// loadLoaders reads the loaders in dir, or where distributions put them if dir is empty. For UEFI it takes snponly.efi,
// or ipxe.efi if there is only that, as in Ubuntu 22.04.
func loadLoaders(dir string) (loaders, error) {
	l, err := loadLoadersWith(dir, snpLoader)
	if errors.Is(err, fs.ErrNotExist) {
		if full, err := loadLoadersWith(dir, fullLoader); err == nil {
			return full, nil
		}
	}
	return l, err
}

// CheckLoaders returns why a Server with that LoaderDir cannot be opened, and whether it has a loader for arm64.
func CheckLoaders(dir string) (hasARM64 bool, _ error) {
	l, err := loadLoaders(dir)
	return l.byPlatform.ARM64 != "", err
}

// loadLoadersWith needs the loaders for x86, with efi for UEFI. Without one for arm64, byPlatform.ARM64 is empty.
func loadLoadersWith(dir, efi string) (loaders, error) {
	dirs := []string{dir}
	if dir == "" {
		dirs = []string{debianLoaders, fedoraLoaders}
	}
	l := loaders{files: tftp.Files{}}
	for _, want := range knownLoaders() {
		data, err := want.load(dirs)
		switch {
		case err == nil:
			l.files[want.name] = data
		case want.name != biosLoader && want.name != efi && errors.Is(err, fs.ErrNotExist):
		default:
			return loaders{}, fmt.Errorf("network boot program %s: %w", want.name, err)
		}
	}
	l.byPlatform = dhcp.Loaders{BIOS: biosLoader, X64: efi}
	arm := []string{snpLoaderARM, fullLoaderARM}
	if efi == fullLoader {
		arm = []string{fullLoaderARM, snpLoaderARM}
	}
	for _, name := range arm {
		if l.byPlatform.ARM64 == "" && l.files[name] != nil {
			l.byPlatform.ARM64 = name
		}
	}
	return l, nil
}

// LoaderURL returns the URL of the first loader of a boot by UEFI, or "" if this controller has none. Firmware that
// gets the URL from elsewhere needs no answer of ours to its DHCP request.
func (s *Server) LoaderURL(plan fleet.BootPlan) string {
	dir, name := "loader/", s.loaders.byPlatform.X64
	switch {
	case s.cfg.State().UsesSecureBoot(plan.Node):
		dir, name = "", grub.ShimPath(plan.Interface.MAC, plan.Version.Arch)
	case plan.Version.Arch == "arm64":
		name = s.loaders.byPlatform.ARM64
	}
	self, ok := s.cfg.Reach(s.cfg.Self, plan.Network)
	if !ok || name == "" {
		return ""
	}
	return fmt.Sprintf("http://%s/%s%s", netip.AddrPortFrom(self.Address, self.Ports.Boot), dir, name)
}

// load reads the first of l's files that exists. The error wraps fs.ErrNotExist if none does.
func (l loader) load(dirs []string) ([]byte, error) {
	for _, dir := range dirs {
		for _, file := range l.files {
			data, err := l.read(filepath.Join(dir, file))
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			return data, err
		}
	}
	return nil, fmt.Errorf("%w in %s; apt-get install ipxe (dnf or zypper install ipxe-bootimgs)",
		fs.ErrNotExist, strings.Join(dirs, " or "))
}

func (l loader) read(path string) ([]byte, error) {
	const reinstall = "apt-get install --reinstall ipxe (dnf reinstall or zypper install --force ipxe-bootimgs)"
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxLoader+1))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(data) == 0 || len(data) > maxLoader {
		return nil, fmt.Errorf("%s: %d bytes or more, want 1 to %d; %s", path, len(data), maxLoader, reinstall)
	}
	if err := l.check(data); err != nil {
		return nil, fmt.Errorf("%s: %w; %s", path, err, reinstall)
	}
	return data, nil
}

// check verifies that data is an executable for l's machine type. BIOS loaders have no header to check.
func (l loader) check(data []byte) error {
	if l.machine == 0 {
		return nil
	}
	if len(data) < 0x40 || string(data[:2]) != "MZ" {
		return errors.New("not an EFI executable")
	}
	at := int64(binary.LittleEndian.Uint32(data[0x3c:]))
	if at+6 > int64(len(data)) || string(data[at:at+4]) != "PE\x00\x00" {
		return errors.New("not an EFI executable")
	}
	if got := binary.LittleEndian.Uint16(data[at+4:]); got != l.machine {
		return fmt.Errorf("made for machine type %#x, want %#x", got, l.machine)
	}
	return nil
}

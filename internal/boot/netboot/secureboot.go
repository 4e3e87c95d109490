package netboot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/boot/tftp"
	"github.com/samara-hpc/samara/internal/image/secureboot"
)

// A securePath is the path of a file of one machine that boots by shim and GRUB.
type securePath struct {
	mac   fleet.MAC
	arch  string
	file  string
	stale bool // see grub.StaleDir
}

var securePattern = regexp.MustCompile(`(?s)^(/` + grub.StaleDir + `)?/` + grub.Dir + `/([^/]+)/(x86_64|arm64)/(.+)$`)

// cleanPath returns the name that a loader asks for as an absolute path. shim doubles slashes or turns them round.
func cleanPath(name string) string { return path.Clean("/" + strings.ReplaceAll(name, `\`, "/")) }

func (s *Server) parseSecurePath(client netip.Addr, name string) (p securePath, ok bool) {
	m := securePattern.FindStringSubmatch(cleanPath(name))
	if m == nil {
		return s.parseRootPath(client, name)
	}
	p = securePath{arch: strings.Replace(m[3], "x86_64", "amd64", 1), file: m[4], stale: m[1] != ""}
	if m[2] == grub.AnyMachine {
		p.mac, ok = s.machines.machineAt(s.cfg.State(), client)
		return p, ok
	}
	mac, err := fleet.ParseMAC(m[2])
	p.mac = mac
	return p, err == nil
}

// parseRootPath reads the name of a loader without a directory. shim asks for these if a DHCP server names it in option
// 67 alone, or if the firmware does not pass on the field file (rhboot/shim#710, #524).
func (s *Server) parseRootPath(client netip.Addr, name string) (securePath, bool) {
	dir, file := path.Split(cleanPath(name))
	if dir != "/" || file == "" {
		return securePath{}, false
	}
	state := s.cfg.State()
	mac, _ := s.machines.machineAt(state, client)
	n, _ := state.NodeByMAC(mac)
	p := securePath{mac: mac, arch: s.machines.archOf(mac), file: file}
	if strings.Contains(file, "aa64") {
		p.arch = "arm64"
	} else if strings.Contains(file, "x64") {
		p.arch = "amd64"
	}
	return p, state.UsesSecureBoot(n)
}

// A secureFile is a loader or a script for a machine with Secure Boot.
type secureFile struct {
	data   []byte
	mac    fleet.MAC
	loader string // one of fleet.LoaderShim and its kin; "" for a script
}

// secureFile returns a file that the firmware, shim or GRUB asks for. The error wraps fs.ErrNotExist, which is no
// fault by itself: shim and GRUB look for many files that are optional.
func (s *Server) secureFile(ctx context.Context, client netip.Addr, name string, by grub.Protocol) (secureFile, error) {
	p, ok := s.parseSecurePath(client, name)
	// The directory of GRUB's configuration differs between distributions. Debian's first tries one for its platform.
	if dir, file := path.Split(cleanPath(name)); file == grub.EntryFile && !strings.HasSuffix(dir, "-efi/") {
		mac, _ := s.machines.machineAt(s.cfg.State(), client)
		return secureFile{data: s.grubEntry(ctx, cmp.Or(p.mac, mac), client, by)}, nil
	}
	if initramfs, ok := strings.CutPrefix(cleanPath(name), grub.StartDir); ok && s.hasBootFile(initramfs) {
		return secureFile{data: []byte(grub.Start)}, nil
	}
	if ok && p.file == grub.ScriptFile {
		return secureFile{data: s.grubScript(ctx, p, client, by)}, nil
	}
	loader := loaderOf(p.file)
	if !ok || loader == "" {
		return secureFile{}, fs.ErrNotExist
	}
	data, err := s.signedLoader(ctx, p, loader, by)
	if err != nil {
		if s.machines.bootsAt(p.mac, client) {
			s.cfg.Observer.RecordWarning(fleet.Warning{MAC: p.mac, Phase: fleet.PhaseScript, Reason: err.Error()})
		}
		return secureFile{}, fmt.Errorf("%w: %w", fs.ErrNotExist, err)
	}
	return secureFile{data, p.mac, loader}, nil
}

// loaderOf returns the loader that a file name means, or "". SUSE's names have no architecture.
func loaderOf(file string) string {
	for loader, names := range map[string]tftp.Files{
		fleet.LoaderShim:       {"shimx64.efi": nil, "shimaa64.efi": nil},
		fleet.LoaderGRUB:       {"grubx64.efi": nil, "grubaa64.efi": nil, "grub.efi": nil},
		fleet.LoaderMokManager: {"mmx64.efi": nil, "mmaa64.efi": nil, "MokManager.efi": nil},
	} {
		if _, _, err := names.Resolve(file); err == nil {
			return loader
		}
	}
	// Before 16.0, shim takes a word of some Dell boot entries for the name of GRUB (rhboot/shim#649).
	if !strings.ContainsAny(file, "./") {
		return fleet.LoaderGRUB
	}
	return ""
}

func (s *Server) signedLoader(ctx context.Context, p securePath, loader string, by grub.Protocol) ([]byte, error) {
	plan, err := s.cfg.State().PlanFor(p.mac, p.arch)
	if err != nil {
		return nil, err
	}
	chain, err := s.chainOf(ctx, plan)
	switch {
	case err != nil:
		return nil, err
	case loader == fleet.LoaderShim && by == grub.HTTP && !chain.HasHTTP():
		return nil, fmt.Errorf("node %s uses HTTP boot, and the GRUB for image %s lacks HTTP; set its firmware to PXE boot",
			plan.Node.Name, plan.Image)
	case loader == fleet.LoaderShim:
		return chain.Shim.Data, nil
	case loader == fleet.LoaderGRUB:
		return chain.GRUB.Data, nil
	case chain.MokManager.Data == nil:
		return nil, fmt.Errorf("node %s asks for MokManager, to enroll a key or because shim refuses GRUB; "+
			"put MokManager beside %s", plan.Node.Name, chain.Shim.Path)
	}
	return chain.MokManager.Data, nil
}

// chainOf returns the signed programs of a boot. Nodes without the setting cause no reading of images.
func (s *Server) chainOf(ctx context.Context, plan fleet.BootPlan) (secureboot.Chain, error) {
	name := plan.Node.Name
	if !s.cfg.State().UsesSecureBoot(plan.Node) {
		return secureboot.Chain{}, fmt.Errorf("node %s boots by shim without the setting for it; "+
			"restart it, or: samara node set %[1]s --secure-boot", name)
	}
	chain, err := s.cfg.Chain(ctx, plan.Image, plan.Version)
	if err != nil {
		err = fmt.Errorf("node %s cannot boot %s:%d with secure_boot: %w", name, plan.Image, plan.Version.Number, err)
	}
	return chain, err
}

// shimFor returns the first loader of a machine with Secure Boot, for DHCP. A controller that knows that it lacks the
// loaders leaves the machine to the others. It does not wait for the disk to find out.
func (s *Server) shimFor(mac fleet.MAC, arch string) (string, error) {
	plan, err := s.cfg.State().PlanFor(mac, arch)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	if _, err := s.chainOf(ctx, plan); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return "", err
	}
	return grub.ShimPath(mac, arch), nil
}

// loaderSent records the last loader that a machine has received, which shows where a boot stops.
func (s *Server) loaderSent(f secureFile, client netip.Addr, by grub.Protocol) {
	if f.loader != "" && s.machines.bootsAt(f.mac, client) {
		detail := f.loader + " by " + string(by)
		s.machines.phaseReached(f.mac, fleet.PhaseLoader, detail)
		s.cfg.Observer.RecordPhase(f.mac, fleet.PhaseLoader, detail)
		s.cfg.Observer.RecordTransferProgress(f.mac)
	}
}

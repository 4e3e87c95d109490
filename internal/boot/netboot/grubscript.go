package netboot

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/boot/bootline"
	"github.com/samara-hpc/samara/internal/boot/grub"
)

// grubEntry returns GRUB's first configuration. mac is zero if another DHCP server gave the machine an address that is
// not its node's. Such a machine finds out by itself whether its GRUB has HTTP.
func (s *Server) grubEntry(ctx context.Context, mac fleet.MAC, from netip.Addr, by grub.Protocol) []byte {
	state := s.cfg.State()
	controllers := bootline.Limit(s.serversFor(mac, from, state).agent)
	devices := by.Devices(controllers)
	plan, _ := state.PlanFor(mac, s.machines.archOf(mac))
	if chain, err := s.chainOf(ctx, plan); by == grub.TFTP && (err != nil || chain.HasHTTP()) {
		devices = append(grub.HTTP.Devices(controllers), devices...)
	}
	return grub.Entry(devices)
}

// tftpWait is how long a request by TFTP waits for a slot of the boot queue. GRUB repeats it after 400 ms.
const tftpWait = 250 * time.Millisecond

// grubScript is script for a machine that runs GRUB.
func (s *Server) grubScript(ctx context.Context, p securePath, from netip.Addr, by grub.Protocol) []byte {
	state := s.cfg.State()
	servers := s.serversFor(p.mac, from, state)
	devices := func(some []fleet.Controller) []string { return by.Devices(bootline.Limit(some)) }
	if ahead := s.ahead(p.mac, from, state); len(ahead) > 0 && !p.stale {
		fallback := devices(servers.scripts)[0] + "/" + grub.StaleDir
		return grub.Wait("asking a controller with newer settings", 0, append(devices(ahead), fallback))
	}
	wait := admissionWait
	if by == grub.TFTP {
		wait = tftpWait
	}
	turn, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	boot, err := s.planBoot(turn, state, p.mac, from, p.arch, servers)
	var script []byte
	if err == nil {
		script, err = s.grubBoot(ctx, state, boot, by)
	}
	var queued queuedError
	switch {
	case errors.As(err, &queued): // GRUB has only so many rounds, and so sleeps longer than iPXE
		return grub.Wait(err.Error(), 2+3*queued.sleep, devices(queued.servers))
	case errors.Is(err, fleet.ErrLocalBoot):
		return grub.Exit(err.Error())
	case errors.Is(err, fleet.ErrUnknownMachine), errors.Is(err, fleet.ErrExternal):
		return grub.Restart(err.Error())
	case err != nil: // the cure may be another image, which needs other loaders
		s.recordRefusal(p.mac, err)
		return grub.Restart(err.Error())
	}
	s.recordScript(p.mac, from, imageOf(boot.Plan).String())
	return script
}

// grubPrefix bounds what GRUB puts before the kernel's arguments: BOOT_IMAGE= and the kernel's device and path.
// An IPv6 address with its brackets may be 26 characters longer than one of IPv4.
const grubPrefix, grubPrefix6 = 128, 128 + 26

// grubBoot returns the script that starts a kernel.
func (s *Server) grubBoot(
	ctx context.Context, state fleet.State, boot bootline.Boot, by grub.Protocol,
) ([]byte, error) {
	plan, v := boot.Plan, boot.Plan.Version
	chain, err := s.chainOf(ctx, plan)
	if err != nil {
		return nil, err
	}
	boot.Reserved = grubPrefix
	if boot.FileServers[0].Address.Is6() {
		boot.Reserved = grubPrefix6
	}
	parts, line, err := boot.Load()
	var args []string
	if err == nil { // the kernel would look for the file that initrd= names
		isInitrd := func(a string) bool { return a == "initrd="+bootline.InitrdName }
		args, err = grub.Arguments(slices.DeleteFunc(fleet.SplitList(line), isInitrd))
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", plan.Node.Name, err)
	}
	kernel, initramfs := variant{packed: chain.Kernel.Data != nil}, variantOf(parts)
	t := attestation.Ticket{
		MAC:       plan.Interface.MAC,
		At:        boot.Now.UTC(),
		Image:     imageOf(plan),
		Kernel:    v.Kernel.Digest,
		Initramfs: []fleet.Digest{v.Initramfs.Digest},
		Programs: attestation.Programs{
			Shim: chain.Shim.Digest, GRUB: chain.GRUB.Digest, MokManager: chain.MokManager.Digest, Kernel: chain.Kernel.Digest,
		},
		Boot: grub.Boot{
			Title:     fmt.Sprintf("node %s, image %s, kernel %s", plan.Node.Name, imageOf(plan), v.KernelRelease),
			Devices:   by.Devices(bootline.Limit(boot.FileServers)),
			Kernel:    kernel.path(v.Kernel),
			Initramfs: initramfs.path(v.Initramfs),
			Args:      args,
		},
	}
	if state.AttestationOf(plan.Node) == fleet.AttestationOff {
		return t.Boot.Script(""), nil
	}
	if kernel.packed {
		t.Kernel = sha256.Sum256(chain.Kernel.Data)
	}
	if digest, ok := s.cache.digest(ctx, v.Initramfs, initramfs); ok {
		t.Initramfs = append(t.Initramfs, digest)
	} else {
		t.Boot.Initramfs = variant{}.path(v.Initramfs)
	}
	sealed, err := t.Seal(state)
	return t.Boot.Script(sealed), err
}

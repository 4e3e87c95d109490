package netboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/boot/bootline"
	"github.com/samara-hpc/samara/internal/boot/ipxe"
	"github.com/samara-hpc/samara/internal/boot/tftp"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// resolve finds the files that TFTP and /loader serve: the loaders, and the script that newer builds of iPXE fetch from where
// they were loaded.
func (s *Server) resolve(client netip.Addr, name string) (string, []byte, error) {
	known, data, err := s.loaders.files.Resolve(name)
	if errors.Is(err, fs.ErrNotExist) {
		scripts := tftp.Files{autoexecScript: ipxe.Autoexec(s.serversFor(fleet.MAC{}, client, s.cfg.State()).scripts)}
		if auto, script, autoErr := scripts.Resolve(name); autoErr == nil {
			return auto, script, nil
		}
	}
	return known, data, err
}

// serveScript serves a machine's boot script. Errors are scripts, too, since iPXE does not show the text of an HTTP error.
func (s *Server) serveScript(w http.ResponseWriter, r *http.Request) {
	mac, err := fleet.ParseMAC(r.PathValue("mac"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if r.Method == http.MethodHead {
		return
	}
	from := addressOf(r.RemoteAddr)
	ahead := s.ahead(mac, from, s.cfg.State())
	arch := r.URL.Query().Get(ipxe.ArchParam)
	if fleet.CheckArch(arch) != nil {
		arch = s.machines.archOf(mac)
	}
	script, image := s.script(r.Context(), mac, from, arch)
	if len(ahead) > 0 {
		script, image = ipxe.Forward(mac, ahead, script), ""
	}
	if image != "" {
		s.recordScript(mac, from, image)
	}
	_, _ = w.Write(script) // a machine that does not receive it asks again
}

// recordScript records that a machine gets the script for an image, before it can reach the next phase.
func (s *Server) recordScript(mac fleet.MAC, from netip.Addr, image string) {
	if s.machines.bootsAt(mac, from) {
		s.machines.scriptSent(mac, from)
		s.machines.phaseReached(mac, fleet.PhaseScript, image)
	}
}

// script returns the boot script of a machine, which asks from an address, and the image that it boots; "" if it boots none.
// arch is "" if the machine's architecture is not known: the script then asks again if it is for the wrong one.
func (s *Server) script(
	ctx context.Context, mac fleet.MAC, from netip.Addr, arch string,
) (script []byte, image string) {
	state := s.cfg.State()
	servers := s.serversFor(mac, from, state)
	boot, err := s.planBoot(ctx, state, mac, from, arch, servers)
	if err == nil {
		script, err = ipxe.Boot(boot).Script()
	}
	var queued queuedError
	switch {
	case errors.As(err, &queued):
		return ipxe.Queued(mac, queued.place, queued.sleep, queued.servers), ""
	case errors.Is(err, fleet.ErrUnknownMachine):
		return s.scriptForUnknown(mac, from, state, servers), ""
	case errors.Is(err, fleet.ErrLocalBoot): // the site's DHCP server may name the loader for all machines
		return ipxe.Exit(err.Error()), ""
	case errors.Is(err, fleet.ErrExternal):
		return ipxe.Restart(err.Error()), ""
	case err != nil:
		s.recordRefusal(mac, err)
		return ipxe.Refusal(mac, err.Error(), servers.scripts), ""
	}
	return script, imageOf(boot.Plan).String()
}

func imageOf(p fleet.BootPlan) fleet.ImageRef {
	return fleet.ImageRef{Name: p.Image, Version: p.Version.Number}
}

// bootOf returns what a boot script and the command line of a kexec are made of.
func (s *Server) bootOf(state fleet.State, plan fleet.BootPlan, servers bootServers) bootline.Boot {
	wipe, hasWipe := state.Wipe(plan.Node.Name)
	linux := servers
	if servers.files[0].Address.Is6() != plan.Network.IsIPv6() { // its firmware uses the other family
		linux = s.serversOn(plan.Network, plan.Interface.MAC, state)
	}
	return bootline.Boot{
		Plan:             plan,
		FileServers:      servers.files,
		AgentControllers: linux.agent,
		AgentFileServers: linux.files,
		Pin:              s.cfg.Pin(),
		Now:              time.Now(),
		DiskDrivers:      state.DiskLayoutOf(plan.Node).UsesDisks() || hasWipe && wipe.IsOpen(),
		TPMDrivers:       state.AttestationOf(plan.Node) != fleet.AttestationOff,
		PortNames:        netif.BootPortNames(state, plan),
		Links:            netif.BootLinks(state, plan),
	}
}

// A queuedError means that a machine must wait for its turn, and ask these servers again after sleep seconds.
type queuedError struct {
	place, sleep int
	servers      []fleet.Controller
}

func (e queuedError) Error() string { return fmt.Sprintf("number %d in the queue", e.place) }

// awaitTurn returns a queuedError if a machine must wait. It queues at the controller that sends its files.
func (s *Server) awaitTurn(ctx context.Context, plan fleet.BootPlan, servers bootServers) error {
	mac := plan.Interface.MAC
	rack := fmt.Sprint(plan.Node.Rack, " ", plan.Network.IsIPv6()) // each address family needs seeds in a rack
	place, sleep := s.booting.length(), 1                          // the queue of another controller is about as long
	if s.isSelf(servers.files[0]) {
		place, sleep = s.booting.admit(ctx, mac, rack, func() int { return s.cfg.Seeds(plan) })
	}
	if place == 0 {
		return nil
	}
	s.cfg.Observer.RecordPhase(mac, fleet.PhaseLoader, "queued at "+servers.files[0].ID+": many machines boot at once")
	s.cfg.Observer.RecordTransferProgress(mac)
	return queuedError{place, sleep, servers.files}
}

// NextBoot returns what the machine with that MAC address boots next, for a kernel that starts it without the firmware. The error is
// fleet.ErrUnavailable if another controller has a newer state.
func (s *Server) NextBoot(mac fleet.MAC, at netip.Addr, arch string) (fleet.NextBoot, error) {
	state := s.cfg.State()
	if ahead := s.ahead(mac, at, state); len(ahead) > 0 {
		return fleet.NextBoot{}, fmt.Errorf("%w: this controller lacks changes that %s has", fleet.ErrUnavailable, ahead[0].ID)
	}
	plan, err := state.PlanFor(mac, arch)
	if err != nil {
		return fleet.NextBoot{}, err
	}
	servers := s.serversFor(mac, at, state)
	boot := s.bootOf(state, plan, servers)
	if state.AttestationOf(plan.Node) != fleet.AttestationOff {
		boot.Reserved = attestation.VoucherSize
	}
	line, err := boot.CommandLine()
	if err != nil {
		return fleet.NextBoot{}, fmt.Errorf("node %s: %w", plan.Node.Name, err)
	}
	next := fleet.NextBoot{Kernel: plan.Version.Kernel, Initramfs: plan.Version.Initramfs, CommandLine: line}
	for _, c := range boot.FileServersForLinux() {
		next.Servers = append(next.Servers, "http://"+netip.AddrPortFrom(c.Address, c.Ports.Boot).String())
	}
	return next, nil
}

// scriptForUnknown returns the script of a machine that no node has, and reports the machine.
func (s *Server) scriptForUnknown(mac fleet.MAC, from netip.Addr, state fleet.State, servers bootServers) []byte {
	s.counters.unknown.Add(1)
	now := time.Now()
	s.cfg.Observer.RecordUnknown(fleet.UnknownMachine{MAC: mac, First: now, Last: now, Requests: 1, From: "http " + from.String(), Firmware: "iPXE"})
	cluster, _ := state.Cluster()
	if n, ok := state.NetworkOf(from); ok && s.RequestedAddress(mac, from) && s.claim(state, mac, []string{n.Name}) {
		return ipxe.Discovered(mac, cluster.Name, servers.scripts)
	}
	return ipxe.Unknown(mac, cluster.Name, servers.scripts)
}

// warnNotServed reports that the machine at ip cannot reach a phase. reason continues a sentence that starts with the name of
// the node.
func (s *Server) warnNotServed(ip netip.Addr, p fleet.Phase, reason string) {
	state := s.cfg.State()
	mac, known := s.machines.machineAt(state, ip)
	if n, ok := state.NodeByMAC(mac); ok && known && s.machines.beforePhase(mac, p) {
		s.cfg.Observer.RecordWarning(fleet.Warning{MAC: mac, Phase: p, Reason: "node " + n.Name + " " + reason})
	}
}

// transferFailed counts an interrupted transfer to the machine at ip, and reports a warning if that happens repeatedly.
func (s *Server) transferFailed(ip netip.Addr, p fleet.Phase, file string, err error) {
	if mac, known := s.machines.machineAt(s.cfg.State(), ip); known && s.machines.countBrokenTransfer(mac) {
		s.warnNotServed(ip, p, fmt.Sprintf("does not receive %s: the transfer breaks off again and again (%v); look at its cable, its switch port and the MTU", file, err))
	}
}

// serveReport takes reports of agents without a certificate, which send the reason why they cannot get one. Any process on a
// node can do that, too, so a report about another node is rejected.
func (s *Server) serveReport(w http.ResponseWriter, r *http.Request) {
	mac, err := fleet.ParseMAC(r.PathValue("mac"))
	text, readErr := io.ReadAll(http.MaxBytesReader(w, r.Body, fleet.MaxReportText))
	if err = errors.Join(err, readErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	state := s.cfg.State()
	node, known := state.NodeByMAC(mac)
	from := addrPortOf(r.RemoteAddr)
	other, taken := state.NodeByIP(from.Addr())
	anonymous := !taken && from.Addr().Is6() && !isPrivileged(from) // any user of a node may have such an address
	if !known || taken && other.Name != node.Name || anonymous {
		http.Error(w, fmt.Sprintf("%s is not the MAC address of the node that asks", mac), http.StatusForbidden)
		return
	}
	if attestation.QuotesRefusal(string(text)) {
		return // the controller that refused has recorded it, in a warning that ends with its cause
	}
	s.cfg.Observer.RecordWarning(fleet.Warning{MAC: mac, Phase: fleet.PhaseManifest,
		Reason: fmt.Sprintf("its agent reports, unverified: %s", strings.ToValidUTF8(string(text), "?"))})
}

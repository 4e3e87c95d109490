// Package bootline composes the kernel's command line, and chooses the parts of the initramfs that go with it. iPXE,
// GRUB and kexec all start a kernel with these. It is pure.
package bootline

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// MaxControllers is how many controllers a script names, so that the kernel's command line stays within bounds.
const MaxControllers = 8

// Limit returns the first MaxControllers of some controllers.
func Limit(controllers []fleet.Controller) []fleet.Controller {
	return controllers[:min(len(controllers), MaxControllers)]
}

// MaxLength is what an x86 kernel keeps of its command line: COMMAND_LINE_SIZE, 2048, with the final NUL.
const MaxLength = 2047

// InitrdName is the initramfs's name in iPXE and for the kernel. A kernel that iPXE starts by UEFI asks for the file
// that initrd= names; one started by a BIOS gets it in memory and ignores the argument.
const InitrdName = "initrd.img"

// enterpriseKernel matches the releases of Enterprise Linux's kernels, such as 5.14.0-570.12.1.el9_6.x86_64.
var enterpriseKernel = regexp.MustCompile(`\.el\d`)

// enablePstore lets a crashing kernel save its last lines in UEFI variables. Enterprise Linux 8, 9 and 10 have
// efi-pstore built in and switched off. Only the command line switches it on in all of them, since older kernels read
// the parameter once, when they start (drivers/firmware/efi/efi-pstore.c). Other kernels do not get the argument: where
// efi-pstore is a module, the same option can make it register twice, which leaves it without a buffer.
// A node's own efi_pstore.pstore_disable=1 comes later on the command line, and so takes precedence.
const enablePstore = "efi_pstore.pstore_disable=0"

// A Boot is the input of a node's boot script.
type Boot struct {
	Plan             fleet.BootPlan
	FileServers      []fleet.Controller // for kernel and initramfs, in the order in which they are tried; at least one
	AgentFileServers []fleet.Controller // those of the family that Linux boots with; nil for FileServers
	AgentControllers []fleet.Controller // for samara.ctl=, in order; at least one, and as many as fit are named
	Pin              string             // SHA-256 of the cluster's CA key, 64 hexadecimal digits
	Now              time.Time          // for a machine whose clock is wrong
	Peers            []netip.AddrPort   // swarm ports of nodes that send the agent, which the initramfs then lacks
	WholeInitramfs   bool               // with all drivers and the agent
	DiskDrivers      bool               // the node uses its disks before it has the image
	TPMDrivers       bool               // the node uses its TPM, whose drivers come with those of all network cards
	PortNames        []string           // for samara.ifname=: the boot port gets one of them; nil leaves it its name
	Links            []*netif.Link      // for samara.links=: see netif.BootLinks
	Reserved         int                // characters that are added to the command line later
}

// FileServersForLinux returns the controllers from which the first stage and the agent fetch files. The firmware of a
// node with addresses of both families may boot over the other one.
func (b Boot) FileServersForLinux() []fleet.Controller {
	if b.AgentFileServers != nil {
		return b.AgentFileServers
	}
	return b.FileServers
}

// Parts select what an initramfs has beside the first stage and the drivers of network cards.
type Parts struct{ Whole, Disks, Links, Agent bool }

// Load returns the parts that a boot loader fetches, and the command line for them. The agent is left out if the
// command line has room for its sources. A machine that may open a rescue shell gets everything.
func (b Boot) Load() (Parts, string, error) {
	args, err := b.CommandLine()
	if err != nil || b.WholeInitramfs || slices.Contains(b.Plan.Node.KernelArgs, "samara.rescue") {
		return Parts{Whole: true}, args, err
	}
	var peers, fallback []string
	for _, p := range b.Peers {
		peers = append(peers, p.String())
	}
	for _, c := range Limit(b.FileServersForLinux()) {
		fallback = append(fallback, netip.AddrPortFrom(c.Address, c.Ports.Boot).String())
	}
	line := "samara.peers=" + strings.Join(peers, ",") + " samara.fallback=" + strings.Join(fallback, ",") + " " + args
	parts := Parts{Disks: b.DiskDrivers, Links: len(b.Links) > 0}
	if len(peers) == 0 || b.Reserved+len(line) > MaxLength {
		parts.Agent, line = true, args
	}
	return parts, line, nil
}

// CommandLine returns the kernel's arguments: Samara's, then the node's own.
func (b Boot) CommandLine() (string, error) {
	if len(b.FileServers) == 0 || len(b.AgentControllers) == 0 {
		return "", fmt.Errorf("%w boot script: no controller", fleet.ErrInvalid)
	}
	if len(b.Pin) != 64 || strings.Trim(b.Pin, "0123456789abcdef") != "" {
		return "", fmt.Errorf("%w CA pin %q: want 64 lower-case hexadecimal digits", fleet.ErrInvalid, b.Pin)
	}
	if off := ipv6Off(b.Plan.Node.KernelArgs); off != "" && b.Plan.Network.IsIPv6() {
		return "", fmt.Errorf("%w kernel argument %s: the node boots on the IPv6 network %s; remove the argument",
			fleet.ErrInvalid, off, b.Plan.Network.Name)
	}
	line := ""
	for named := Limit(b.AgentControllers); len(named) > 0; named = named[:len(named)-1] {
		if line = b.arguments(named); b.Reserved+len(line) <= MaxLength {
			return line, nil
		}
	}
	return "", fmt.Errorf("%w kernel arguments: %d characters with those of Samara, at most %d",
		fleet.ErrInvalid, b.Reserved+len(line), MaxLength)
}

// arguments returns the command line that names those controllers.
func (b Boot) arguments(named []fleet.Controller) string {
	var control []string
	for _, c := range named {
		control = append(control, netip.AddrPortFrom(c.Address, c.Ports.Control).String())
	}
	words := []string{
		"initrd=" + InitrdName,
		"samara.ctl=" + strings.Join(control, ","),
		"samara.ca=" + b.Pin,
		fmt.Sprintf("samara.image=%s:%d", b.Plan.Image, b.Plan.Version.Number),
		"samara.http=" + netip.AddrPortFrom(named[0].Address, named[0].Ports.Boot).String(),
		fmt.Sprintf("samara.time=%d", b.Now.Unix()),
	}
	if b.Plan.Held != 0 {
		words = append(words, fmt.Sprintf("samara.config=%d", b.Plan.Held))
	}
	if enterpriseKernel.MatchString(b.Plan.Version.KernelRelease) {
		words = append(words, enablePstore)
	}
	words = append(words, b.networkArguments()...)
	// As pxelinux writes it: the hardware type, 1 for Ethernet, then the address (RFC 826). Agents take what follows
	// for the node's own.
	words = append(words, "BOOTIF=01-"+strings.ReplaceAll(b.Plan.Interface.MAC.String(), ":", "-"))
	if len(b.PortNames) > 0 { // after BOOTIF, so that another name rules out a soft reboot
		words = append(words, "samara.ifname="+strings.Join(b.PortNames, ","))
	}
	return strings.Join(append(words, b.Plan.Node.KernelArgs...), " ")
}

// networkArguments returns what the first stage cannot learn by DHCP. DHCPv6 has no prefix length, gateway or MTU. By
// the subnet the first stage also tells the boot network from another that a port's untagged frames reach.
func (b Boot) networkArguments() (words []string) {
	network, port := b.Plan.Network, b.Plan.Interface
	if len(b.Links) > 0 {
		words = append(words, "samara.links="+linksArgument(b.Links))
	}
	if len(b.Links) > 0 || network.IsIPv6() {
		words = append(words, "samara.subnet="+network.Subnet.String())
	}
	if !network.IsIPv6() {
		return words
	}
	if gateway := network.GatewayOf(port); gateway.IsValid() {
		words = append(words, "samara.gateway="+gateway.String())
	}
	if port.MTU != 0 {
		words = append(words, fmt.Sprintf("samara.mtu=%d", port.MTU))
	}
	return words
}

// linksArgument returns links in the form that cmdline.Link describes.
func linksArgument(links []*netif.Link) string {
	var texts []string
	for _, l := range links {
		text := string(l.Kind) + ":" + l.Device
		switch l.Kind {
		case netif.VLAN:
			text += fmt.Sprintf(":%d", l.VLAN)
		case netif.Bond:
			for name, value := range l.Bond.All() {
				text += ":" + name + "=" + value
			}
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, ",")
}

// ipv6Off returns the argument that switches IPv6 off, or "". The kernel takes the last value of a parameter.
func ipv6Off(args []string) string {
	for _, parameter := range []string{"ipv6.disable=", "ipv6.disable_ipv6="} {
		last := ""
		for _, arg := range args {
			if strings.HasPrefix(arg, parameter) {
				last = arg
			}
		}
		if last != "" && last != parameter+"0" {
			return last
		}
	}
	return ""
}

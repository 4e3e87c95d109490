// Package ipxe writes the scripts that iPXE runs: the one that boots a node, and those that show why a machine cannot boot and
// retry. It is pure.
//
// The scripts use only commands that builds since 2015 have, Debian's among them. No failure ends a script: each command that can
// fail is followed by || and an alternative, so that no machine stops at a prompt that nobody sees. iPXE splits a line at blanks
// before it expands ${settings}, knows no quotes, ends a command at the words ||, && and ;, and takes a word that begins with #
// for a comment (iPXE, core/exec.c). Everything put into a script is typed, checked against those rules, or escaped.
package ipxe

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// MaxControllers is how many controllers a script names, so that the kernel's command line stays within bounds.
const MaxControllers = 8

// maxCommandLine is what an x86 kernel keeps of its command line: COMMAND_LINE_SIZE, 2048, with the final NUL.
const maxCommandLine = 2047

// Timeouts of iPXE without a received byte, after which it asks the next controller (iPXE, core/monojob.c; since March 2014).
// Without them iPXE connects for 16 s, and waits for the rest of a file for ever, or since December 2025 for two minutes. A kernel
// may come from a controller that serves a thousand machines over one lossy link, where Linux retransmits a segment for the sixth
// time after 6 s.
const (
	scriptTimeout = 5 * time.Second
	fileTimeout   = 10 * time.Second
)

// initrdName is the initramfs's name in iPXE and for the kernel. A kernel started by UEFI asks for the file that initrd= names; one
// started by a BIOS gets it in memory and ignores the argument.
const initrdName = "initrd.img"

// A Boot is the input of a node's boot script.
type Boot struct {
	Plan             fleet.BootPlan
	FileServers      []fleet.Controller // for kernel and initramfs, in the order in which iPXE tries them; at least one
	AgentControllers []fleet.Controller // for samara.ctl=, in order; at least one, and as many as fit into the kernel's command line
	Pin              string             // SHA-256 of the cluster's CA key, 64 hexadecimal digits
	Now              time.Time          // for a machine whose clock is wrong
	Peers            []netip.AddrPort   // swarm ports of nodes that send the agent, which is then left out of the initramfs
	WholeInitramfs   bool               // with all drivers and the agent
	DiskDrivers      bool               // the node uses its disks before it has the image
	PortNames        []string           // for samara.ifname=: the boot port gets one of them; nil leaves it its name
}

// Script returns the script that boots the node. The error names the part of b that iPXE or the kernel cannot take, and what to
// change.
func (b Boot) Script() ([]byte, error) {
	args, err := b.CommandLine()
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", b.Plan.Node.Name, err)
	}
	v, controllers := b.Plan.Version, limitControllers(b.FileServers)
	initramfs, args := b.initramfs(args)
	var s script
	s.line("#!ipxe")
	s.line("echo")
	s.line("echo %s", escapeText(fmt.Sprintf("Samara: node %s, image %s:%d, kernel %s", b.Plan.Node.Name, b.Plan.Image, v.Number, v.KernelRelease)))
	s.line("imgfree ||")
	s.checkProcessor(v.Arch, b.Plan.Interface.MAC, controllers)
	s.fetch("kernel", "vmlinuz", v.Kernel.Digest.String(), controllers)
	s.fetch("initrd", initrdName, initramfs, controllers)
	s.line("imgargs vmlinuz %s || goto failed", escapeArguments(args))
	s.line("echo %s", escapeText("Samara: starting the kernel"))
	s.line("boot || goto failed")
	s.line(":failed")
	s.line("echo %s (${errno})", escapeText(fmt.Sprintf("Samara: node %s could not be started", b.Plan.Node.Name)))
	s.retry(b.Plan.Interface.MAC, controllers, 5)
	return s.Bytes(), nil
}

// initramfs returns the blob to fetch, and the command line that goes with it. The controller leaves out the drivers of other network cards, and the agent if
// the command line has room for its sources. A machine that may open a rescue shell gets everything.
func (b Boot) initramfs(args string) (blob, line string) {
	blob = b.Plan.Version.Initramfs.Digest.String()
	if b.WholeInitramfs || slices.Contains(b.Plan.Node.KernelArgs, "samara.rescue") {
		return blob, args
	}
	blob += "?card=${netX/busid:hexhyp}"
	if b.DiskDrivers {
		blob += "&disks=yes"
	}
	var peers, fallback []string
	for _, p := range b.Peers {
		peers = append(peers, p.String())
	}
	for _, c := range limitControllers(b.FileServers) {
		fallback = append(fallback, fmt.Sprintf("%s:%d", c.Address, c.Ports.Boot))
	}
	line = fmt.Sprintf("samara.peers=%s samara.fallback=%s %s", strings.Join(peers, ","), strings.Join(fallback, ","), args)
	if len(peers) == 0 || len(line) > maxCommandLine {
		return blob, args
	}
	return blob + "&agent=no", line
}

// CommandLine returns the kernel's arguments: Samara's, then the node's own.
func (b Boot) CommandLine() (string, error) {
	if len(b.FileServers) == 0 || len(b.AgentControllers) == 0 {
		return "", fmt.Errorf("%w boot script: no controller", fleet.ErrInvalid)
	}
	if len(b.Pin) != 64 || strings.Trim(b.Pin, "0123456789abcdef") != "" {
		return "", fmt.Errorf("%w CA pin %q: want 64 lower-case hexadecimal digits", fleet.ErrInvalid, b.Pin)
	}
	for _, a := range b.Plan.Node.KernelArgs {
		if err := checkArgument(a); err != nil {
			return "", fmt.Errorf("node %s: %w", b.Plan.Node.Name, err)
		}
	}
	line := ""
	for named := limitControllers(b.AgentControllers); len(named) > 0; named = named[:len(named)-1] {
		if line = b.arguments(named); len(line) <= maxCommandLine {
			return line, nil
		}
	}
	return "", fmt.Errorf("%w kernel arguments: %d characters with those of Samara, at most %d", fleet.ErrInvalid, len(line), maxCommandLine)
}

// arguments returns the command line that names those controllers.
func (b Boot) arguments(named []fleet.Controller) string {
	var control []string
	for _, c := range named {
		control = append(control, fmt.Sprintf("%s:%d", c.Address, c.Ports.Control))
	}
	words := []string{
		"initrd=" + initrdName,
		"samara.ctl=" + strings.Join(control, ","),
		"samara.ca=" + b.Pin,
		fmt.Sprintf("samara.image=%s:%d", b.Plan.Image, b.Plan.Version.Number),
		fmt.Sprintf("samara.http=%s:%d", named[0].Address, named[0].Ports.Boot),
		fmt.Sprintf("samara.time=%d", b.Now.Unix()),
	}
	if b.Plan.Held != 0 {
		words = append(words, fmt.Sprintf("samara.config=%d", b.Plan.Held))
	}
	// As pxelinux writes it: the hardware type, 1 for Ethernet, then the address (RFC 826). Agents take what follows for the node's own.
	words = append(words, "BOOTIF=01-"+hyphens(b.Plan.Interface.MAC))
	if len(b.PortNames) > 0 { // after BOOTIF, so that another name rules out a soft reboot
		words = append(words, "samara.ifname="+strings.Join(b.PortNames, ","))
	}
	return strings.Join(append(words, b.Plan.Node.KernelArgs...), " ")
}

// Unknown returns the script for a machine that no node has: it shows the MAC address and how to add a node, and retries.
func Unknown(mac fleet.MAC, cluster string, controllers []fleet.Controller) []byte {
	var s script
	s.line("#!ipxe")
	s.line("echo")
	s.line("echo %s", escapeText(fmt.Sprintf("Samara: %s is the MAC address of no node of cluster %s.", mac, cluster)))
	s.line("echo %s", escapeText("To make it one, on a controller: samara node add NAME --mac "+mac.String()+" --ip ADDRESS --image IMAGE"))
	s.retry(mac, limitControllers(controllers), 30)
	return s.Bytes()
}

// Discovered returns the script for a machine that is about to become a node: it retries soon.
func Discovered(mac fleet.MAC, cluster string, controllers []fleet.Controller) []byte {
	var s script
	s.line("#!ipxe")
	s.line("echo")
	s.line("echo %s", escapeText(fmt.Sprintf("Samara: %s is new to cluster %s; a node is being chosen for it", mac, cluster)))
	s.retry(mac, limitControllers(controllers), 2)
	return s.Bytes()
}

// Refusal returns the script for a machine that cannot boot now: it shows the reason, and retries.
func Refusal(mac fleet.MAC, reason string, controllers []fleet.Controller) []byte {
	var s script
	s.line("#!ipxe")
	s.line("echo")
	s.line("echo %s", escapeText("Samara: "+reason))
	s.retry(mac, limitControllers(controllers), 10)
	return s.Bytes()
}

// Queued returns the script for a machine that waits for its turn: it shows its place, and asks again after some seconds.
func Queued(mac fleet.MAC, place, seconds int, controllers []fleet.Controller) []byte {
	var s script
	s.line("#!ipxe")
	s.line("echo Samara: many machines boot at once, this one is number %d in the queue", place)
	s.line("sleep %d ||", seconds)
	s.line("imgfree ||")
	s.chain(hyphens(mac), limitControllers(controllers))
	s.retry(mac, limitControllers(controllers), 5)
	return s.Bytes()
}

// Forward returns a script that continues with that of other controllers, and with fallback, a script of this package, if none of them answers.
func Forward(mac fleet.MAC, controllers []fleet.Controller, fallback []byte) []byte {
	var s script
	s.line("#!ipxe")
	s.chain(hyphens(mac), limitControllers(controllers))
	s.Write(bytes.TrimPrefix(fallback, []byte("#!ipxe\n")))
	return s.Bytes()
}

// Restart returns the script for a machine that another server boots: it shows the reason, and restarts, so that the machine asks
// for a server again.
func Restart(reason string) []byte {
	var s script
	s.line("#!ipxe")
	s.line("echo")
	s.line("echo %s", escapeText("Samara: "+reason))
	s.line("sleep 10 ||")
	s.line("reboot")
	return s.Bytes()
}

// Autoexec returns the script that iPXE fetches by the name autoexec.ipxe from where it was loaded itself (iPXE 2021
// and later): it configures the network and asks for the machine's own script.
//
// A switch may drop a port's frames for 50 s after it is opened. The command dhcp gives up after 15 s and closes the
// port (iPXE, hci/commands/ifmgmt_cmd.c), which starts that time anew. So the script uses the firmware's lease for a
// minute before it asks for another, and after a failure it opens the ports long before it asks again.
func Autoexec(controllers []fleet.Controller) []byte {
	var s script
	s.line("#!ipxe")
	s.line("isset ${ip} && goto open ||")
	s.line(":lease")
	s.line("dhcp ||")
	s.line("isset ${ip} && goto open ||")
	s.line("echo %s", escapeText("Samara: no DHCP server answers; waiting for the switch to forward"))
	s.line("ifopen ||")
	s.line("sleep 55 ||")
	s.line("goto lease")
	s.line(":open") // only the port with the address, which makes it netX
	s.line("set samara-port:int32 0 ||")
	s.line(":port")
	s.line("isset ${net${samara-port}/ip} && ifopen net${samara-port} || ifclose net${samara-port} ||")
	s.line("inc samara-port ||")
	s.line("isset ${net${samara-port}/mac} && goto port ||")
	s.line("set samara-round:int32 0 ||")
	s.line(":again")
	s.chain("${netX/mac:hexhyp}", limitControllers(controllers))
	s.line("echo %s", escapeText("Samara: no controller answers; trying again"))
	s.line("sleep 3 ||")
	s.line("inc samara-round ||")
	s.line("iseq ${samara-round} 20 && goto lease ||")
	s.line("goto again")
	return s.Bytes()
}

// A script is a buffer for a script. Its methods write whole lines.
type script struct{ bytes.Buffer }

func (s *script) line(format string, args ...any) {
	fmt.Fprintf(s, format, args...)
	s.WriteByte('\n')
}

// ArchParam is the query parameter with which a machine names its architecture when it asks for its script.
const ArchParam = "arch"

// checkProcessor has a machine whose processor the script is not made for ask for its own script. An iPXE for BIOS
// calls itself i386 whatever the processor.
func (s *script) checkProcessor(arch string, mac fleet.MAC, controllers []fleet.Controller) {
	other, ifOther := "arm64", "iseq ${buildarch} arm64 && %s ||"
	if arch == "arm64" {
		other, ifOther = "amd64", "iseq ${buildarch} arm64 || %s ||"
	}
	for _, c := range controllers {
		s.line(ifOther, fmt.Sprintf("chain --timeout %d --replace %s/boot/%s?%s=%s",
			scriptTimeout.Milliseconds(), bootURL(c), hyphens(mac), ArchParam, other))
	}
	s.line(ifOther, "echo "+escapeText("Samara: the image is for "+arch+" machines; this iPXE is for")+" ${buildarch}")
	s.line(ifOther, "goto again")
}

// fetch loads a blob from the first controller that has it and does not stall.
func (s *script) fetch(command, name, blob string, controllers []fleet.Controller) {
	for _, c := range controllers {
		fmt.Fprintf(s, "%s --timeout %d --name %s %s/blob/%s || ", command, fileTimeout.Milliseconds(), name, bootURL(c), blob)
	}
	s.line("goto failed")
}

// chain continues with the script of a machine from the first controller that answers.
func (s *script) chain(mac string, controllers []fleet.Controller) {
	for _, c := range controllers {
		s.line("chain --timeout %d --replace %s/boot/%s ||", scriptTimeout.Milliseconds(), bootURL(c), mac)
	}
}

// retry fetches a new script from the controllers for ever, after a delay of seconds to twice as many. The delay depends on the
// MAC, so that a thousand machines that fail together do not retry together. After ten rounds without an answer the machine
// restarts: it may have been moved to another network.
func (s *script) retry(mac fleet.MAC, controllers []fleet.Controller, seconds int) {
	h := fnv.New32a()
	h.Write(mac[:])
	s.line(":again")
	s.line("set samara-round:int32 0 ||")
	s.line(":retry")
	s.line("echo %s", escapeText("Samara: trying again"))
	s.line("sleep %d ||", seconds+int(h.Sum32()%uint32(seconds+1)))
	s.line("imgfree ||")
	s.chain(hyphens(mac), controllers)
	s.line("inc samara-round ||")
	s.line("iseq ${samara-round} 10 && reboot ||")
	s.line("goto retry")
}

// bootURL returns the URL of a controller's boot service.
func bootURL(c fleet.Controller) string { return fmt.Sprintf("http://%s:%d", c.Address, c.Ports.Boot) }

func limitControllers(controllers []fleet.Controller) []fleet.Controller {
	return controllers[:min(len(controllers), MaxControllers)]
}

func hyphens(m fleet.MAC) string { return strings.ReplaceAll(m.String(), ":", "-") }

// checkArgument returns an error if the kernel would not receive a unchanged, as one argument. iPXE has no escape for
// ${: it expands the result of an expansion again (iPXE, expand_settings in core/settings.c).
func checkArgument(a string) error {
	for i, r := range a {
		if r < ' ' || r > '~' || strings.HasPrefix(a[i:], "${") {
			return fmt.Errorf("%w kernel argument %q: iPXE cannot pass on %q at position %d", fleet.ErrInvalid, a, r, i+1)
		}
	}
	if !fleet.IsListItem(a) {
		return fmt.Errorf("%w kernel argument %q: want one word, with blanks only in quotes", fleet.ErrInvalid, a)
	}
	if endsCommand(a) {
		return fmt.Errorf("%w kernel argument %q: it ends a command in iPXE", fleet.ErrInvalid, a)
	}
	return nil
}

func endsCommand(word string) bool {
	return strings.HasPrefix(word, "#") || word == "||" || word == "&&" || word == ";"
}

// nothing is a setting that is never set, which iPXE expands to no text.
const nothing = "${samara-nothing}"

// escapeArguments returns the words that iPXE joins to a command line again, with one blank between each two. Within
// the kernel's quotes, a word may be empty or look like the end of the command.
func escapeArguments(line string) string {
	words := strings.Split(line, " ")
	for i, w := range words {
		if w == "" || endsCommand(w) {
			words[i] = nothing + w
		}
	}
	return strings.Join(words, " ")
}

// escapeText escapes a message for echo: printable ASCII, without anything that iPXE would expand or take for the end of the command
// or for an option. It is at most 300 bytes, a few lines of a screen.
func escapeText(s string) string {
	s = strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case r < ' ' || r > '~', strings.ContainsRune("${}\\|&#", r):
			return '_'
		}
		return r
	}, s)
	words := strings.Fields(s[:min(len(s), 300)])
	for i, w := range words {
		if w == ";" {
			words[i] = ","
		}
	}
	if len(words) > 0 && words[0][0] == '-' {
		words[0] = "_" + words[0][1:]
	}
	return strings.Join(words, " ")
}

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
	"cmp"
	"fmt"
	"hash/fnv"
	"net/netip"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/bootline"
)

// Timeouts of iPXE without a received byte, after which it asks the next controller (iPXE, core/monojob.c; since March 2014).
// Without them iPXE connects for 16 s, and waits for the rest of a file for ever, or since December 2025 for two minutes. A kernel
// may come from a controller that serves a thousand machines over one lossy link, where Linux retransmits a segment for the sixth
// time after 6 s.
const (
	scriptTimeout = 5 * time.Second
	fileTimeout   = 10 * time.Second
)

// A Boot is the input of a node's boot script.
type Boot bootline.Boot

// Script returns the script that boots the node. The error names the part of b that iPXE or the kernel cannot take, and what to
// change.
func (b Boot) Script() ([]byte, error) {
	parts, args, err := bootline.Boot(b).Load()
	for _, a := range b.Plan.Node.KernelArgs {
		err = cmp.Or(checkArgument(a), err)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", b.Plan.Node.Name, err)
	}
	v, controllers := b.Plan.Version, bootline.Limit(b.FileServers)
	s := announce(fmt.Sprintf("Samara: node %s, image %s:%d, kernel %s",
		b.Plan.Node.Name, b.Plan.Image, v.Number, v.KernelRelease))
	s.line("imgfree ||")
	s.checkProcessor(v.Arch, b.Plan.Interface.MAC, controllers)
	s.fetch("kernel", "vmlinuz", v.Kernel.Digest.String(), controllers)
	s.fetch("initrd", bootline.InitrdName, v.Initramfs.Digest.String()+b.query(parts), controllers)
	s.line("imgargs vmlinuz %s || goto failed", escapeArguments(args))
	s.line("echo %s", escapeText("Samara: starting the kernel"))
	s.line("boot || goto failed")
	s.line(":failed")
	s.line("echo %s (${errno})", escapeText(fmt.Sprintf("Samara: node %s could not be started", b.Plan.Node.Name)))
	s.retry(b.Plan.Interface.MAC, controllers, 5)
	return s.Bytes(), nil
}

// query returns the query that asks for parts of the initramfs. The controller leaves out the drivers of other cards.
func (b Boot) query(p bootline.Parts) string {
	if p.Whole {
		return ""
	}
	query := "?card="
	if !b.TPMDrivers {
		query += "${netX/busid:hexhyp}"
	}
	if p.Disks {
		query += "&disks=yes"
	}
	if p.Links {
		query += "&links=yes"
	}
	if !p.Agent {
		query += "&agent=no"
	}
	return query
}

// Unknown returns the script for a machine that no node has: it shows the MAC address and how to add a node, and retries.
func Unknown(mac fleet.MAC, cluster string, controllers []fleet.Controller) []byte {
	s := announce(fmt.Sprintf("Samara: %s is the MAC address of no node of cluster %s.", mac, cluster))
	s.line("echo %s", escapeText("To make it one, on a controller: samara node add NAME --mac "+mac.String()+" --ip ADDRESS --image IMAGE"))
	s.retry(mac, bootline.Limit(controllers), 30)
	return s.Bytes()
}

// Discovered returns the script for a machine that is about to become a node: it retries soon.
func Discovered(mac fleet.MAC, cluster string, controllers []fleet.Controller) []byte {
	s := announce(fmt.Sprintf("Samara: %s is new to cluster %s; a node is being chosen for it", mac, cluster))
	s.retry(mac, bootline.Limit(controllers), 2)
	return s.Bytes()
}

// Refusal returns the script for a machine that cannot boot now: it shows the reason, and retries.
func Refusal(mac fleet.MAC, reason string, controllers []fleet.Controller) []byte {
	s := announce("Samara: " + reason)
	s.retry(mac, bootline.Limit(controllers), 10)
	return s.Bytes()
}

// Queued returns the script for a machine that waits for its turn: it shows its place, and asks again after some seconds.
func Queued(mac fleet.MAC, place, seconds int, controllers []fleet.Controller) []byte {
	var s script
	s.line("#!ipxe")
	s.line("echo Samara: many machines boot at once, this one is number %d in the queue", place)
	s.line("sleep %d ||", seconds)
	s.line("imgfree ||")
	s.chain(hyphens(mac), bootline.Limit(controllers))
	s.retry(mac, bootline.Limit(controllers), 5)
	return s.Bytes()
}

// Forward returns a script that continues with that of other controllers, and with fallback, a script of this package, if none of them answers.
func Forward(mac fleet.MAC, controllers []fleet.Controller, fallback []byte) []byte {
	var s script
	s.line("#!ipxe")
	s.chain(hyphens(mac), bootline.Limit(controllers))
	s.Write(bytes.TrimPrefix(fallback, []byte("#!ipxe\n")))
	return s.Bytes()
}

// Restart returns the script for a machine that another server boots: it shows the reason, and restarts, so that the machine asks
// for a server again.
func Restart(reason string) []byte {
	s := announce("Samara: " + reason)
	s.line("sleep 10 ||")
	s.line("reboot")
	return s.Bytes()
}

// Exit returns the script that shows a reason, and returns to the firmware. UEFI tries its next boot device only after
// a failure, and may show its menu after a success (UEFI 2.10, 3.1.1).
func Exit(reason string) []byte {
	s := announce("Samara: " + reason)
	s.line("exit 1")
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
	s.chain("${netX/mac:hexhyp}", bootline.Limit(controllers))
	s.line("echo %s", escapeText("Samara: no controller answers; trying again"))
	s.line("sleep 3 ||")
	s.line("inc samara-round ||")
	s.line("iseq ${samara-round} 20 && goto lease ||")
	s.line("goto again")
	return s.Bytes()
}

// A script is a buffer for a script. Its methods write whole lines.
type script struct{ bytes.Buffer }

// announce begins a script that shows a text after an empty line.
func announce(text string) *script {
	s := new(script)
	s.line("#!ipxe")
	s.line("echo")
	s.line("echo %s", escapeText(text))
	return s
}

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
func bootURL(c fleet.Controller) string {
	return "http://" + netip.AddrPortFrom(c.Address, c.Ports.Boot).String()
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

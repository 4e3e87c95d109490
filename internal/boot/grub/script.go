// Package grub writes the scripts that a distribution's signed GRUB runs, and recognizes them in what GRUB has
// measured. It is pure.
//
// GRUB fetches Entry, which asks the controllers for the machine's own script until one of them starts a kernel. The
// scripts use only commands that the signed builds of Debian, Ubuntu and Enterprise Linux have, and none ends at a
// prompt. Every value stands in single quotes, within which GRUB expands nothing (its manual, "Shell-like scripting").
//
// Controllers verify boots whose scripts another release has written, so only the text of Entry may change.
package grub

import (
	"fmt"
	"net/netip"
	"path"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Names of files. A machine's files are in the directory secure/MAC/CPU, since shim asks for GRUB beside itself.
const (
	Dir        = "secure"
	AnyMachine = "any"   // in place of the MAC address: the node that has the client's IP address
	StaleDir   = "stale" // before Dir: the script is wanted even if the controller lacks recent changes
	EntryFile  = "grub.cfg"
	ScriptFile = "boot.cfg"
)

// ShimPath returns the path of the first loader of a machine. arch is amd64 or arm64.
func ShimPath(mac fleet.MAC, arch string) string {
	file := "x86_64/shimx64.efi"
	if arch == "arm64" {
		file = "arm64/shimaa64.efi"
	}
	return path.Join(Dir, strings.ReplaceAll(mac.String(), ":", "-"), file)
}

// A Protocol is how GRUB fetches files.
type Protocol string

// The protocols.
const (
	HTTP Protocol = "HTTP"
	TFTP Protocol = "TFTP"
)

// Devices returns GRUB's names of controllers.
func (p Protocol) Devices(controllers []fleet.Controller) (devices []string) {
	for _, c := range controllers {
		device := fmt.Sprintf("(http,%s)", netip.AddrPortFrom(c.Address, c.Ports.Boot))
		if p == TFTP && c.Address.Is6() {
			device = fmt.Sprintf("(tftp,[%s])", c.Address)
		} else if p == TFTP {
			device = fmt.Sprintf("(tftp,%s)", c.Address)
		}
		devices = append(devices, device)
	}
	return devices
}

// maxRounds is how often a machine asks for its script before it restarts. GRUB adds each command to the firmware's
// event log, which may have no more than 64 KiB, and some builds open no file once that is full.
const maxRounds = 60

// Entry returns the configuration that GRUB fetches by itself. It asks the devices in their order.
func Entry(devices []string) []byte {
	var rounds []string
	for i := range maxRounds {
		rounds = append(rounds, strconv.Itoa(i+1))
	}
	return fmt.Appendf(nil, `set %s
for samara_round in %s; do
	for samara_server in $samara_servers; do
		source "$samara_server/%s/$net_default_mac/$grub_cpu/%s"
	done
	echo 'Samara: no controller answers; trying again'
	sleep 5
done
reboot
`, quote(servers(devices)), strings.Join(rounds, " "), Dir, ScriptFile)
}

func servers(devices []string) string { return "samara_servers=" + strings.Join(devices, " ") }

// Wait returns the script that shows a text, and after some seconds asks these devices for another script.
func Wait(text string, seconds int, devices []string) []byte {
	return waitScript([waitCommands]string{
		"set " + servers(devices), "echo " + message(text), "sleep " + strconv.Itoa(seconds), nextRound,
	})
}

const (
	waitCommands = 4
	nextRound    = "continue 2" // of the loops in Entry
)

// waitScript returns the script of commands as GRUB logs them. Each has one argument.
func waitScript(commands [waitCommands]string) (script []byte) {
	for _, c := range commands {
		name, argument, _ := strings.Cut(c, " ")
		script = fmt.Appendf(script, "%s %s\n", name, quote(argument))
	}
	return script
}

// Restart returns the script that shows a text and restarts the machine, which then asks for a boot server again.
func Restart(text string) []byte {
	return fmt.Appendf(nil, "echo %s\nsleep 30\nreboot\n", quote(message(text)))
}

// Exit returns the script that shows a text, and returns to the firmware.
func Exit(text string) []byte { return fmt.Appendf(nil, "echo %s\nexit 1\n", quote(message(text))) }

// A Boot is what GRUB is to start.
type Boot struct {
	Title     string   `json:"title"`
	Devices   []string `json:"devices"` // that have both files, in the order in which they are tried
	Kernel    string   `json:"kernel"`  // its path there
	Initramfs string   `json:"initramfs"`
	Args      []string `json:"args"` // as Arguments returns them
}

// Start is the script at StartDir, followed by the path of an initramfs. A machine fetches it to see that its
// controller has that initramfs and is still alive: after an HTTP boot, GRUB takes a failed transfer for a good one.
const (
	Start    = "echo 'Samara: starting the kernel'\nboot\n"
	StartDir = "/" + Dir + "/start"
)

const setTicket = "set samara_ticket="

// Script returns the script that starts the kernel. GRUB writes the ticket, which may be "", into the event log.
func (b Boot) Script(ticket string) []byte {
	return fmt.Appendf(nil, `echo %s
%s%s
for samara_server in %s; do
	if linux "$samara_server"%s %s; then
		if initrd "$samara_server"%s; then
			source "$samara_server"%s
		fi
	fi
done
%s`, quote(message(b.Title)), setTicket, quote(ticket), quote(b.Devices...), quote(b.Kernel), quote(b.Args...),
		quote(b.Initramfs), quote(StartDir+b.Initramfs), Restart("the kernel could not be started; restarting"))
}

// Arguments returns kernel arguments as GRUB must get them. It passes a="b c" on as "a=b c", which is the same to the
// kernel. It returns an error if GRUB would change an argument: it puts a backslash before each quote and
// backslash, which the kernel does not remove (grub-core/lib/cmdline.c).
func Arguments(args []string) (words []string, err error) {
	for _, a := range args {
		word := a
		if name, value, ok := strings.Cut(a, `"`); ok && strings.Index(name, "=") == len(name)-1 {
			word = name + strings.TrimSuffix(value, `"`)
		}
		if word == "" || strings.ContainsAny(word, `"'\`) || strings.ContainsFunc(word, isUnprintable) {
			return nil, fmt.Errorf(`kernel argument %q with secure_boot: GRUB cannot pass on ' and \, `+
				`nor double quotes except around a whole value; remove them`, a)
		}
		words = append(words, word)
	}
	return words, nil
}

func isUnprintable(r rune) bool { return r < ' ' || r > '~' }

// quote returns words as text for a script.
func quote(words ...string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
	}
	return strings.Join(quoted, " ")
}

// message returns a text as one short line for the machine's screen.
func message(text string) string { return "Samara: " + phrase.ASCII(phrase.Cut(text, 300), ' ') }

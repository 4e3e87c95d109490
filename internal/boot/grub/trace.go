package grub

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A Trace is the strings that GRUB has measured, in order: each command with its expanded arguments, and the command
// line of each kernel that it loaded (GRUB's manual, "Measured Boot").
type Trace []string

// Ticket returns the ticket of the first boot script that ran, or "".
func (t Trace) Ticket() string {
	for _, s := range t {
		if ticket, ok := strings.CutPrefix(s, setTicket); ok {
			return ticket
		}
	}
	return ""
}

// Scripts returns the scripts of Wait that ran, and those of b. All of them are text, whoever wrote the trace.
func (t Trace) Scripts(b Boot) [][]byte {
	scripts := [][]byte{b.Script(t.Ticket()), []byte(Start)}
	for end := waitCommands; end <= len(t); end++ {
		commands := [waitCommands]string(t[end-waitCommands : end])
		if t[end-1] == nextRound && strings.HasPrefix(commands[0], "set ") &&
			!strings.ContainsFunc(strings.Join(commands[:], ""), isUnprintable) {
			scripts = append(scripts, waitScript(commands))
		}
	}
	return scripts
}

// CommandLines returns what the kernel's command line may be, without the BOOT_IMAGE= that GRUB puts before it.
func (b Boot) CommandLines() (lines []string) {
	args := slices.Clone(b.Args)
	for i, a := range args {
		if strings.Contains(a, " ") {
			args[i] = `"` + a + `"`
		}
	}
	for _, device := range b.Devices {
		lines = append(lines, device+b.Kernel+" "+strings.Join(args, " "))
	}
	return lines
}

// isHarmless reports whether a command has no effect on the kernel that is started. Beside those of this package, they
// are those of the configurations that distributions build into GRUB. Under Secure Boot, insmod loads no file.
func isHarmless(command string) bool {
	return slices.Contains([]string{
		"[", "boot", "configfile", "continue", "echo", "export", "insmod", "normal", "regexp", "search", "set", "sleep",
		"source", "test", "unset",
	}, command)
}

// Check returns an error unless GRUB has started b, and done nothing else that matters. It checks every string: a
// kernel can add any to the end of the trace.
func (t Trace) Check(b Boot) error {
	lines, loaded, complete := b.CommandLines(), false, false
	for _, s := range t {
		command, rest, _ := strings.Cut(s, " ")
		isOnDevice := func(file string) bool {
			return slices.ContainsFunc(b.Devices, func(device string) bool { return rest == device+file })
		}
		switch {
		case command == "boot" && !complete:
			return errors.New("GRUB started the kernel without its initramfs")
		case isHarmless(command):
		case command == "linux":
			// If it succeeds, its command line follows. That begins with the kernel's path, and so is no command.
			if loaded, complete = false, false; !strings.HasPrefix(rest, "(") {
				return fmt.Errorf("GRUB ran %.200q, which no controller sent", s)
			}
		case slices.Contains(lines, s):
			loaded = true
		case strings.HasSuffix(command, b.Kernel):
			return fmt.Errorf("the kernel's arguments are not those that controllers sent: %s", compare(s, lines[0]))
		case command == "initrd" && isOnDevice(b.Initramfs):
			complete = loaded
		case command == "initrd":
			return fmt.Errorf("the initramfs is not the one that controllers sent: GRUB ran %.200q", s)
		default:
			return fmt.Errorf("GRUB ran %.200q, which no controller sent", s)
		}
	}
	if !complete {
		return errors.New("GRUB has not measured the start of a kernel")
	}
	return nil
}

// compare describes the first difference of two command lines.
func compare(got, want string) string {
	have, sent := fleet.SplitList(got)[1:], fleet.SplitList(want)[1:]
	if i := slices.IndexFunc(have, func(a string) bool { return !slices.Contains(sent, a) }); i >= 0 {
		return fmt.Sprintf("%.100q was added", have[i])
	}
	if i := slices.IndexFunc(sent, func(a string) bool { return !slices.Contains(have, a) }); i >= 0 {
		return fmt.Sprintf("%.100q is missing", sent[i])
	}
	return "their order or the kernel's server differs"
}

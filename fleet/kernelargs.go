package fleet

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// specialArgsFormat brought kernel arguments that have one of specialInArg.
const specialArgsFormat = 5

const specialInArg = " '\"\\`$#;|&"

// SplitList returns the items of a value of KindList. It splits at white space outside of double quotes, as the kernel
// splits its command line, and keeps the quotes.
func SplitList(text string) []string {
	var items []string
	for {
		if text = strings.TrimLeftFunc(text, unicode.IsSpace); text == "" {
			return items
		}
		end, quoted := len(text), false
		for at, r := range text {
			if quoted = quoted != (r == '"'); !quoted && unicode.IsSpace(r) {
				end = at
				break
			}
		}
		items, text = append(items, text[:end]), text[end:]
	}
}

// IsListItem reports whether text is one item of a value of KindList, and closes its double quotes.
func IsListItem(text string) bool {
	return strings.Count(text, `"`)%2 == 0 && slices.Equal(SplitList(text), []string{text})
}

// checkKernelArgs validates the arguments of one node or profile.
func checkKernelArgs(args []string) error {
	if len(args) > MaxKernelArgs {
		return fmt.Errorf("%w kernel arguments: %d, at most %d", ErrInvalid, len(args), MaxKernelArgs)
	}
	total := 0
	for _, a := range args {
		if err := checkKernelArg(a); err != nil {
			return err
		}
		total += len(a) + 1
	}
	// The x86 kernel's command line holds 2047 bytes (COMMAND_LINE_SIZE); ours take up to 700 of them.
	if total > 1300 {
		return fmt.Errorf("%w kernel arguments: %d characters in all, at most 1300", ErrInvalid, total)
	}
	return nil
}

// checkKernelArg accepts what reaches the kernel as one argument, except for those that Samara sets.
func checkKernelArg(a string) error {
	if a == "" || isSpecialArg(a) {
		if want := argSyntax(a); want != "" {
			return fmt.Errorf("%w kernel argument %q: want one word %s", ErrInvalid, a, want)
		}
	}
	if err := checkASCII("kernel argument", a, 512); err != nil {
		return err
	}
	unquoted := strings.ReplaceAll(a, `"`, "") // as the agent reads it
	for _, own := range []string{"samara.ctl=", "samara.ca=", "samara.image=", "BOOTIF=", "initrd="} {
		if strings.HasPrefix(unquoted, own) {
			return fmt.Errorf("%w kernel argument %q: Samara sets %s itself", ErrInvalid, a, own)
		}
	}
	return nil
}

// argSyntax returns the rule that an argument breaks, or "". Outside of double quotes, the syntax of shells and of
// GRUB is a mistake: the kernel would receive the backslash of memmap=4G\$12G.
func argSyntax(a string) string {
	parts := strings.Split(a, `"`) // every second one is quoted
	switch {
	case strings.Trim(a, `";|&`) == "":
		return "such as quiet or console=ttyS0"
	case len(parts)%2 == 0:
		return "in which each double quote is closed"
	case strings.Contains(a, "${"):
		return "without ${, which iPXE replaces by one of its settings"
	}
	for at := 0; at < len(parts); at += 2 {
		if strings.ContainsAny(parts[at], " '\\`#") {
			return "that has blanks and any of ' \\ ` # only within double quotes, as in dyndbg=\"file x.c +p\""
		}
	}
	return ""
}

func isSpecialArg(a string) bool { return strings.ContainsAny(a, specialInArg) }

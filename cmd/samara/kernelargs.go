package main

import (
	"regexp"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// A comma separates the words of --kernelargs, but the value of a kernel argument may be a list, too. These patterns
// tell the two apart (Documentation/admin-guide/kernel-parameters.rst).
var (
	// listArgument matches arguments whose values are lists of words.
	listArgument = lazyPattern(`^~?(.*(blacklist|_cpus|_nocbs)|rd\.driver\.\w+|(rd\.)?modules[-_]load|` +
		`acpi|acpi_sleep|amd_iommu|cgroup_disable|cgroup_enable|cgroup_no_v1|clearcpuid|driver_async_probe|earlycon|` +
		`earlyprintk|efi|ftrace_(graph_)?(filter|notrace)|intel_iommu|iommu|isolcpus|kgdboc|l1tf|libata\.force|lsm|` +
		`mds|mitigations|mmio_stale_data|nmi_watchdog|pci|reboot|retbleed|rootflags|rootfstype|slab_debug|slub_debug|` +
		`stacktrace_filter|swiotlb|trace_event|trace_options|tsx_async_abort|video)=`)
	// wordOption matches options of modules whose last value is not a number or a truth value.
	wordOption = lazyPattern(`^[^=]+\.[^=]+=.*[^0-9,]{2}`)
	// ownArgument matches what is an argument of its own wherever it stands.
	ownArgument = lazyPattern(`=|^~|^(rd|samara|systemd)\.|^(quiet|splash|rhgb|ro|rw|single|nomodeset)$`)
	// wellKnownArgument matches what is hardly ever a part of the argument before it, unless that is a listArgument.
	wellKnownArgument = lazyPattern(`^~|^[\w-]+\.[\w.-]+=|^(rd|samara|systemd)\.|^(quiet|splash|rhgb|nomodeset)$`)
	// loneArgument matches arguments without a value that are no items of a listArgument, but for a knownOption.
	loneArgument = lazyPattern(`^(no(smt|kaslr|l?apic|x2apic|pti|ibrs|ibpb|smap|smep|smp|resume|watchdog|` +
		`softlockup|spectre_\w+|spec_store_bypass_disable|_timer_check|_console_suspend)|` +
		`emergency|rescue|ignore_loglevel|threadirqs|irqpoll)$`)
	// knownOption matches arguments that end with a comma and one of their few options.
	knownOption = lazyPattern(`^~?(crashkernel=\d+[KMG],(high|low)|console=uart(8250)?,(io|mmio(16|32)?)|` +
		`panic_on_taint=\w+,nousertaint|` +
		`(mitigations|mds|l1tf|mmio_stale_data|tsx_async_abort|retbleed)=(auto|full|flush|ibpb|unret|stuff),nosmt)$`)
	// commonItem matches the items of a listArgument that only look like a likelyArgument.
	commonItem = lazyPattern(`^no(uveau|smt|hz|aer|acpi|crs|msi|mmconf|atime|warn|ncq)$`)
	// likelyArgument matches more words that can stand alone.
	likelyArgument = lazyPattern(`^(no[a-z_]+|debug)$`)
)

// lazyPattern compiles an expression when it is first used, and not each time the program starts.
func lazyPattern(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// joinKernelArgs returns the arguments of a line that was split at commas. It warns of each comma that it had to guess.
func (v *namedValue) joinKernelArgs(parts []string) []string {
	var args []string
	for _, part := range parts {
		quoted := strings.HasPrefix(part, `"`)
		if !strings.Contains(part, " ") { // otherwise the quotes are the kernel's
			part = unquoteCSV(part)
		}
		if len(args) == 0 || part == "" {
			args = append(args, fleet.SplitList(part)...)
			continue
		}
		last := args[len(args)-1]
		joins := continuesKernelArg(last, part)
		switch {
		case quoted || !isAmbiguousComma(last, part, joins):
		case joins:
			v.warnf("%s,%s is one argument; if it is two, separate them by a space", last, part)
		default:
			v.warnf("%s and %s are two arguments; if they are one, use --kernel-arg, which does not split", last, part)
		}
		if joins {
			args, part = args[:len(args)-1], last+","+part
		}
		args = append(args, fleet.SplitList(part)...)
	}
	return args
}

// isAmbiguousComma reports whether the comma between arg and next could also mean the opposite of joins.
func isAmbiguousComma(arg, next string, joins bool) bool {
	name, _, hasValue := strings.Cut(arg, "=")
	switch {
	case !hasValue || strings.HasSuffix(arg, `"`) || strings.HasPrefix(next, name+"="),
		knownOption().MatchString(arg + "," + next):
		return false
	case listArgument().MatchString(arg):
		return !joins || likelyArgument().MatchString(next) && !commonItem().MatchString(next)
	case joins:
		return !strings.ContainsAny(next[:1], "0123456789") && !strings.ContainsAny(next, ":@/")
	}
	return !wellKnownArgument().MatchString(next) && !loneArgument().MatchString(next)
}

// continuesKernelArg reports whether what follows a comma belongs to the kernel argument before it.
func continuesKernelArg(arg, next string) bool {
	switch {
	case next == "":
		return false
	case '0' <= next[0] && next[0] <= '9': // console=ttyS0,115200
		return true
	case !strings.Contains(arg, "=") || strings.HasSuffix(arg, `"`) || ownArgument().MatchString(next):
		return false
	case knownOption().MatchString(arg + "," + next):
		return true
	case loneArgument().MatchString(next):
		return false
	case listArgument().MatchString(arg), strings.ContainsAny(next, ":@/"):
		return true
	}
	return wordOption().MatchString(arg) && !likelyArgument().MatchString(next)
}

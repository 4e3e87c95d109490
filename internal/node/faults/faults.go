// Package faults compares a running node with the mounts and interfaces that it should have, and finds the units of
// systemd that failed. It does no I/O: the agent reads the machine.
package faults

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
)

// Declared is what a node should have.
type Declared struct {
	Mounts     []mounttable.Mount
	Interfaces []fleet.DeclaredInterface
}

// A Machine is what a node has.
type Machine struct {
	Mounted     map[string]string // the type of the filesystem on top, by mount point
	Swaps       []string          // devices and files
	Devices     []Device
	FailedUnits []string

	// Resolve returns a path without its symbolic links, as far as it can follow them.
	Resolve func(path string) string
}

// A Finding is a fault. It is Final if systemd has given up; any other may be a mount or a link that is still coming.
type Finding struct {
	fleet.Fault
	Final bool
}

func finding(kind fleet.FaultKind, name, reason string, final bool) Finding {
	return Finding{fleet.Fault{Kind: kind, Name: name, Reason: reason}, final}
}

// Compare returns the faults of a machine: mounts, then interfaces, then units. It leaves out a fault that follows from
// another one, such as the failed unit of a mount that is missing.
func Compare(want Declared, has Machine) []Finding {
	found, explained := compareMounts(want.Mounts, has)
	interfaces := compareInterfaces(want.Interfaces, has.Devices)
	if len(interfaces) > 0 {
		explained = append(explained, "networking.service", "network.service") // of ifupdown and of ifcfg files
	}
	found = append(found, interfaces...)
	for _, unit := range has.FailedUnits {
		if !slices.Contains(explained, unit) && !IsHarmless(unit) {
			found = append(found, finding(fleet.FaultUnit, unit, "failed", true))
		}
	}
	return found
}

// KindUnread is the kind of the fault that a part of the machine cannot be read.
const KindUnread fleet.FaultKind = "unread"

// Unread returns the fault of a machine on which faults of a kind cannot be looked for.
func Unread(kind fleet.FaultKind, err error) Finding {
	return finding(KindUnread, string(kind)+"s", "cannot compare: "+err.Error(), false)
}

// KeepUnread adds the known faults of the parts that could not be read to what a comparison found.
func KeepUnread(found []Finding, known []fleet.Fault) []Finding {
	for _, k := range known {
		unread := func(f Finding) bool { return f.Kind == KindUnread && f.Name == string(k.Kind)+"s" }
		again := func(f Finding) bool { return Same(f.Fault, k) }
		if slices.ContainsFunc(found, unread) && !slices.ContainsFunc(found, again) {
			found = append(found, Finding{Fault: k})
		}
	}
	return found
}

// Same reports whether two faults are one. A missing mount is the same as the failure of its unit.
func Same(a, b fleet.Fault) bool {
	return a.Kind == b.Kind && a.Name == b.Name && a.Hardware.Code == b.Hardware.Code || isUnitOf(a, b) || isUnitOf(b, a)
}

// BreaksJobs reports whether a fault is of a kind for which controllers quarantine a node by default.
func BreaksJobs(f fleet.Fault) bool {
	return f.Kind == fleet.FaultMount || f.Kind == fleet.FaultHardware
}

// Verdict returns why a node is quarantined for some faults, and what to do. It is "" if there are none.
func Verdict(node string, faults []fleet.Fault) string {
	if len(faults) == 0 {
		return ""
	}
	more := ""
	if len(faults) > 1 {
		more = fmt.Sprintf(" (and %d more)", len(faults)-1)
	}
	switch faults[0].Hardware.Class {
	case fleet.ClassReboot:
		return fmt.Sprintf("%s%s; a full reboot may cure it; samara node faults %s", faults[0], more, node)
	case fleet.ClassPerson:
		return fmt.Sprintf("%s%s; repair it, or clear the fault: samara node faults %s --clear", faults[0], more, node)
	}
	return fmt.Sprintf("%s%s; repair it, or let the node take jobs: samara node set %s --on-fault report",
		faults[0], more, node)
}

// IsHarmless reports whether the failure of a unit is no fault of the node.
func IsHarmless(unit string) bool {
	return slices.ContainsFunc([]string{
		// Users and their jobs can make these fail, and must not be able to quarantine a node.
		"*.scope", "user@*", "user-runtime-dir@*", "run-[upr][0-9a-f]*.service", "systemd-coredump@*",
		"ssh@*", "sshd@*",
		// These wait for every port, also for unused ones. Those that count are compared themselves.
		"*-wait-online.service", "*-wait-online@*",
		// These need the Internet, which most nodes do not reach.
		"dnf-makecache.service", "apt-daily*.service", "motd-news.service", "fwupd-refresh.service",
	}, func(pattern string) bool {
		matches, _ := path.Match(pattern, unit) // the patterns are valid
		return matches
	})
}

// ParseFailedUnits returns the units in the output of "systemctl list-units --failed --plain --no-legend". It leaves
// out those that were removed or masked after they failed.
func ParseFailedUnits(list string) (units []string) {
	for line := range strings.Lines(list) {
		f := strings.Fields(strings.TrimLeft(line, "*● ")) // systemd before 245 marks them in spite of --plain
		if len(f) > 2 && f[1] != "not-found" && f[1] != "masked" && f[2] == "failed" {
			units = append(units, f[0])
		}
	}
	slices.Sort(units)
	return units
}

// UnitProperties is the argument of "systemctl show" for ParseUnstartedUnits.
const UnitProperties = "--property=Id,ActiveState,InactiveExitTimestampMonotonic"

// ParseUnstartedUnits returns the units in the output of "systemctl show" that have failed, or have not run in this
// boot. systemd does not count a unit as failed if it was a dependency that failed.
func ParseUnstartedUnits(shown string) (units []string) {
	for record := range strings.SplitSeq(shown, "\n\n") {
		values := map[string]string{}
		for _, line := range strings.Fields(record) {
			key, value, _ := strings.Cut(line, "=")
			values[key] = value
		}
		state := values["ActiveState"]
		if state == "failed" || state == "inactive" && values["InactiveExitTimestampMonotonic"] == "0" {
			units = append(units, values["Id"])
		}
	}
	return units
}

// compareMounts returns the mounts that are missing, and the names of the units of all of them.
func compareMounts(want []mounttable.Mount, has Machine) (found []Finding, units []string) {
	want = slices.SortedFunc(slices.Values(want), func(a, b mounttable.Mount) int {
		return strings.Compare(a.Path, b.Path)
	})
	for _, m := range want {
		resolved := has.Resolve(m.Path)
		own := m.Units(resolved)
		units = append(units, own...)
		failed := slices.IndexFunc(own, func(unit string) bool { return slices.Contains(has.FailedUnits, unit) })
		kind := has.Mounted[resolved]
		reason, present := "not mounted", kind != "" && (kind != "autofs" || failed < 0)
		if m.Swap {
			reason, present = "not used as swap", slices.Contains(has.Swaps, resolved)
		}
		above := func(f Finding) bool { return strings.HasPrefix(m.Path+"/", f.Name+"/") }
		if present || slices.ContainsFunc(found, above) {
			continue
		}
		if failed >= 0 {
			reason += ", " + own[failed] + " failed"
		}
		found = append(found, finding(fleet.FaultMount, m.Path, reason, failed >= 0))
	}
	return found, units
}

// isUnitOf reports whether one fault is the failed unit of the mount that the other one lacks.
func isUnitOf(unit, mount fleet.Fault) bool {
	if unit.Kind != fleet.FaultUnit || mount.Kind != fleet.FaultMount {
		return false
	}
	kind, named := strings.CutPrefix(unit.Name, mounttable.EscapePath(mount.Name)+".")
	return named && (kind == "mount" || kind == "automount" || kind == "swap") ||
		strings.HasSuffix(mount.Reason, ", "+unit.Name+" failed") // of a path with symbolic links
}

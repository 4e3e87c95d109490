package diskplan

// This file has the remedies that refusals offer. The one that destroys least comes first.

import (
	"cmp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// AnyNode stands for the name of the node in the commands that a refusal suggests.
const AnyNode = "NODE"

// NameNode returns the text of a refusal with a node's name in place of AnyNode.
func NameNode(text, node string) string {
	text = strings.ReplaceAll(text, " disks release "+AnyNode, " disks release "+node)
	return strings.ReplaceAll(text, " wipe "+AnyNode+" --", " wipe "+node+" --")
}

const atEveryBoot = ", which also empties it at every boot"

// wipeSetting returns the setting that frees the members of an array.
func wipeSetting(array string) string {
	if array == fleet.ScratchRAID {
		return "scratch_wipe" + atEveryBoot
	}
	return "wipe for the RAID array " + array
}

// orderWipe returns how to erase some disks once, and no other.
func orderWipe(disks ...fleet.FoundDisk) string {
	var serials []string
	for _, d := range disks {
		d.Serial = cmp.Or(d.WWID, d.Serial)
		if d.Serial == "" {
			return "overwrite the disk with zeros"
		}
		if strings.ContainsAny(d.Serial, ",\"\n") { // the flag takes a record of CSV
			d.Serial = `"` + strings.ReplaceAll(d.Serial, `"`, `""`) + `"`
		}
		serials = append(serials, d.Serial)
	}
	return "run " + phrase.Command("node", "wipe", AnyNode, "--serial", strings.Join(sortedSet(serials), ","))
}

// howToWipe returns the ways to erase v, one of which is a setting.
func (v *device) howToWipe(setting string) string {
	switch {
	case v.disk == nil && len(v.Marks) == 0:
		return "set " + setting
	case v.disk == nil:
		var disks []fleet.FoundDisk
		for _, m := range v.Marks {
			disks = append(disks, m.Disk)
		}
		return "set " + setting + "; to erase its whole disks once, " + orderWipe(disks...)
	case v.isDisk() || len(v.disk.Partitions) == 1:
		return orderWipe(v.disk.FoundDisk) + ", or set " + setting
	}
	return "set " + setting + "; to erase the whole disk, " + orderWipe(v.disk.FoundDisk)
}

// advice returns the ways to free a disk.
func (d *disk) advice() string {
	whole := device{disk: d}
	if d.array == "" {
		return whole.howToWipe("wipe_table for the disk")
	}
	return whole.howToWipe(wipeSetting(d.array))
}

// howToKeep returns the clause that takes d out of a selector, or "" if that would leave the selector without a disk.
func (d *disk) howToKeep() string {
	if how := d.howToExclude(); how != "" && d.oneOfSeveral {
		return "to keep it, " + how + "; "
	}
	return ""
}

// howToExclude returns how to keep a selector from matching d, or "" if no term tells it from other disks.
func (d *disk) howToExclude() string {
	switch {
	case d.BusPath != "" && (d.Serial == "" || d.WWID != ""): // with a WWID, its serial number may be that of others
		return "add path!=" + patternOf(d.BusPath) + " to the selector"
	case d.Serial != "":
		return "add serial!=" + patternOf(d.Serial) + " to the selector"
	}
	return ""
}

// patternOf returns a selector's pattern for a value. The pattern goes into a text that may have quotes already, so a
// wildcard replaces what needs quotes or is syntax.
func patternOf(value string) string {
	return strings.Map(func(r rune) rune {
		if r == ',' || phrase.ShellWord(string(r)) != string(r) {
			return '?'
		}
		return r
	}, value)
}

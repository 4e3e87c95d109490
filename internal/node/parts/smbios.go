package parts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/u-root/u-root/pkg/smbios"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// The offsets in this file are those of the SMBIOS specification (DMTF DSP0134, section 7).

// An smbiosTable is the entries of the firmware's table, by their types.
type smbiosTable map[smbios.TableType][]entry

// An entry is one structure of the table. A field that it lacks reads as zero.
type entry struct{ *smbios.Table }

// parseSMBIOS returns the entries up to the end of a table, or up to the first broken one.
func parseSMBIOS(data []byte) smbiosTable {
	const headerSize = 4
	table := smbiosTable{}
	for {
		t, rest, err := smbios.ParseTable(data) // the entry that ends the table is an error too
		if err != nil || t.Len() < headerSize {
			return table
		}
		table[t.Type], data = append(table[t.Type], entry{t}), rest
	}
}

func (e entry) text(offset int) string {
	text, err := e.GetStringAt(offset)
	if err != nil {
		return ""
	}
	return clean(text)
}

func (e entry) number(offset, size int) (n int64) {
	field, _ := e.GetBytesAt(offset, size) // an entry of an older version is shorter
	for i, b := range field {
		n |= int64(b) << (8 * i)
	}
	return n
}

// machine returns the system, its main board and its BIOS.
func (t smbiosTable) machine() (parts []fleet.Part) {
	product := func(kind fleet.PartKind, e entry) fleet.Part {
		return fleet.Part{Kind: kind, Vendor: e.text(0x04), Model: e.text(0x05), Serial: e.text(0x07)}
	}
	if found := t[smbios.TableTypeSystemInfo]; len(found) > 0 {
		parts = append(parts, product(fleet.PartSystem, found[0]))
	}
	if found := t[smbios.TableTypeBaseboardInfo]; len(found) > 0 {
		parts = append(parts, product(fleet.PartBoard, found[0]))
	}
	if found := t[smbios.TableTypeBIOSInfo]; len(found) > 0 {
		parts = append(parts, fleet.Part{Kind: fleet.PartBIOS, Vendor: found[0].text(0x04), Firmware: found[0].biosVersion()})
	}
	return parts
}

// biosVersion returns the version of a BIOS. A ProLiant has only the family of its ROM there, such as U30, which no
// update changes. It gets the form that its iLO shows: "U30 v2.60 (08/11/2022)".
func (e entry) biosVersion() string {
	const unsupported = 0xff
	version, vendor := e.text(0x05), e.text(0x04)
	if vendor != "HP" && vendor != "HPE" || strings.Contains(version, ".") {
		return version
	}
	if major := e.number(0x14, 1); major != 0 && major != unsupported {
		version += fmt.Sprintf(" v%d.%02d", major, e.number(0x15, 1))
	}
	return version + " (" + e.text(0x08) + ")"
}

// sockets returns the processors that are installed.
func (t smbiosTable) sockets() (parts []fleet.Part) {
	const populated = 1 << 6
	for _, e := range t[smbios.TableTypeProcessorInfo] {
		if e.number(0x18, 1)&populated != 0 {
			p := fleet.Part{Slot: e.text(0x04), Vendor: e.text(0x07), Model: e.text(0x10), Serial: e.text(0x20)}
			parts = append(parts, p)
		}
	}
	return parts
}

// dimms returns the memory modules that are installed. Empty slots count when slots are named, so that the name of one
// does not depend on what the others hold.
func (t smbiosTable) dimms() (parts []fleet.Part) {
	const rom, eprom = 0x08, 0x0c // types of memory, with flash between them: some tables list the chip of the BIOS
	devices := slices.DeleteFunc(slices.Clone(t[smbios.TableTypeMemoryDevice]), func(e entry) bool {
		return e.number(0x12, 1) >= rom && e.number(0x12, 1) <= eprom
	})
	locators := map[string]bool{}
	for _, e := range devices {
		locators[e.text(0x10)] = true
	}
	slots := phrase.Slots{}
	for _, e := range devices {
		slot := e.text(0x10)
		if len(locators) < len(devices) { // each bank has its own "DIMM 0"
			slot = strings.TrimSpace(e.text(0x11) + " " + slot)
		}
		slot = slots.Take(slot, fleet.MaxPartText)
		if e.number(0x0c, 2) == 0 { // the size of an empty slot
			continue
		}
		parts = append(parts, fleet.Part{
			Kind:   fleet.PartDIMM,
			Slot:   slot,
			Vendor: e.text(0x17),
			Model:  e.text(0x1a),
			Serial: e.text(0x18),
			Size:   e.memorySize(),
			Link:   e.memorySpeed(),
		})
	}
	return parts
}

func (e entry) memorySize() string {
	const unknown, extended, inKiB = 0xffff, 0x7fff, 0x8000
	switch size := e.number(0x0c, 2); {
	case size == unknown:
		return ""
	case size == extended:
		return phrase.BinarySize(e.number(0x1c, 4) << 20)
	case size&inKiB != 0:
		return phrase.BinarySize((size - inKiB) << 10)
	default:
		return phrase.BinarySize(size << 20)
	}
}

// memorySpeed returns the speed at which a module runs, which may be less than it is made for.
func (e entry) memorySpeed() string {
	const extended = 0xffff
	speed := e.number(0x20, 2)
	if speed == extended {
		speed = e.number(0x58, 4)
	}
	if speed == 0 {
		return ""
	}
	return fmt.Sprintf("%d MT/s", speed)
}

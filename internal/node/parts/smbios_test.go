package parts

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const smbiosFile = "sys/firmware/dmi/tables/DMI"

// structure returns an entry of a table, with bytes by their offsets.
func structure(kind byte, fields map[int]byte, texts ...string) string {
	b := make([]byte, 0x5c)
	b[0], b[1] = kind, byte(len(b))
	for offset, value := range fields {
		b[offset] = value
	}
	return string(b) + strings.Join(texts, "\x00") + "\x00\x00"
}

// dimm returns a slot with a module of some multiple of 256 MiB.
func dimm(bank, locator string, size byte) string {
	return structure(17, map[int]byte{0x0d: size, 0x10: 1, 0x11: 2}, locator, bank)
}

func TestSlotsOfDIMMsDifferAndDoNotDependOnTheOthers(t *testing.T) {
	for name, c := range map[string]struct{ table, want string }{
		"unique locators":    {dimm("P0", "A1", 0) + dimm("P0", "A2", 4), "A2"},
		"repeated locators":  {dimm("P0", "DIMM 0", 0) + dimm("P1", "DIMM 0", 4), "P1 DIMM 0"},
		"repeated banks too": {dimm("P0", "DIMM", 0) + dimm("P0", "DIMM", 4), "P0 DIMM #2"},
	} {
		t.Run(name, func(t *testing.T) {
			machine{smbiosFile: c.table}.want(t, fleet.Part{Kind: fleet.PartDIMM, Slot: c.want, Size: "1 GiB"})
		})
	}
}

func TestSizesAndSpeedsOfDIMMs(t *testing.T) {
	for name, c := range map[string]struct {
		fields     map[int]byte
		size, link string
	}{
		"in MiB":   {map[int]byte{0x0d: 0x40, 0x20: 0xc0, 0x21: 0x12}, "16 GiB", "4800 MT/s"},
		"in KiB":   {map[int]byte{0x0d: 0x88}, "2 MiB", ""},
		"extended": {map[int]byte{0x0c: 0xff, 0x0d: 0x7f, 0x1e: 1, 0x20: 0xff, 0x21: 0xff, 0x5a: 1}, "64 GiB", "65536 MT/s"},
		"unknown":  {map[int]byte{0x0c: 0xff, 0x0d: 0xff}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := machine{smbiosFile: structure(17, c.fields)}
			m.want(t, fleet.Part{Kind: fleet.PartDIMM, Size: c.size, Link: c.link})
		})
	}
}

func TestTheBIOSOfAProLiantHasMoreThanItsFamily(t *testing.T) {
	table := structure(0, map[int]byte{0x04: 1, 0x05: 2, 0x08: 3, 0x14: 2, 0x15: 4}, "HPE", "U30", "04/18/2019")
	machine{smbiosFile: table}.want(t, fleet.Part{Kind: fleet.PartBIOS, Vendor: "HPE", Firmware: "U30 v2.04 (04/18/2019)"})
}

func TestABrokenTableKeepsItsEarlierEntries(t *testing.T) {
	system := structure(1, map[int]byte{0x04: 1, 0x05: 2, 0x07: 9}, "To be filled by O.E.M.", "R760")
	for _, rest := range []string{"\x11", "\x11\x00\x00\x00\x00\x00", dimm("P0", "A1", 4)[:0x5e], structure(127, nil)} {
		machine{smbiosFile: system + rest}.want(t, fleet.Part{Kind: fleet.PartSystem, Model: "R760"})
	}
}

// The library's module has the tables of real machines, each with the output of dmidecode.
func TestTablesOfRealMachinesAgreeWithDmidecode(t *testing.T) {
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f={{.Dir}}", "github.com/u-root/u-root").Output()
	dumps := sysfs.Glob(strings.TrimSpace(string(module)), "cmds/exp/dmidecode/testdata/*.bin")
	if err != nil || len(dumps) == 0 {
		t.Fatalf("found no tables in %s: %v", module, err)
	}
	for _, dump := range dumps {
		data, err := os.ReadFile(dump)
		if err != nil {
			t.Fatal(err)
		}
		const entryPoint = 32
		table := parseSMBIOS(data[entryPoint:])
		got := slices.Concat(table.machine(), table.dimms())
		for i := range got {
			got[i].Slot = ""
		}
		want := partsOfDmidecode(sysfs.Text(strings.TrimSuffix(dump, "bin") + "orig.txt"))
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", filepath.Base(dump), diff)
		}
	}
}

// partsOfDmidecode returns the system, the board, the BIOS and the DIMMs without their slots.
func partsOfDmidecode(output string) (parts []fleet.Part) {
	each := func(kind string, add func(value func(string) string)) {
		for _, section := range regexp.MustCompile(`DMI type `+kind+`,(.+\n)+`).FindAllString(output, -1) {
			add(func(name string) string { return clean(valueOf(section, name)) })
		}
	}
	for _, product := range [][2]string{{"1", "system"}, {"2", "board"}} {
		each(product[0], func(value func(string) string) {
			p := fleet.Part{Kind: fleet.PartKind(product[1]), Vendor: value("Manufacturer"), Model: value("Product Name")}
			p.Serial = value("Serial Number")
			parts = append(parts, p)
		})
	}
	each("0", func(value func(string) string) {
		parts = append(parts, fleet.Part{Kind: fleet.PartBIOS, Vendor: value("Vendor"), Firmware: value("Version")})
	})
	sizes := strings.NewReplacer("1024 MB", "1 GiB", "2048 MB", "2 GiB", "4096 MB", "4 GiB", "8192 MB", "8 GiB",
		"16384 MB", "16 GiB", "MB", "MiB", "GB", "GiB")
	each("17", func(value func(string) string) {
		if value("Size") != "" && value("Type") != "Flash" {
			parts = append(parts, fleet.Part{
				Kind: fleet.PartDIMM, Vendor: value("Manufacturer"), Model: value("Part Number"),
				Serial: value("Serial Number"), Size: sizes.Replace(value("Size")), Link: value("Configured Memory Speed"),
			})
		}
	})
	return parts
}

func FuzzSMBIOS(f *testing.F) {
	f.Add(structure(0, map[int]byte{4: 1, 5: 2}, "a", "b") + structure(1, nil) + structure(2, nil) + structure(127, nil))
	f.Add(structure(4, map[int]byte{0x04: 1, 0x18: 0x41}, "CPU1") + dimm("P0", "A1", 4) + dimm("P0", "A1", 0x80))
	f.Fuzz(func(t *testing.T, data string) {
		table, count := parseSMBIOS([]byte(data)), 0
		for _, p := range slices.Concat(table.machine(), table.sockets(), table.dimms()) {
			for _, text := range []string{p.Vendor, p.Model, p.Serial, p.Firmware, p.Size, p.Link} {
				if len(text) > fleet.MaxPartText || !utf8.ValidString(text) {
					t.Errorf("got the text %q", text)
				}
			}
			count++
		}
		if count > len(data)/4 {
			t.Errorf("got %d parts from %d bytes", count, len(data))
		}
	})
}

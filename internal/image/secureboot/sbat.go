package secureboot

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
)

// SBAT revokes loaders by their generation (SBAT.md and sbat.c of rhboot/shim). Each program lists its components, and
// each shim has a level: the lowest generations that it accepts. When shim starts under Secure Boot, it stores its
// level in the machine, unless the stored one is as new. Every later shim obeys the stored level, also an older shim.

// A component is a part of a program, such as grub or grub.debian.
type component struct {
	name       string
	generation int
}

// An sbatLevel is a list of revocations. The zero value revokes nothing.
type sbatLevel struct {
	date    string // such as 2025021800
	minimum []component
}

// sbat is what a program says about revocations.
type sbat struct {
	components []component
	level      sbatLevel // of a shim since 15.7
}

// readSBAT reads the sections .sbat and .sbatlevel of a program. The latter has a version and the offsets of two
// levels. shim applies the first, unless somebody asks for the second with mokutil.
func readSBAT(program []byte) sbat {
	sections := Sections(bytes.NewReader(program))
	s := sbat{components: parseComponents(cString(readSection(sections[".sbat"])))}
	const versionSize = 4
	levels := readSection(sections[".sbatlevel"])
	if len(levels) < 3*versionSize || binary.LittleEndian.Uint32(levels) != 0 {
		return s
	}
	levels = levels[versionSize:]
	text := cString(levels[min(int(binary.LittleEndian.Uint32(levels)), len(levels)):])
	header, _, _ := strings.Cut(text, "\n")
	if date, ok := strings.CutPrefix(header, "sbat,1,"); ok && strings.Trim(date, "0123456789") == "" {
		s.level = sbatLevel{date, parseComponents(text)}
	}
	return s
}

// parseComponents reads lines that begin with a name and a generation, with a comma after each.
func parseComponents(text string) (all []component) {
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		if fields := strings.Split(strings.TrimSpace(line), ","); len(fields) >= 2 {
			generation, _ := strconv.Atoi(fields[1]) // shim, too, takes anything else for 0
			all = append(all, component{fields[0], generation})
		}
	}
	return all
}

func cString(b []byte) string {
	text, _, _ := bytes.Cut(b, []byte{0})
	return string(text)
}

// revokes returns the program of a chain that the level revokes, with the reason; or "".
func (l sbatLevel) revokes(c Chain) string {
	if l.date == "" || c.Shim.components == nil { // a shim from before 2021 ignores SBAT
		return ""
	}
	if c.GRUB.components == nil { // only kernels may do without
		return "GRUB (it is too old to have SBAT data)"
	}
	for _, p := range []struct {
		name string
		Program
	}{{"shim", c.Shim}, {"GRUB", c.GRUB}, {"kernel", c.Kernel}} {
		for _, has := range p.components {
			for _, least := range l.minimum {
				if has.name == least.name && has.generation < least.generation {
					return fmt.Sprintf("%s (its %.40q has generation %d, and SBAT level %.20s demands %d)",
						p.name, has.name, has.generation, l.date, least.generation)
				}
			}
		}
	}
	return ""
}

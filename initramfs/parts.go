package initramfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/u-root/u-root/pkg/cpio"

	"github.com/samara-hpc/samara/internal/image/kmod"
)

// partsFile lists the parts of an initramfs. It is alone in the first archive, which is not compressed. Each line describes one of the
// archives that follow:
//
//	SIZE [CARD...]
//	1413504
//	4306112 agent
//	147456 14e41639 14e4163a
//	983040 none
//	1101824 disks
//	393216 links
//
// SIZE is in bytes. A CARD is the vendor and the device of a PCI network card, as 8 hexadecimal digits, or the vendor alone, as 4. A part with
// cards is for machines with one of them, and one without is for all. A part with the word none is only for those that get every driver, and that
// with the word agent holds agentFile. That with the word disks holds the drivers of disks and all their dependencies,
// also those that another part has. That with the word links does so for VLANs, bonds and bridges.
const partsFile = "lib/samara/parts"

const (
	noCard    = "none"
	agentPart = "agent"
	disksPart = "disks"
	linksPart = "links"
	agentFile = "sbin/samara-agent"
	initFile  = "init"
)

// A part is one archive of an initramfs.
type part struct {
	cards []string
	data  []byte
}

// Write implements io.Writer.
func (p *part) Write(b []byte) (int, error) {
	p.data = append(p.data, b...)
	return len(b), nil
}

// writeParts compresses each archive into a part. It writes the list of parts, and then the parts.
func writeParts(w io.Writer, archives []archive, compression string) error {
	parts, err := compressAll(archives, compression)
	if err != nil {
		return err
	}
	var list, first bytes.Buffer
	for _, p := range parts {
		fmt.Fprintln(&list, strings.Join(append([]string{strconv.Itoa(len(p.data))}, p.cards...), " "))
	}
	b := builder{out: cpio.Newc.Writer(&first), dirs: map[string]bool{".": true}}
	if err := errors.Join(b.writeFile(partsFile, list.Bytes(), 0o644), cpio.WriteTrailer(b.out)); err != nil {
		return err
	}
	_, err = first.WriteTo(w)
	for _, p := range parts {
		if err == nil {
			_, err = w.Write(p.data)
		}
	}
	return err
}

// splitParts returns the parts of an initramfs, and what is before them. Without a list of parts there are none.
func splitParts(initramfs []byte) (first []byte, parts []part) {
	list, err := readFile(initramfs, partsFile)
	if err != nil {
		return initramfs, nil
	}
	first = initramfs
	for _, line := range slices.Backward(strings.Split(strings.TrimSuffix(string(list), "\n"), "\n")) {
		size, cards, _ := strings.Cut(line, " ")
		n, err := strconv.Atoi(size)
		if err != nil || n <= 0 || n > len(first) {
			return initramfs, nil
		}
		parts = append(parts, part{cards: strings.Fields(cards), data: first[len(first)-n:]})
		first = first[:len(first)-n]
	}
	slices.Reverse(parts)
	return first, parts
}

// readFile returns a file of an uncompressed archive.
func readFile(archive []byte, name string) ([]byte, error) {
	for records := cpio.Newc.Reader(bytes.NewReader(archive)); ; {
		r, err := records.ReadRecord()
		if err != nil {
			return nil, err
		}
		if r.Name == name {
			rest := archive[min(r.FilePos, int64(len(archive))):]
			return slices.Clip(rest[:min(r.FileSize, uint64(len(rest)))]), nil // no copy, since the agent is large
		}
	}
}

func (p part) isAgent() bool { return slices.Contains(p.cards, agentPart) }

// Select returns the parts of an initramfs that a machine needs to boot by a PCI network card, in order. The card is its vendor and device, as 8
// hexadecimal digits. If no part is for it, the machine gets every driver: the card is not on the PCI bus, or not known.
// The drivers of disks are left to SelectDisks, and the modules for VLANs and bonds to SelectLinks.
func Select(initramfs []byte, card string, withAgent bool) [][]byte {
	first, parts := splitParts(initramfs)
	isForCard := func(p part) bool {
		return slices.ContainsFunc(p.cards, func(c string) bool { return strings.HasPrefix(card, c) })
	}
	needed, known := [][]byte{first}, slices.ContainsFunc(parts, isForCard)
	for _, p := range parts {
		need := len(p.cards) == 0 || isForCard(p) || !known
		if p.isAgent() {
			need = withAgent
		}
		if need && !slices.Contains(p.cards, disksPart) && !slices.Contains(p.cards, linksPart) {
			needed = append(needed, p.data)
		}
	}
	return needed
}

// SelectDisks returns the parts that a machine needs after those of Select if it uses its disks during the boot.
func SelectDisks(initramfs []byte) [][]byte { return selectNamed(initramfs, disksPart) }

// SelectLinks returns the parts that a machine needs after those of Select if it boots over a VLAN or a bond.
func SelectLinks(initramfs []byte) [][]byte { return selectNamed(initramfs, linksPart) }

func selectNamed(initramfs []byte, word string) (needed [][]byte) {
	_, parts := splitParts(initramfs)
	for _, p := range parts {
		if slices.Contains(p.cards, word) {
			needed = append(needed, p.data)
		}
	}
	return needed
}

// ExtractAgent returns the agent that an initramfs holds.
func ExtractAgent(initramfs []byte) ([]byte, error) {
	_, parts := splitParts(initramfs)
	i := slices.IndexFunc(parts, part.isAgent)
	if i < 0 {
		return nil, errors.New("the initramfs has no part with the agent")
	}
	return parts[i].extract(agentFile)
}

// extract returns a file of the part.
func (p part) extract(name string) ([]byte, error) {
	plain, err := decompress(nil, bytes.NewReader(p.data), compressionOf(p.data))
	if err != nil {
		return nil, err
	}
	archive, err := readAll(plain, name)
	if err != nil {
		return nil, err
	}
	return readFile(archive, name)
}

// A modulePart is the modules of a part.
type modulePart struct {
	cards   []string
	modules []string
}

// split divides the modules into parts: first those that every machine needs, then one part for each group of modules that the same drivers need,
// and at last those that no PCI network card needs.
func (s *selection) split() []modulePart {
	cards, drivers := s.cards(), map[string][]string{} // the drivers that need a module
	for _, driver := range s.order {
		if len(cards[driver]) > 0 {
			for _, module := range s.with(driver) {
				drivers[module] = append(drivers[module], driver)
			}
		}
	}
	// A virtual machine of Xen boots by an emulated card, which Linux replaces.
	for _, name := range append(alwaysLoaded(), ipv6, "xen_netfront") {
		for _, module := range s.with(name) {
			drivers[module] = nil
		}
	}
	parts, index := []modulePart{{}}, map[string]int{"": 0}
	for _, module := range s.order {
		group, needed := drivers[module]
		key := strings.Join(group, " ")
		if !needed {
			key = noCard
		}
		i, found := index[key]
		if !found {
			i, index[key] = len(parts), len(parts)
			p := modulePart{cards: []string{noCard}}
			if needed {
				p.cards = nil
				for _, driver := range group {
					p.cards = append(p.cards, cards[driver]...)
				}
				p.cards = sortedSet(p.cards)
			}
			parts = append(parts, p)
		}
		parts[i].modules = append(parts[i].modules, module)
	}
	return parts
}

// with returns a module and all that are loaded with it, of those that are selected.
func (s *selection) with(name string) []string {
	modules := map[string]bool{}
	for queue := s.selected([]string{name}); len(queue) > 0; queue = queue[1:] {
		if m := s.modules[queue[0]]; !modules[m.Name] {
			modules[m.Name] = true
			_, after := kmod.Requested(m.Name)
			queue = append(queue, s.selected(slices.Concat(m.Deps, s.optional[m.Name], m.Post, after))...)
			if own := s.own[m.Name]; own != nil {
				queue = append(queue, s.selected(own.Deps)...)
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(s.order), func(module string) bool { return !modules[module] })
}

// cards returns the PCI devices that each module drives, as in partsFile.
func (s *selection) cards() map[string][]string {
	patterns, cards := map[string][]string{}, map[string][]string{}
	for _, a := range s.kernel.Config.Aliases() {
		patterns[a.Module] = append(patterns[a.Module], a.Pattern)
	}
	for name, m := range s.modules {
		for _, pattern := range slices.Concat(m.Aliases, patterns[name]) {
			var vendor, device uint16
			switch n, _ := fmt.Sscanf(pattern, "pci:v0000%04Xd0000%04X", &vendor, &device); n {
			case 2:
				cards[name] = append(cards[name], fmt.Sprintf("%04x%04x", vendor, device))
			case 1:
				cards[name] = append(cards[name], fmt.Sprintf("%04x", vendor))
			}
		}
		cards[name] = sortedSet(cards[name])
	}
	return cards
}

package nodetable

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// Headings that name a part of a machine other than the port that it boots from.
var (
	namesBMC  = regexp.MustCompile(bmcWords)
	namesPart = regexp.MustCompile(`^ib|ib\d*$|infiniband|switch|pdu|public|external|storage|gateway|mask|dns`)
)

// suggestFor returns the path of a field for a column that is skipped, or "". The field is not taken, and can have
// all values of the column. Addresses suggest their fields; otherwise the heading does.
func (t *table) suggestFor(index int, taken map[string]int) string {
	heading := t.header.columns[index].heading
	key, cells := headingKey(heading), t.cellsOf(index)
	near, _ := fieldOf(suggestField(heading))
	paths := []string{near, "tags." + key, "tags.column" + strings.ToLower(letter(index))}
	switch {
	case isPassword(key):
		paths = paths[:1]
	case namesBMC.MatchString(key) && areDistinct(cells, isIP):
		paths = slices.Insert(paths, 0, "bmc.address")
	case namesBMC.MatchString(key), namesPart.MatchString(key):
	case areDistinct(cells, isMAC):
		paths = slices.Insert(paths, 0, "interfaces.default.mac")
	case areDistinct(cells, isIP):
		paths = slices.Insert(paths, 0, "interfaces.default.ip")
	}
	for _, path := range paths {
		field, isField := fleet.FieldByPath(path)
		col := column{heading: heading, path: path, field: field, match: mapped}
		isRefused := func(c cell) bool { _, _, err := col.read(c); return err != nil }
		isLabel := !strings.HasPrefix(path, "tags.") || fleet.CheckLabel("tag", path[len("tags."):]) == nil
		if _, isTaken := taken[path]; isField && isLabel && !isTaken && !slices.ContainsFunc(cells, isRefused) {
			return path
		}
	}
	return ""
}

// cellsOf returns the cells of a column that have values, in the rows of nodes.
func (t *table) cellsOf(index int) (cells []cell) {
	for _, r := range t.rows[t.header.index+1:] {
		c := r.cell(index)
		if !c.isEmpty() && !slices.Contains(placeholders, strings.ToLower(c.text)) && t.whyNoNode(r) == "" {
			cells = append(cells, c)
		}
	}
	return cells
}

// areDistinct reports whether there are cells, all of one kind, and no two the same.
func areDistinct(cells []cell, isOfKind func(string) bool) bool {
	seen := map[string]bool{}
	for _, c := range cells {
		if seen[c.text] || !isOfKind(c.text) {
			return false
		}
		seen[c.text] = true
	}
	return len(cells) > 0
}

func isIP(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

func isIPv6(text string) bool {
	a, _ := netip.ParseAddr(text)
	return a.Is6()
}

// isMAC does not take twelve decimal digits for a MAC address, since serial numbers have that form too.
func isMAC(text string) bool { return !isIP(text) && isAddress(text) && !isDigits(text) }

package imagediff

import (
	"cmp"
	"slices"

	"github.com/samara-hpc/samara/internal/image/pkgdb"
)

// A Package is a package in which two images differ.
type Package struct {
	Name   string         `json:"name"`
	Action string         `json:"action"` // Changed if it has another architecture or state, and the same version
	Was    *pkgdb.Package `json:"was,omitempty"`
	Is     *pkgdb.Package `json:"is,omitempty"`
}

// Packages returns how the packages b differ from a, ordered by name. A package that is installed in several versions
// at once, such as a kernel, is not upgraded: its versions are added and removed.
func Packages(a, b []pkgdb.Package) []Package {
	return byGroup(a, b, func(p pkgdb.Package) string { return p.Name + "\x00" + p.Manager },
		func(a, b []pkgdb.Package) []Package {
			if len(a) == 1 && len(b) == 1 { // its architecture may change, as from noarch
				return compareVersions(a, b)
			}
			return byGroup(a, b, func(p pkgdb.Package) string { return p.Arch }, compareVersions)
		})
}

// byGroup compares the packages that have the same key with each other, in order of the keys.
func byGroup(a, b []pkgdb.Package, key func(pkgdb.Package) string, compare comparison) []Package {
	group := func(all []pkgdb.Package) map[string][]pkgdb.Package {
		groups := map[string][]pkgdb.Package{}
		for _, p := range all {
			groups[key(p)] = append(groups[key(p)], p)
		}
		return groups
	}
	inA, inB, changes := group(a), group(b), []Package{}
	for _, k := range keysOfBoth(inA, inB) {
		changes = append(changes, compare(inA[k], inB[k])...)
	}
	return changes
}

type comparison func(a, b []pkgdb.Package) []Package

// compareVersions compares the installed versions of one package.
func compareVersions(a, b []pkgdb.Package) (changes []Package) {
	if len(a) == 1 && len(b) == 1 && a[0] != b[0] {
		action := [...]string{Upgraded, Changed, Downgraded}[1+cmp.Compare(pkgdb.CompareVersions(a[0], b[0]), 0)]
		return []Package{{Name: a[0].Name, Action: action, Was: &a[0], Is: &b[0]}}
	}
	for _, p := range slices.SortedFunc(slices.Values(a), pkgdb.CompareVersions) {
		if !slices.Contains(b, p) {
			changes = append(changes, Package{Name: p.Name, Action: Removed, Was: &p})
		}
	}
	for _, p := range slices.SortedFunc(slices.Values(b), pkgdb.CompareVersions) {
		if !slices.Contains(a, p) {
			changes = append(changes, Package{Name: p.Name, Action: Added, Is: &p})
		}
	}
	return changes
}

//go:build system

package pkgdb

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// sortedVersions returns random versions in the order of CompareVersions. They have few different parts, so that many
// differ only near their ends.
func sortedVersions(manager string, parts ...string) []Package {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	text := func() (s string) {
		for range random.IntN(4) {
			s += pick(parts...)
		}
		return pick("0", "1") + s
	}
	all := make([]Package, 400)
	for i := range all {
		all[i] = Package{Manager: manager, Version: pick("", "", "0:", "1:") + pick(text(), "1.0") + pick("", "-"+text())}
	}
	slices.SortFunc(all, CompareVersions)
	return all
}

// TestVersionsAreOrderedAsByRPMAndDpkg has the real programs compare each version with the next one.
func TestVersionsAreOrderedAsByRPMAndDpkg(t *testing.T) {
	parts := []string{".", "0", "1", "02", "10", "a", "Z", "el9", "+", "~", "20240101000000"}
	for manager, c := range map[string]struct {
		parts             []string
		begin, judge, end string // of a script that prints -1, 0 or 1 for each pair
	}{
		RPM: {append(parts, "^", "_"), "rpm --eval '%{lua:", `print(rpm.vercmp("%s", "%s") .. " ") `, "}'"},
		Dpkg: {parts, `is() { dpkg --compare-versions "$@"; }
			judge() { is $1 lt $2 && echo -1 || { is $1 eq $2; echo $?; }; }`, "\njudge %s %s", ""},
	} {
		all, script := sortedVersions(manager, c.parts...), c.begin
		for i, b := range all[1:] {
			script += fmt.Sprintf(c.judge, all[i].Version, b.Version)
		}
		out, err := exec.CommandContext(t.Context(), "sh", "-c", script+c.end).Output()
		verdicts := strings.Fields(string(out))
		if err != nil || len(verdicts) != len(all)-1 {
			t.Fatalf("%s: %v: %s", manager, err, out)
		}
		for i, want := range verdicts {
			if got := cmp.Compare(CompareVersions(all[i], all[i+1]), 0); strconv.Itoa(got) != want {
				t.Errorf("%s against %s: got %d, and %s says %s", all[i].Version, all[i+1].Version, got, manager, want)
			}
		}
	}
}

package diskplan

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// noDisk matches the paths of partitions, arrays and volumes, and those that name a device by its content.
var noDisk = regexp.MustCompile(
	`^/dev/(md|mapper/|dm-|disk/by-(part|label|uuid)|[sv]d[a-z]+[0-9]+$|nvme.*p[0-9]+$|disk/.*-part[0-9]+$)`)

// checkSelector refuses a selector that can match no disk of any machine.
func checkSelector(text string) error {
	switch {
	case !strings.HasPrefix(text, "/"):
		return checkTerms(text)
	case !strings.HasPrefix(text, "/dev/"):
		return fmt.Errorf("%s is no disk; this setting takes disks, such as nvme, "+
			"and a mount point is the path of a filesystem (--filesystem-path)", text)
	case strings.ContainsAny(text, ",| "):
		return fmt.Errorf("%s matches no disk, since a path names only one; "+
			"choose several with a selector, such as nvme or serial=S1|S2", text)
	case noDisk.MatchString(text):
		return fmt.Errorf("%s is not the path of a whole disk; use a selector such as nvme, or a path in "+
			"/dev/disk/by-id or by-path; partitions belong in the devices of an array, or in filesystems", text)
	}
	return nil
}

// checkTerms refuses terms that exclude each other.
func checkTerms(text string) error {
	const problem = "%s matches no disk, since a disk must match all terms; "
	terms, values := map[string][]string{}, map[string][]string{} // by key; values has only those after a plain =
	for term := range strings.SplitSeq(text, ",") {
		key, value, _ := strings.Cut(term, "=")
		key, excludes := strings.CutSuffix(strings.TrimSpace(key), "!")
		if terms[key] = append(terms[key], term); !excludes {
			values[key] = append(values[key], strings.TrimSpace(value))
		}
	}
	if terms["hdd"] != nil && (terms["nvme"] != nil || terms["ssd"] != nil) {
		return fmt.Errorf(problem+"write all for disks of every kind", text)
	}
	for _, key := range [...]string{"serial", "model", "path", "size"} {
		patterns, advice := `*?[\`, "for either value, write "+key+"="+strings.Join(values[key], "|")
		if key == "size" {
			patterns, advice = "-", "write one range, such as size=1TB-4TB"
		}
		s, err := fleet.ParseDiskSelector(strings.Join(terms[key], ","))
		if err != nil || len(terms[key]) < 2 {
			continue
		}
		matches := func(value string) bool {
			size, _ := fleet.ParseSize(value) // 0 for the other keys
			return s.Matches(fleet.FoundDisk{Serial: value, Model: value, BusPath: value, Size: size})
		}
		for _, value := range values[key] {
			if !strings.ContainsAny(value, patterns) && !slices.ContainsFunc(strings.Split(value, "|"), matches) {
				return fmt.Errorf(problem+"%s", text, advice)
			}
		}
	}
	return nil
}

// selects reports whether a selector is valid and matches d.
func selects(selector string, d fleet.FoundDisk) bool {
	s, err := fleet.ParseDiskSelector(selector)
	return err == nil && s.Matches(d)
}

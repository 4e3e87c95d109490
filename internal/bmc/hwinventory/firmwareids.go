package hwinventory

// This file names the firmware of OpenBMC, which has only IDs, and those do not last. The updaters of
// phosphor-bmc-code-mgmt end an ID in a new random number below 10,000 at each start. Older ones use a hash of the
// version.

import (
	"regexp"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

var (
	idNumber    = regexp.MustCompile(`_\d{1,4}$`)
	versionHash = regexp.MustCompile(`^[0-9a-f]{8}$`)

	// recordedHash also matches the name that earlier releases gave to a hash without letters.
	recordedHash = regexp.MustCompile(`^([0-9a-f]{8}$|Software Inventory)`)
)

func withoutNumber(id string) string { return idNumber.ReplaceAllString(id, "") }

// dropRandomNumbers removes the random numbers from the parts that are named by their IDs. NVIDIA ends its IDs in an
// index, as in HGX_FW_GPU_0, which must stay. An index has one digit, unless other IDs differ from it only in theirs.
func dropRandomNumbers(parts []fleet.Part) {
	count := map[string]int{}
	for _, p := range parts {
		count[withoutNumber(p.Slot)]++
	}
	isAlone := func(p fleet.Part) bool { return p.Slot == p.Model && count[withoutNumber(p.Slot)] == 1 }
	isRandom := func(p fleet.Part) bool { return isAlone(p) && len(idNumber.FindString(p.Slot)) > len("_0") }
	if !slices.ContainsFunc(parts, isRandom) {
		return
	}
	for i, p := range parts {
		if isAlone(p) {
			parts[i].Slot, parts[i].Model = withoutNumber(p.Slot), withoutNumber(p.Slot)
		}
	}
}

// IsSameFirmware reports whether a firmware that a reading or a baseline has recorded is the one that a machine has
// under another name. One of the names may have a random number, or the recorded one may be a hash of the version.
func IsSameFirmware(recorded, recordedVersion, name, version string) bool {
	return withoutNumber(recorded) == name || recorded == withoutNumber(name) ||
		recordedHash.MatchString(recorded) && recordedVersion == version
}

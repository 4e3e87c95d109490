package diskplan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const encrypt = `,"encrypt_disks":true`

func TestEncryptionErasesOnlyItsOwnSpace(t *testing.T) {
	const encrypted = ": encrypt it with a key for one boot, and format it "
	const ownSwap = `"filesystems":[{"device":"/dev/disk/by-partlabel/samara-swap","format":"swap"}]`
	theirs := func(c fleet.DiskContent) given {
		c.Label = fleet.SwapLabel
		return with(foreign(nvme(0), c))
	}
	checkSteps(t, map[string]stepsCase{
		"blank disks": {two(""), scratch + encrypt, "; scratch" + encrypted + "as xfs; " + OlderPlainText},
		"switched on": {
			two(scratch), scratch + encrypt, "!scratch" + encrypted + "as xfs, which erases what it holds; older plain",
		},
		"although scratch_wipe is false": {
			two(scratch), scratch + encrypt + `,"scratch_wipe":false`, "!scratch" + encrypted,
		},
		"a mirror":           {two(mirror), mirror + encrypt, "!scratch" + encrypted},
		"swap":               {after(scratch + swap), scratch + swap + encrypt, "; nvme0n1p2" + encrypted + "as swap;"},
		"the writable layer": {after(""), scratch + root + encrypt, encrypted + "for the writable layer; older plain"},
		"a foreign disk":     {with(holding(nvme(0), xfs)), scratch + encrypt, "which is not in the configuration"},
		"another filesystem": {
			with(foreign(nvme(0), xfs)), dataFS + encrypt, `^nvme0n1p1: keep xfs "data"; nvme0n1p1: mount it`,
		},
		"swap of another maker": {
			theirs(fleet.DiskContent{Type: "swap"}), ownSwap + encrypt, "^nvme0n1p1" + encrypted + "as swap;",
		},
		"data with the label of swap": {theirs(xfs), ownSwap + encrypt, "and should have the format swap"},
		"other swap": {
			after(""), `"filesystems":[{"device":"/dev/vg/swap","format":"swap"}]` + encrypt, "memory in plain text",
		},
		"no format": {
			after(""), `"raid":[{"name":"scratch","disks":"nvme"}],` + filesystem("/dev/md/scratch", "") + encrypt,
			"it has no format",
		},
	})
}

func TestEachVolumeOfEncryptedSpaceGetsItsDevice(t *testing.T) {
	l := layout(t, scratch+swap+encrypt)
	plan, err := newReleased(l, two(scratch+swap).machine(t).inventory(), image)
	var got []string
	for _, v := range plan.Volumes {
		got = append(got, fmt.Sprint(v.Encrypted, " ", v.Make))
	}
	want := []string{"/dev/mapper/samara-swap true", "/dev/mapper/samara-scratch true"}
	if err != nil || !slices.Equal(got, want) || !slices.Contains(Modules(l), "dm-crypt") {
		t.Errorf("got %q, %v and the modules %v; want %q and dm-crypt", got, err, Modules(l), want)
	}
}

func TestSwitchingEncryptionOffNeedsNoWipeSetting(t *testing.T) {
	found := two(scratch + encrypt).machine(t).inventory()
	found.Arrays = []fleet.FoundArray{{
		Name:    "md127",
		UUID:    found.Disks[0].Partitions[0].Content.UUID,
		Content: fleet.DiskContent{Type: fleet.ContentEncrypted, InUse: "/scratch"},
	}}
	plan, err := newReleased(layout(t, scratch), found, image)
	erases := func(s Step) bool { return s.Destroys && strings.HasSuffix(s.Text, "which erases encrypted data") }
	if err != nil || !slices.ContainsFunc(plan.Steps, erases) {
		t.Errorf("got %+v, %v; want a step that erases the encrypted data", plan.Steps, err)
	}
}

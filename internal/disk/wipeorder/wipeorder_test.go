package wipeorder

import (
	"cmp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func disk(name, serial string, edits ...func(*fleet.FoundDisk)) fleet.FoundDisk {
	d := fleet.FoundDisk{Name: name, Serial: serial, Size: 1e9, Fingerprint: "old"}
	for _, edit := range edits {
		edit(&d)
	}
	return d
}

func inventory(disks ...fleet.FoundDisk) fleet.DiskInventory {
	return fleet.DiskInventory{Disks: disks}
}

func remote(d *fleet.FoundDisk)  { d.Remote = "iSCSI" }
func changed(d *fleet.FoundDisk) { d.Fingerprint = "new" }

func erasedFor(order string) func(*fleet.FoundDisk) {
	return func(d *fleet.FoundDisk) {
		d.Fingerprint, d.Content = "new", fleet.DiskContent{Type: fleet.ContentGPT, UUID: Marker(order, *d)}
	}
}

func TestDiskOnAnUnknownBusIsNotLeftOutSilently(t *testing.T) {
	unknown := func(d *fleet.FoundDisk) { d.Remote = fleet.UnknownBus }
	found := inventory(disk("sda", "A", unknown), disk("sdb", "B", remote))
	got := NewPlan(fleet.WipeOrder{ID: "w1"}, found).Result.Skipped
	if len(got) != 1 || !strings.HasPrefix(got[0], "sda A: on an unknown bus") {
		t.Errorf("got %q, want sda alone", got)
	}
}

func TestChooseNamesEachLocalDiskThatKeepsItsData(t *testing.T) {
	found := inventory(disk("nvme0n1", "A"), disk("nvme0n2", "A"), disk("sda", "B"), disk("sdb", ""), disk("sdc", ""),
		disk("nvme1n1", "C"), disk("nvme10n1", "C"), disk("sdd", "D", remote), disk("sde", "E"), disk("sdf", "E"),
		disk("sdg", "F", func(d *fleet.FoundDisk) { d.Removable = true }))
	const never = "sdb: no serial number|sdc: no serial number|" +
		"nvme1n1,nvme10n1 C: several disks have this serial number|sde,sdf E: several disks have this serial number"
	for what, c := range map[string]struct {
		confirmed       map[string]bool
		erased, skipped string
	}{
		"all": {nil, "AB", never + "|sdg F: removable"},
		"some": {
			map[string]bool{"A": true, "C": true, "D": true, "F": true, "": true},
			"AF", "sda B: not confirmed|" + never,
		},
	} {
		erased, all := "", Choose(found, c.confirmed)
		for _, one := range all {
			if one.LeftOut == "" {
				erased += one.Serial
			}
		}
		if skipped := strings.Join(Skipped(all), "|"); erased != c.erased || skipped != c.skipped {
			t.Errorf("%s: got %q and %q, want %q and %q", what, erased, skipped, c.erased, c.skipped)
		}
	}
}

func TestPlanErasesAtMostOnce(t *testing.T) {
	a, b := disk("sda", "A"), disk("sdb", "B")
	newBtrfs := func(d *fleet.FoundDisk) { d.Content.UUID = "1" } // leaves the first 64 KiB alone
	for what, c := range map[string]struct {
		current bool
		first   fleet.FoundDisk
		want    string
	}{
		"as confirmed":               {true, a, "erase, erase"},
		"as confirmed, and not sure": {false, a, "postponed"},
		"under another name":         {true, disk("sdz", "A"), "erase, erase"},
		"changed":                    {true, disk("sda", "A", changed), "erase, erase"},
		"changed, and not sure":      {false, disk("sda", "A", changed), "postponed"},
		"reformatted, and not sure":  {false, disk("sda", "A", newBtrfs), "postponed"},
		"erased":                     {true, disk("sda", "A", erasedFor("w1")), "earlier-boot, erase"},
		"erased, and not sure":       {false, disk("sda", "A", erasedFor("w1")), "postponed"},
		"erased for an older order":  {true, disk("sda", "A", erasedFor("w0")), "erase, erase"},
		"erased for a newer order":   {false, disk("sda", "A", erasedFor("w2")), "postponed"},
		"missing":                    {true, disk("sda", "Z"), "the node has no such disk, erase, sda Z: not confirmed"},
		"remote":                     {true, disk("sda", "A", remote), "remote (iSCSI), erase"},
		"smaller": {
			true, disk("sda", "A", func(d *fleet.FoundDisk) { d.Size /= 2 }),
			"it is smaller than confirmed: a namespace may be missing, erase",
		},
	} {
		confirmed := []fleet.WipeDisk{Drive{a}.Disk(), Drive{b}.Disk()}
		p := NewPlan(fleet.WipeOrder{ID: "w1", Disks: confirmed, Current: c.current}, inventory(b, c.first))
		var got []string
		if p.Postponed != "" && len(p.Erase) == 0 {
			got = append(got, "postponed")
		}
		for i, d := range p.Result.Disks {
			if drive, ok := p.Erase[i]; ok && drive.Serial() == d.Serial {
				d.Method += "erase"
			}
			got = append(got, cmp.Or(d.Method, d.Failure))
		}
		if got := strings.Join(append(got, p.Result.Skipped...), ", "); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

func TestVolumesWithTheSerialNumberOfTheirControllerAreNamedByWWID(t *testing.T) {
	volume := func(name, serial, wwid string) fleet.FoundDisk {
		return disk(name, serial, func(d *fleet.FoundDisk) { d.WWID = wwid })
	}
	a, b := volume("sda", "P", "naa.1"), volume("sdb", "P", "naa.2")
	var names []string
	for _, c := range Choose(inventory(a, b, volume("sdc", "", "naa.3"), volume("sdd", "D", "naa.4")), nil) {
		names = append(names, c.Serial+c.LeftOut)
	}
	if got, want := strings.Join(names, " "), "naa.1 naa.2 naa.3 D"; got != want {
		t.Errorf("got the disks %q, want %q", got, want)
	}
	for what, c := range map[string]struct {
		ordered string
		found   fleet.DiskInventory
		want    string
	}{
		"one of two":                {"naa.2", inventory(a, b), "sdb, sda naa.1: not confirmed"},
		"the other one was deleted": {"naa.2", inventory(b), "sdb"},
		"another one was added": {
			"P", inventory(a, b), sharedSerial + ", sda naa.1: not confirmed, sdb naa.2: not confirmed"},
	} {
		p := NewPlan(fleet.WipeOrder{ID: "w1", Current: true, Disks: []fleet.WipeDisk{{Serial: c.ordered}}}, c.found)
		got := append([]string{p.Erase[0].Names() + p.Result.Disks[0].Failure}, p.Result.Skipped...)
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

package coldstart

import "time"

// A Layout describes the machines of a site, and the order and pace of their start.
type Layout struct {
	Kinds       []Kind
	MaxStarting int
	Boot        time.Duration // of a typical node, from the end of its firmware until it is ready

	// Prepare may change the hardware of the machine with an index before its first boot. It may be nil.
	Prepare func(index int, m *Machine)
}

// A Kind is the machines of one profile.
type Kind struct {
	Profile string
	Level   int // its nodes start after those of all lower levels, and stop before them
	Nodes   int
	Model   string // of its machines; "" for redfish.Model
	BIOS    string // a setting NAME=VALUE that the profile gets before any BMC is read; "" for none

	// Its nodes fill a number of racks evenly. The racks are numbered from FirstRack.
	FirstRack, Racks int
	RackMaxStarting  int // 0 for no limit; the same for kinds that share a rack

	// The times of a typical machine. Each machine has its own, which are the same in each run.
	Firmware, Shutdown time.Duration
}

// Large returns a cluster of 600 nodes in 20 racks. Its machines take about a tenth of the time of real ones,
// multiplied by scale.
func Large(scale float64) Layout {
	seconds := func(s float64) time.Duration { return time.Duration(s * scale * float64(time.Second)) }
	return Layout{MaxStarting: 120, Boot: seconds(8), Kinds: []Kind{
		{Profile: "storage", Level: 0, Nodes: 4, Racks: 1, Firmware: seconds(24), Shutdown: seconds(18)},
		{Profile: "service", Level: 1, Nodes: 4, Racks: 1, Firmware: seconds(18), Shutdown: seconds(9)},
		{
			Profile: "gpu", Level: 2, Nodes: 64, FirstRack: 1, Racks: 3, RackMaxStarting: 6,
			Firmware: seconds(30), Shutdown: seconds(12),
		},
		{
			Profile: "cpu", Level: 2, Nodes: 528, FirstRack: 4, Racks: 16, RackMaxStarting: 10,
			Firmware: seconds(18), Shutdown: seconds(9),
		},
	}}
}

// after returns the setting after of a kind: the profiles of the level below its own.
func (l Layout) after(k Kind) (profiles []string) {
	for _, other := range l.Kinds {
		if other.Level == k.Level-1 {
			profiles = append(profiles, other.Profile)
		}
	}
	return profiles
}

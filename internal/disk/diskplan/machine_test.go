package diskplan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

const gib = 1 << 30

// A machine is disks that a plan can be carried out on, write by write and in the order of package disksetup.
type machine struct {
	disks  []fleet.FoundDisk
	arrays map[string]fleet.DiskContent // what each holds, by its UUID
	made   int                          // identifiers

	released []string        // by a person
	emptied  []string        // what a controller lists after the last boot
	kept     map[string]bool // the UUIDs of what was made to be emptied, and has been kept by a boot since

	afterWrite func(*machine)
}

func newMachine(disks ...fleet.FoundDisk) *machine {
	return (&machine{disks: disks}).clone()
}

func (m *machine) clone() *machine {
	c := &machine{disks: slices.Clone(m.disks), arrays: map[string]fleet.DiskContent{}, made: m.made}
	c.released, c.emptied, c.kept = slices.Clone(m.released), m.emptied, map[string]bool{}
	maps.Copy(c.kept, m.kept)
	for at := range c.disks {
		c.disks[at].Partitions = slices.Clone(c.disks[at].Partitions)
	}
	for id, content := range m.arrays {
		c.arrays[id] = content
	}
	return c
}

// nvme returns a blank disk of 1 TiB whose serial is S and its number.
func nvme(n int) fleet.FoundDisk {
	return fleet.FoundDisk{
		Name:       fmt.Sprintf("nvme%dn1", n),
		Kind:       fleet.DiskNVMe,
		Serial:     fmt.Sprintf("S%d", n),
		BusPath:    fmt.Sprintf("pci-%d", n),
		IDs:        []string{fmt.Sprintf("nvme-S%d", n)},
		Size:       1024 * gib,
		SectorSize: 512,
	}
}

func holding(d fleet.FoundDisk, c fleet.DiskContent) fleet.FoundDisk {
	d.Content = c
	return d
}

// foreign gives d the table of another owner, with a partition of 100 GiB for each content, and its label.
func foreign(d fleet.FoundDisk, contents ...fleet.DiskContent) fleet.FoundDisk {
	d.Content = fleet.DiskContent{Type: fleet.ContentGPT, UUID: "theirs"}
	for at, c := range contents {
		d.Partitions = append(d.Partitions, fleet.FoundPartition{
			Number:   at + 1,
			Label:    c.Label,
			Start:    mib + int64(at)*100*gib,
			Size:     100 * gib,
			TypeGUID: typeLinux,
			GUID:     fmt.Sprintf("part-%d", at+1),
			Content:  c,
		})
	}
	return d
}

func (m *machine) inventory() fleet.DiskInventory { return fleet.DiskInventory{Disks: m.clone().disks} }

func (m *machine) disk(name string) *fleet.FoundDisk {
	return &m.disks[slices.IndexFunc(m.disks, func(d fleet.FoundDisk) bool { return d.Name == name })]
}

func (m *machine) newID() string {
	m.made++
	return fmt.Sprint(fleet.OwnGUIDPrefix, m.made)
}

// newUUID returns the UUID of a filesystem or an array.
func (m *machine) newUUID(disposable bool) string {
	if disposable {
		return m.newID()
	}
	return "kept-" + m.newID()
}

func (m *machine) wrote() {
	if m.afterWrite != nil {
		m.afterWrite(m)
	}
}

// content returns what the disk or the partition at a path holds.
func (m *machine) content(path string) *fleet.DiskContent {
	for i, d := range m.disks {
		if d.HasPath(path) {
			return &m.disks[i].Content
		}
		for j, p := range d.Partitions {
			if path == "/dev/"+d.PartitionName(p.Number) {
				return &d.Partitions[j].Content
			}
		}
	}
	return nil
}

func (m *machine) fill(path string, c fleet.DiskContent) {
	*m.content(path) = c
	for at, d := range m.disks {
		if d.HasPath(path) {
			m.disks[at].Partitions = nil
		}
	}
	m.wrote()
}

func (m *machine) mark(d Device, attributes uint64) {
	for _, mark := range d.Marks {
		all := m.disk(mark.Disk.Name).Partitions
		p := &all[slices.IndexFunc(all, func(p fleet.FoundPartition) bool { return p.Number == mark.Partition })]
		if p.Attributes&Unfinished != attributes {
			p.Attributes ^= Unfinished
			m.wrote()
		}
	}
}

func (m *machine) writeTable(t Table) {
	d := m.disk(t.Disk.Name)
	if t.Erase {
		m.fill("/dev/"+d.Name, fleet.DiskContent{})
	}
	if !t.Write {
		for at, p := range t.Partitions {
			if d.IsOurs() && d.Partitions[at].Attributes != p.Attributes {
				d.Partitions[at].Attributes = p.Attributes
				m.wrote()
			}
		}
		return
	}
	table := fleet.DiskContent{Type: fleet.ContentGPT, UUID: cmp.Or(t.GUID, m.newID())}
	if d.Content.Type != fleet.ContentGPT {
		m.fill("/dev/"+d.Name, table)
	}
	partitions := slices.Clone(t.Partitions)
	for at, p := range partitions {
		partitions[at].GUID = cmp.Or(p.GUID, m.newID())
		for i, old := range d.Partitions {
			if slices.Contains(t.New, p.Number) && p.Start <= old.Start && old.Start < p.Start+p.Size {
				d.Partitions[i].Content = fleet.DiskContent{}
				m.wrote()
			}
		}
	}
	d.Content, d.Partitions = table, partitions
	m.wrote()
}

// newReleased is New after a person has released all that the layout erases.
func newReleased(l fleet.DiskLayout, found fleet.DiskInventory, o Options) (Plan, error) {
	plan, _ := New(l, found, o)
	for _, d := range plan.Unreleased() {
		o.Released = append(o.Released, d.ID)
	}
	return New(l, found, o)
}

// release releases all that a layout erases.
func (m *machine) release(l fleet.DiskLayout, o Options) {
	plan, _ := New(l, m.inventory(), o)
	for _, d := range plan.Unreleased() {
		m.released = append(m.released, d.ID)
	}
}

// boot plans a layout and carries the plan out.
func (m *machine) boot(l fleet.DiskLayout, o Options) (Plan, error) {
	o.Released = slices.Concat(m.released, m.emptied)
	plan, err := New(l, m.inventory(), o)
	m.emptied = nil
	for _, t := range plan.Tables {
		m.writeTable(t)
	}
	running := map[string]string{}
	for _, a := range plan.Arrays {
		c := *m.content(a.Members[0])
		fresh := a.Add
		if a.Create {
			m.mark(a.Device, Unfinished)
			c = fleet.DiskContent{Type: fleet.ContentRAID, Label: a.Name, UUID: m.newUUID(a.Disposable)}
			c.Level, c.Members, fresh = a.Level, len(a.Members), a.Members
		}
		for _, content := range []fleet.DiskContent{{}, c} {
			for _, member := range fresh {
				m.fill(member, content)
			}
		}
		m.mark(a.Device, 0)
		running[a.Path] = c.UUID
	}
	for _, v := range plan.Volumes {
		if v.Unseen {
			if v.Make, err = v.NeedsFormat(m.arrays[running[v.Path]]); err != nil {
				return plan, err
			}
		}
		if v.Make {
			m.format(v, running[v.Path])
		} else if c := m.content(v.Path); c != nil && (c.Type == "xfs" || c.Type == "ext4") {
			m.kept[c.UUID] = strings.HasPrefix(c.UUID, fleet.OwnGUIDPrefix)
		}
	}
	for _, v := range plan.Volumes {
		if wipes(v.Filesystem) {
			m.emptied = append(m.emptied, EmptiedBy(v.Filesystem, m.inventory())...)
		}
	}
	return plan, err
}

func (m *machine) format(v Volume, array string) {
	f := v.Filesystem
	if !isSet(f.Wipe) {
		m.mark(v.Device, Unfinished)
	}
	made := fleet.DiskContent{Type: f.Format, Label: f.Label, UUID: m.newUUID(wipes(f))}
	stages := []fleet.DiskContent{{}, {Type: fleet.ContentUnknown}, made}
	switch {
	case f.Format == formatNone:
		stages = stages[:1]
	case len(v.Marks) == 0 || namesContent(f): // docs/reference/disk-rules.md states this limit
		stages = stages[2:]
	}
	for _, c := range stages {
		if array == "" {
			m.fill(v.Path, c)
		} else {
			m.arrays[array] = c
			m.wrote()
		}
	}
	m.mark(v.Device, 0)
}

// String returns the disks as in "S0: 1 scratch 1008 GiB raid0/2 xfs, 2 samara-swap 16 GiB swap; S1: ext4".
func (m *machine) String() string {
	holds := func(c fleet.DiskContent) string {
		if c.Type == fleet.ContentRAID {
			return fmt.Sprintf("%s/%d %s", c.Level, c.Members, m.arrays[c.UUID].Type)
		}
		return c.Type
	}
	var disks []string
	for _, d := range m.disks {
		var all []string
		for _, p := range d.Partitions {
			text := fmt.Sprintf("%d %s %s %s", p.Number, p.Label, phrase.BinarySize(p.Size), holds(p.Content))
			mark := map[uint64]string{Unfinished: " unfinished"}[p.Attributes&Unfinished]
			all = append(all, strings.TrimSpace(text)+mark)
		}
		disks = append(disks, d.Serial+": "+cmp.Or(strings.Join(all, ", "), holds(d.Content), "blank"))
	}
	slices.Sort(disks)
	return strings.Join(disks, "; ")
}

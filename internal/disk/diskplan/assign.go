package diskplan

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A disk is a found disk, and what the layout asks of it.
type disk struct {
	fleet.FoundDisk
	identity string // tells it from other disks in the ids of its Data

	wants []want
	whole string // the array or filesystem that takes it without a partition table

	wipeTable *bool  // of its entries in disks
	array     string // that chooses it by a selector
	wipeArray bool   // whether that array may erase what else the disk holds

	oneOfSeveral bool // whether a selector chooses it with other disks

	devices []*device // itself and its partitions, once its table is planned
}

// A want is a partition that a disk is to have, or is not to have.
type want struct {
	fleet.Partition
	role    role
	emptied bool // whether it is a member of an array that loses its data at each boot
}

type role int

const (
	declared role = iota // in the setting disks
	share                // swap, the cache or the writable layer
	member               // of an array that chooses its disks by a selector
)

func (d *disk) String() string {
	if d.Serial == "" {
		return "disk " + d.Name
	}
	return fmt.Sprintf("disk %s (serial %s)", d.Name, d.Serial)
}

func (d *disk) hasWant(label string) bool {
	return slices.ContainsFunc(d.wants, func(w want) bool { return w.Label == label })
}

// mayWipe reports whether the disk may lose what the layout does not declare.
func (d *disk) mayWipe() bool { return isSet(d.wipeTable) || d.wipeArray }

func (d *disk) isUsable() bool { return d.Remote == "" && d.Failure == "" }

// assignDisks gives each disk its wants.
func (p *planner) assignDisks() error {
	for _, d := range p.disks {
		for _, f := range p.layout.Filesystems {
			if d.HasPath(f.Device) {
				d.whole = "the filesystem " + f.Device
			}
		}
		for _, r := range p.layout.RAID {
			if slices.ContainsFunc(r.Devices, d.HasPath) {
				d.whole = "the RAID array " + r.Name
			}
		}
	}
	for _, entry := range p.layout.Disks {
		if err := p.assignEntry(entry); err != nil {
			return err
		}
	}
	for _, r := range p.layout.RAID {
		if err := p.assignMembers(r); err != nil {
			return err
		}
	}
	if s := p.layout.Swap; s.Size > 0 && !declares(p.layout, fleet.SwapLabel) {
		wants := func(*disk) ([]want, error) { return []want{newShare(fleet.SwapLabel, s.Size)}, nil }
		err := p.assignShare("swap", s.Disks, fleet.SwapLabel, wants)
		p.missing = cmp.Or(p.missing, err)
	}
	if p.layout.Cache.Disks == "" {
		return nil
	}
	return p.assignShare("cache", p.layout.Cache.Disks, fleet.CacheLabel, p.cacheWants)
}

// match returns the working disks that a setting chooses. If a disk is absent or has failed, missing is the reason.
func (p *planner) match(setting, text string) (disks []*disk, missing, err error) {
	selector, err := fleet.ParseDiskSelector(text)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", setting, err)
	}
	var remote *disk
	for _, d := range p.disks {
		local := d.FoundDisk
		local.Remote = ""
		switch {
		case !selector.Matches(local):
		case d.Remote != "":
			remote = d
		case d.Failure != "":
			missing = fmt.Errorf("%s: %w", setting, d.unusable())
		default:
			disks = append(disks, d)
		}
	}
	for _, d := range disks {
		d.oneOfSeveral = d.oneOfSeveral || len(disks) > 1
	}
	wrongCount := fmt.Errorf("%s: %s must match %d disks and matches %d; check the disks, or correct the selector",
		setting, text, selector.Count, len(disks))
	switch {
	case selector.Count > 0 && len(disks) > selector.Count:
		return nil, nil, wrongCount
	case missing != nil:
	case len(disks) == 0 && remote != nil:
		missing = fmt.Errorf("%s: %s matches no local disk: %w", setting, text, remote.unusable())
	case len(disks) == 0:
		missing = fmt.Errorf("%s: %s matches no disk (%d found); check the disks, or correct the selector",
			setting, text, len(p.disks))
	case len(disks) < selector.Count:
		missing = wrongCount
	}
	return disks, missing, nil
}

// unusable returns the error for a disk that is remote or has failed.
func (d *disk) unusable() error {
	if d.Remote != "" {
		return fmt.Errorf("%s is attached by %s, and Samara never writes to such a disk; choose a local one",
			d, d.Remote)
	}
	return fmt.Errorf("%s has failed: %s; replace it, or leave it out", d, d.Failure)
}

func (p *planner) assignEntry(entry fleet.Disk) error {
	disks, missing, err := p.match("disks", entry.Device)
	if err != nil {
		return err
	}
	p.missing = cmp.Or(p.missing, missing)
	if len(disks) > 1 && slices.ContainsFunc(entry.Partitions, func(p fleet.Partition) bool { return p.GUID != "" }) {
		return fmt.Errorf("disks: %s matches %d disks, whose partitions cannot share a guid; remove it",
			entry.Device, len(disks))
	}
	for _, d := range disks {
		if err := d.add(entry); err != nil {
			return fmt.Errorf("disks: %s and another entry both take %s: %w", entry.Device, d, err)
		}
	}
	return nil
}

// add merges an entry of the setting disks with the others that match d.
func (d *disk) add(entry fleet.Disk) error {
	if d.wipeTable != nil && entry.WipeTable != nil && *d.wipeTable != *entry.WipeTable {
		return errors.New("they differ in wipe_table; remove it from one")
	}
	d.wipeTable = cmp.Or(entry.WipeTable, d.wipeTable)
	for _, partition := range entry.Partitions {
		switch at := slices.IndexFunc(d.wants, func(w want) bool { return w.Label == partition.Label }); {
		case at < 0:
			d.wants = append(d.wants, want{Partition: partition})
		case !reflect.DeepEqual(d.wants[at].Partition, partition):
			return fmt.Errorf("they differ in the partition %s; remove it from one", partition.Label)
		}
	}
	var all []fleet.Partition
	for _, w := range d.wants {
		all = append(all, w.Partition)
	}
	return checkPartitions(all)
}

func (p *planner) assignMembers(r fleet.RAID) error {
	if r.Disks == "" {
		return nil
	}
	disks, missing, err := p.match(nameOf(r), r.Disks)
	if err != nil {
		return err
	}
	p.missing = cmp.Or(p.missing, missing)
	for _, d := range disks {
		d.wipeArray = d.wipeArray || isSet(r.Wipe)
		if d.array = r.Name; d.hasWant(r.Name) { // disks declares the member, for example with a size
			continue
		}
		if at := slices.IndexFunc(d.wants, func(w want) bool { return w.role == member }); at >= 0 {
			return fmt.Errorf("the RAID arrays %s and %s both take the rest of %s; give them different disks",
				d.wants[at].Label, r.Name, d)
		}
		d.wants = append(d.wants, want{Partition: fleet.Partition{Label: r.Name}, role: member, emptied: p.empties(r)})
	}
	return nil
}

// empties reports whether the layout allows an array to be made anew at any boot.
func (p *planner) empties(r fleet.RAID) bool {
	return isSet(r.Wipe) && p.formats(r)
}

// formats reports whether each boot formats an array.
func (p *planner) formats(r fleet.RAID) bool {
	return slices.ContainsFunc(p.layout.Filesystems, func(f fleet.Filesystem) bool {
		return f.Device == r.Device() && wipes(f)
	})
}

func newShare(label string, size int64) want {
	return want{Partition: fleet.Partition{Label: label, SizeMiB: (size + mib - 1) / mib}, role: share}
}

const maxDefaultCache = 100 << 30

func (p *planner) cacheWants(d *disk) ([]want, error) {
	size := cmp.Or(p.layout.Cache.Size, max(min(d.Size/4/mib*mib, maxDefaultCache), mib))
	if !p.holdsImage(size) {
		return nil, p.cacheTooSmall(d, size, "raise cache_size")
	}
	writable := newShare(fleet.WritableLabel, size)
	if p.layout.Cache.Size == 0 && !slices.ContainsFunc(d.wants, func(w want) bool { return w.role != share }) {
		writable.SizeMiB = 0
	}
	wants := []want{newShare(fleet.CacheLabel, size), writable}
	return slices.DeleteFunc(wants, func(w want) bool { return declares(p.layout, w.Label) }), nil
}

// assignShare puts partitions on one of the disks that a selector matches. It prefers a disk on which no data moves,
// then the one that has the partition with that label, then the one with the least on it.
func (p *planner) assignShare(setting, selector, label string, wantsOn func(*disk) ([]want, error)) error {
	disks, missing, err := p.match(setting, selector)
	if err != nil || len(disks) == 0 {
		return cmp.Or(err, missing)
	}
	if s, _ := fleet.ParseDiskSelector(selector); len(disks) < s.Count { // match has parsed it
		p.missing = cmp.Or(p.missing, missing)
	}
	var best *disk
	var bestWants []want
	var bestCost []int
	var refusal error
	for _, d := range disks {
		wants, err := wantsOn(d)
		wants = slices.Concat(d.wants, wants)
		var a arrangement
		if err == nil {
			a, err = d.arrange(wants, p.keepsCache)
		}
		if err == nil {
			err = p.checkDisplacesNoData(a, label)
		}
		if err != nil {
			refusal = cmp.Or(refusal, err)
			continue
		}
		elsewhere := 1
		if slices.ContainsFunc(d.Partitions, func(old fleet.FoundPartition) bool { return old.Label == label }) {
			elsewhere = 0
		}
		cost := []int{int(max(a.effort, moveEmpty)), elsewhere, len(d.wants), len(d.Partitions)}
		if best == nil || slices.Compare(cost, bestCost) < 0 {
			best, bestWants, bestCost = d, wants, cost
		}
	}
	if best == nil {
		return fmt.Errorf("%s: %w", setting, refusal)
	}
	best.wants = bestWants
	return nil
}

// checkDisplacesNoData refuses an arrangement that drops data only to make room for a share, also with wipe_table:
// otherwise a share whose disk is dead or late would destroy a healthy one.
func (p *planner) checkDisplacesNoData(a arrangement, label string) error {
	d := a.disk
	without, _ := d.arrange(d.wants, p.keepsCache) // what fits with the share fits without it
	for _, old := range a.dropped {
		v := d.partition(old)
		w, _ := a.wantFor(old)
		formats := func(f fleet.Filesystem) bool { return wipes(f) && v.backs(f.Device) }
		if !d.isEmpty(old) && !slices.Contains(without.dropped, old) && !w.emptied &&
			!slices.ContainsFunc(p.layout.Filesystems, formats) {
			return fmt.Errorf("%s has %w for the partition %s unless %s loses its data; "+
				"choose another disk, or %s", d, errNoRoom, label, describeEntry(old), orderWipe(d.FoundDisk))
		}
	}
	return nil
}

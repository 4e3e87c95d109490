package diskplan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func nameOf(r fleet.RAID) string {
	if r.Name == fleet.ScratchRAID {
		return "scratch"
	}
	return "RAID array " + r.Name
}

func (p *planner) planArrays() error {
	for _, r := range p.layout.RAID {
		if err := p.planArray(r); err != nil {
			return fmt.Errorf("%s: %w", nameOf(r), err)
		}
	}
	return nil
}

func (p *planner) planArray(r fleet.RAID) error {
	members, err := p.members(r)
	if err != nil {
		return err
	}
	if err := p.checkNoDiskLost(r, members); err != nil {
		return err
	}
	have, others, err := p.existing(r, members)
	if err != nil {
		return err
	}
	array := &device{Device: Device{Path: r.Device()}}
	p.arrays[array.Path] = array
	a := Array{Name: r.Name, Level: levelOf(r), Disposable: p.formats(r)}
	// A mirror runs with any of its members. A RAID 0 needs them all, and takes in more only by being made anew.
	a.Create = len(have) == 0 ||
		a.Level == fleet.RAID0 && (len(have) < have[0].entryContent().Members || len(others) > 0 && p.empties(r))
	if a.Create {
		have, err = members, p.createArray(r, array, members)
	} else {
		a.Add, err = p.keepArray(r, array, have, others)
	}
	for _, v := range members {
		if a.Disposable {
			p.emptied = append(p.emptied, v.Path)
		}
		if a.Disposable && !a.Create && slices.Contains(have, v) { // whatever it holds, since a boot does not see that
			p.erase(v)
		}
	}
	for _, v := range have {
		a.Members, array.Marks = append(a.Members, v.Path), append(array.Marks, v.Marks...)
	}
	a.Device = array.Device
	p.plan.Arrays = append(p.plan.Arrays, a)
	return err
}

// members takes the devices that the layout gives an array.
func (p *planner) members(r fleet.RAID) ([]*device, error) {
	var all []*device
	if r.Disks != "" {
		disks, _, _ := p.match(nameOf(r), r.Disks) // assignMembers has dealt with its errors
		all = p.find(func(v *device) bool { return v.entry.Label == r.Name && slices.Contains(disks, v.disk) })
	}
	for _, path := range r.Devices {
		found := p.resolve(path)
		if err := p.checkNotLost(path, found); err != nil {
			return nil, err
		}
		if len(found) == 0 {
			p.missing = cmp.Or(p.missing, fmt.Errorf("%s: the member %s does not exist; "+
				"check the disks, or declare the partition in disks", nameOf(r), path))
		}
		for _, v := range found {
			switch {
			case v.disk.Remote != "":
				return nil, v.disk.unusable()
			case v.disk.Failure != "":
				p.missing = cmp.Or(p.missing, fmt.Errorf("%s: %w", nameOf(r), v.disk.unusable()))
			case !slices.Contains(all, v):
				all = append(all, v)
			}
		}
	}
	for _, v := range all {
		if err := v.take("the RAID array " + r.Name); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func isMemberOf(r fleet.RAID, c fleet.DiskContent) bool {
	return c.Type == fleet.ContentRAID && c.Label == r.Name && c.Level == levelOf(r)
}

// contents returns what d and its finished partitions held when they were found.
func (d *disk) contents() []fleet.DiskContent {
	all := []fleet.DiskContent{d.Content}
	for _, old := range d.Partitions {
		if !d.isUnfinished(old) {
			all = append(all, old.Content)
		}
	}
	return all
}

// checkNoDiskLost refuses to make a RAID 0 anew with fewer disks than it had, unless the layout leaves the others out.
func (p *planner) checkNoDiskLost(r fleet.RAID, members []*device) error {
	for _, m := range members {
		for _, had := range m.disk.contents() {
			if !isMemberOf(r, had) || had.Level != fleet.RAID0 {
				continue
			}
			present := len(members)
			for _, d := range p.disks {
				if d.isUsable() &&
					!slices.ContainsFunc(members, func(v *device) bool { return v.disk == d }) &&
					slices.ContainsFunc(d.contents(), func(c fleet.DiskContent) bool { return c.UUID == had.UUID }) {
					present++
				}
			}
			if present < had.Members {
				var rest []fleet.FoundDisk
				for _, v := range members {
					rest = append(rest, v.disk.FoundDisk)
				}
				return fmt.Errorf("the array on %s had %d members, and only %d are there; bring back or replace the "+
					"missing disk; to start again with fewer, %s", m.disk, had.Members, present, orderWipe(rest...))
			}
		}
	}
	return nil
}

// entryContent returns the content of v, also if it is unfinished.
func (v *device) entryContent() fleet.DiskContent {
	if v.isDisk() {
		return v.content
	}
	return v.entry.Content
}

// existing divides the members into those that hold the array and the others. An unfinished member counts if a finished
// one has the same array: the marks are set before an array is written to, and removed when it is complete.
func (p *planner) existing(r fleet.RAID, members []*device) (have, others []*device, err error) {
	uuid := ""
	for _, v := range members {
		switch {
		case !isMemberOf(r, v.content) || v.content.UUID == uuid:
		case uuid == "":
			uuid = v.content.UUID
		case p.empties(r) || isSet(r.Wipe) && levelOf(r) == fleet.RAID0 && !isComplete(members):
			return nil, members, nil
		default:
			return nil, nil, fmt.Errorf("%s belongs to another array of that name than the members before it; "+
				"if it is the disk that does not belong here, %s", v, orderWipe(v.disk.FoundDisk))
		}
	}
	for _, v := range members {
		if c := v.entryContent(); uuid != "" && isMemberOf(r, c) && c.UUID == uuid {
			have = append(have, v)
		} else {
			others = append(others, v)
		}
	}
	return have, others, nil
}

// isComplete reports whether some array has all its members among devices.
func isComplete(devices []*device) bool {
	count := map[string]int{}
	return slices.ContainsFunc(devices, func(v *device) bool {
		count[v.content.UUID]++
		return count[v.content.UUID] == v.content.Members
	})
}

func (p *planner) createArray(r fleet.RAID, array *device, members []*device) error {
	switch {
	case p.missing != nil:
		return p.missing
	case len(members) == 0 || levelOf(r) == fleet.RAID1 && len(members) == 1:
		return fmt.Errorf("%d members are too few for %s; choose more disks", len(members), levelOf(r))
	}
	for _, v := range members {
		if err := p.eraseMember(r, v); err != nil {
			return err
		}
		if levelOf(r) == fleet.RAID0 {
			array.size += v.bytes()
		} else {
			array.size = min(cmp.Or(array.size, v.bytes()), v.bytes())
		}
	}
	p.step(array, Create, false, "create a %s array of %s", levelOf(r), phrase.Count(len(members), "member"))
	p.warnOfUnequalDisks(r, members)
	return nil
}

// warnOfUnequalDisks warns if an array gets a disk that has less than two thirds of the size of another. That is often
// the boot mirror of a server, which its controller shows as an NVMe drive. A listed partition counts by its size.
func (p *planner) warnOfUnequalDisks(r fleet.RAID, members []*device) {
	size := func(v *device) int64 {
		if r.Disks != "" {
			return v.disk.Size
		}
		return v.bytes()
	}
	bySize := func(a, b *device) int { return cmp.Compare(size(a), size(b)) }
	small, large := slices.MinFunc(members, bySize), slices.MaxFunc(members, bySize)
	if size(small) >= size(large)/3*2 {
		return
	}
	advice := "choose other devices"
	if model := small.disk.Model; r.Disks != "" && model != "" && model != large.disk.Model {
		advice = "add model!=" + patternOf(model) + " to the selector"
	} else if r.Disks != "" {
		advice = fmt.Sprintf("add size=%dMiB- to the selector", size(large)/3*2/mib)
	}
	p.plan.Warnings = append(p.plan.Warnings, fmt.Sprintf("%s: its members differ much in size: %s has %s, and %s "+
		"has %s; if the smaller one does not belong there, %s", nameOf(r),
		small.disk, phrase.BinarySize(size(small)), large.disk, phrase.BinarySize(size(large)), advice))
}

// eraseMember frees a device for an array.
func (p *planner) eraseMember(r fleet.RAID, v *device) error {
	advice := v.howToWipe(wipeSetting(r.Name))
	switch {
	case v.isBlank():
		return nil
	case !isMemberOf(r, v.content):
		if err := v.checkNotInUse(); err != nil {
			return err
		}
		if !isSet(r.Wipe) {
			return fmt.Errorf("%s holds %s; to erase it, %s", v, v.holds(), advice)
		}
	case !isSet(r.Wipe) && !isSet(v.disk.wipeTable):
		return fmt.Errorf("the array on %s has %d members, and not all are among the chosen disks; "+
			"bring them back, or give up its data: %s", v.disk, v.content.Members, advice)
	}
	p.step(v, Erase, true, "erase %s", v.holds())
	return nil
}

// keepArray plans to assemble an array, and returns the paths of the devices that replace missing members.
func (p *planner) keepArray(r fleet.RAID, array *device, have, others []*device) (add []string, err error) {
	found := have[0].entryContent()
	missing := max(found.Members-len(have), 0)
	if missing == 0 {
		p.step(array, Keep, false, "assemble the %s array of %s", found.Level, phrase.Count(len(have), "member"))
	} else {
		p.step(array, Keep, false, "assemble the mirror with %d of its %d members; "+
			"the node is not ready until it is complete", len(have), found.Members)
	}
	for _, v := range others {
		if len(add) == missing {
			p.step(v, Skip, false, "leave it unused until the array %s is made anew", r.Name)
			continue
		}
		if err := p.eraseMember(r, v); err != nil {
			return nil, err
		}
		p.step(v, Create, false, "add it to the mirror %s", r.Name)
		add = append(add, v.Path)
	}
	p.degraded = p.degraded || len(add) < missing
	at := slices.IndexFunc(p.running, func(a fleet.FoundArray) bool { return strings.EqualFold(a.UUID, found.UUID) })
	if array.unseen = at < 0; at >= 0 {
		array.content = p.running[at].Content
	}
	return add, nil
}

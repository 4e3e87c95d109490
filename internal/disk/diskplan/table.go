package diskplan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// planTables plans the partition table of each disk, and lists the devices that exist afterwards.
func (p *planner) planTables() error {
	for _, d := range p.disks {
		whole := &device{Device: Device{Path: "/dev/" + d.Name}, disk: d, content: d.Content}
		d.devices = []*device{whole}
		var err error
		switch {
		case !d.isUsable():
			d.keepPartitions()
		case len(d.wants) > 0 || d.IsOurs():
			err = p.planTable(d)
		case isSet(d.wipeTable) && hasTable(d.Content):
			err = p.eraseDisk(d)
			p.plan.Tables = append(p.plan.Tables, Table{Disk: d.FoundDisk, Erase: true})
		default:
			d.keepPartitions()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func hasTable(c fleet.DiskContent) bool { return c.Type == fleet.ContentGPT || c.Type == "dos" }

func (d *disk) keepPartitions() {
	for _, old := range d.Partitions {
		d.devices = append(d.devices, d.partition(old))
	}
}

func (p *planner) eraseDisk(d *disk) error {
	whole := d.devices[0]
	if err := whole.checkNotInUse(); err != nil {
		return err
	}
	p.step(whole, Erase, true, "erase %s", whole.holds())
	whole.content = fleet.DiskContent{}
	return nil
}

func (p *planner) planTable(d *disk) error {
	a, err := d.arrange(d.wants, p.keepsCache)
	if err != nil {
		return err
	}
	hasGPT := d.Content.Type == fleet.ContentGPT
	if !hasGPT && len(a.entries) == 0 { // it only has partitions that should not exist
		d.keepPartitions()
		return nil
	}
	t := Table{Disk: d.FoundDisk, Erase: !hasGPT && d.Content != fleet.DiskContent{}}
	t.Write = len(a.dropped) > 0 || slices.ContainsFunc(a.entries, func(e entry) bool { return e.Size != e.oldSize })
	// A table becomes ours when nothing of another owner is left in it.
	if hasGPT && (d.IsOurs() || !t.Write || !d.mayWipe()) {
		t.GUID = d.Content.UUID
	}
	if t.Erase {
		if err := p.eraseDisk(d); err != nil {
			return err
		}
	}
	for _, old := range a.dropped {
		if err := p.removePartition(d.partition(old)); err != nil {
			return err
		}
	}
	for _, e := range a.entries {
		p.addPartition(d, &t, e)
	}
	if d.IsOurs() && len(a.entries) == 0 { // a filesystem or an array may take all of it
		d.devices[0].content = fleet.DiskContent{}
	}
	if t.Write || len(a.entries) > 0 {
		p.plan.Tables = append(p.plan.Tables, t)
	}
	return nil
}

func (p *planner) removePartition(v *device) error {
	if v.disk.isEmpty(v.entry) {
		p.step(v, Remove, false, "remove %s", describeEntry(v.entry))
		return nil
	}
	p.step(v, Remove, true, "remove %s, which holds %s", describeEntry(v.entry), v.holds())
	return v.checkNotInUse()
}

func (p *planner) addPartition(d *disk, t *Table, e entry) {
	v := d.partition(e.FoundPartition)
	if t.GUID == "" || e.GUID == "" { // it gets one of ours
		v.allowMark()
	}
	t.Partitions, d.devices = append(t.Partitions, e.FoundPartition), append(d.devices, v)
	switch {
	case e.want.Label == "":
		return
	case e.isNew:
		t.New = append(t.New, e.Number)
		p.step(v, Create, false, "create %s", describeEntry(v.entry))
	case e.Size != e.oldSize:
		p.step(v, Resize, false, "resize %s from %s", describeEntry(v.entry), phrase.BinarySize(e.oldSize))
	default:
		p.step(v, Keep, false, "keep %s", describeEntry(v.entry))
	}
	if link := fleet.ByPartLabel + e.Label; !strings.Contains(e.Label, "/") {
		p.plan.Links[link] = cmp.Or(p.plan.Links[link], v.Path)
	}
}

func describeEntry(p fleet.FoundPartition) string {
	return fmt.Sprintf("partition %s (%s)", cmp.Or(p.Label, fmt.Sprint(p.Number)), phrase.BinarySize(p.Size))
}

// owns reports whether Samara wrote a partition or its table. Others may use the bit of Unfinished differently.
func (d *disk) owns(p fleet.FoundPartition) bool {
	return d.IsOurs() || strings.HasPrefix(p.GUID, fleet.OwnGUIDPrefix)
}

func (d *disk) isUnfinished(p fleet.FoundPartition) bool {
	return p.Attributes&Unfinished != 0 && d.owns(p)
}

// isEmpty reports whether a partition is ours and holds no data.
func (d *disk) isEmpty(p fleet.FoundPartition) bool {
	return d.isUnfinished(p) || d.IsOurs() && (holdsNoData(p.Label) || p.Content == fleet.DiskContent{})
}

// An effort is how much of a table may be moved to find room for its new partitions.
type effort int

const (
	moveNothing effort = iota // but swap, the writable layer and members that are emptied anyway
	moveEmpty                 // also the cache, and partitions that are blank
	moveAll                   // which needs wipe_table
)

// An arrangement is a partition table in the making.
type arrangement struct {
	disk    *disk
	wants   []want
	effort  effort
	entries []entry
	dropped []fleet.FoundPartition
}

type entry struct {
	fleet.FoundPartition
	want    want
	isNew   bool
	oldSize int64 // 0 if it is new
}

// arrange returns the table that gives d its wants with the least effort.
func (d *disk) arrange(wants []want, keepCache bool) (arrangement, error) {
	creates := slices.ContainsFunc(wants, func(w want) bool { return shouldExist(w.Partition) })
	switch {
	case creates && d.whole != "":
		return arrangement{}, fmt.Errorf("%s takes all of %s, which is also to have the partition %s; "+
			"give them different disks", d.whole, d, wants[0].Label)
	case creates && d.Content.Type != fleet.ContentGPT && d.Content != (fleet.DiskContent{}) && !d.mayWipe():
		return arrangement{}, d.foreign()
	}
	for e := moveNothing; ; e++ {
		a := arrangement{disk: d, wants: wants, effort: e}
		err := a.fill(keepCache)
		if !errors.Is(err, errNoRoom) || e == moveAll || e == moveEmpty && !isSet(d.wipeTable) {
			return a, err
		}
	}
}

// foreign returns the refusal to change a disk that is not ours.
func (d *disk) foreign() error {
	whole := device{disk: d, content: d.Content}
	if err := whole.checkNotInUse(); err != nil {
		return err
	}
	return fmt.Errorf("%s holds %s, which is not in the configuration; %sto erase it, %s",
		d, whole.holds(), d.howToKeep(), d.advice())
}

func (a *arrangement) fill(keepCache bool) error {
	d := a.disk
	if d.Content.Type == fleet.ContentGPT {
		for _, old := range d.Partitions {
			if err := a.review(old, keepCache); err != nil {
				return err
			}
		}
	}
	// A table whose partitions are all in the configuration is not foreign, whoever wrote it.
	isUndeclared := func(e entry) bool { return e.want.Label == "" }
	isDeclared := len(d.Partitions) > 0 && !slices.ContainsFunc(a.entries, isUndeclared)
	mayAdd := d.Content.Type == "" || d.IsOurs() || d.mayWipe() || isDeclared
	var todo []want
	for _, w := range a.wants {
		kept := a.entryFor(w) != nil
		if !shouldExist(w.Partition) || kept && !isSet(w.Resize) {
			continue
		}
		if !kept && !mayAdd && !isSet(w.WipePartitionEntry) {
			return d.foreign()
		}
		todo = append(todo, w)
	}
	return a.placeAll(todo)
}

func (a *arrangement) entryFor(w want) *entry {
	if at := slices.IndexFunc(a.entries, func(e entry) bool { return e.want.Label == w.Label }); at >= 0 {
		return &a.entries[at]
	}
	return nil
}

// wantFor returns the want that an existing partition is compared with: by its number as in Ignition, else by label.
func (a *arrangement) wantFor(old fleet.FoundPartition) (want, bool) {
	at := slices.IndexFunc(a.wants, func(w want) bool { return w.Number == old.Number })
	if at < 0 {
		at = slices.IndexFunc(a.wants, func(w want) bool {
			return w.Number == 0 && w.Label == old.Label && a.entryFor(w) == nil
		})
	}
	if at < 0 {
		return want{}, false
	}
	return a.wants[at], true
}

// review keeps or drops an existing partition, or refuses to do either.
func (a *arrangement) review(old fleet.FoundPartition, keepCache bool) error {
	d := a.disk
	w, wanted := a.wantFor(old)
	resized := w
	resized.SizeMiB = 0
	var keep bool
	switch {
	case a.effort == moveAll:
	case !wanted && d.IsOurs() && holdsNoData(old.Label):
		keep = keepCache && isForRoot(old.Label) && a.effort == moveNothing
	case !wanted:
		keep = !d.mayWipe() && !d.isUnfinished(old)
	case w.emptied || d.isEmpty(old) && (a.effort == moveEmpty || w.role == share && w.Label != fleet.CacheLabel):
	case w.differs(old) == "":
		keep = true
	case isSet(w.Resize) && resized.differs(old) == "" && w.SizeMiB*mib > old.Size:
		keep = true
	case d.isEmpty(old) || d.mayWipe() || isSet(w.WipePartitionEntry):
	default:
		return fmt.Errorf("%s of %s holds %s, and %s; to erase it, set wipe_partition_entry for %s",
			describeEntry(old), d, d.partition(old).holds(), w.differs(old), w.Label)
	}
	if keep {
		a.entries = append(a.entries, entry{FoundPartition: old, want: w, oldSize: old.Size})
	} else {
		a.dropped = append(a.dropped, old)
	}
	return nil
}

// differs returns how a partition differs from w, or "". What w leaves out matches anything.
func (w want) differs(p fleet.FoundPartition) string {
	switch {
	case !shouldExist(w.Partition):
		return "should not exist"
	case w.Label != p.Label:
		return "should have the label " + w.Label
	case w.Number != 0 && w.Number != p.Number:
		return fmt.Sprintf("should have the number %d", w.Number)
	case w.StartMiB != 0 && w.StartMiB*mib != p.Start:
		return fmt.Sprintf("should start at %d MiB", w.StartMiB)
	case w.SizeMiB != 0 && w.SizeMiB*mib != p.Size:
		return fmt.Sprintf("should have %d MiB", w.SizeMiB)
	case w.TypeGUID != "" && !strings.EqualFold(w.TypeGUID, p.TypeGUID):
		return "should have the type " + w.TypeGUID
	case w.GUID != "" && !strings.EqualFold(w.GUID, p.GUID):
		return "should have the GUID " + w.GUID
	}
	return ""
}

package diskplan

// An upgrade must not turn a wipe setting on data that it did not cover before. So selectors pass over a disk that is
// fleet.FoundDisk.Spared while they would cost it its data, as the releases up to format 9 always did. The rule depends
// on the disk alone, and so holds with controllers of any release. A wipe order is the consent: it leaves no data.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// planSparing plans a layout, and plans it again without each disk that must be spared. Warnings or the error name
// these disks.
func planSparing(l fleet.DiskLayout, found fleet.DiskInventory, o Options, keepsCache bool) (Plan, error) {
	for {
		p := newPlanner(l, found, o)
		p.keepsCache = keepsCache
		plan, err := p.run()
		if at := slices.IndexFunc(p.disks, p.mustSpare); at >= 0 {
			found.Disks = slices.Clone(found.Disks)
			at = slices.IndexFunc(found.Disks, func(d fleet.FoundDisk) bool { return d.Name == p.disks[at].Name })
			found.Disks[at].Removable = true // only a path matches it now
			continue
		}
		for _, d := range p.disks {
			if !d.isPassedOver() || p.loses(d) {
				continue
			}
			whole := device{disk: d, content: d.Content}
			note := fmt.Sprintf("%s is left alone, since earlier releases spared it and it holds %s; "+
				"to erase and use it, %s", d, whole.holds(), orderWipe(d.FoundDisk))
			if d.InBay {
				note += "; Linux 6.10 and later do not spare it, so to keep it, " +
					cmp.Or(d.howToExclude(), "name the other disks by their paths")
			}
			if err != nil {
				err = fmt.Errorf("%s; without it: %w", note, err)
			} else {
				plan.Warnings = append(plan.Warnings, note)
			}
		}
		return plan, err
	}
}

func (d *disk) isPassedOver() bool { return d.Spared && d.Removable }

// loses reports whether the plan erases or removes data on d.
func (p *planner) loses(d *disk) bool {
	return slices.ContainsFunc(p.lost, func(v device) bool { return v.disk == d })
}

// mustSpare reports whether a selector has chosen a disk that it is to pass over. A disk on which Samara has made one
// of the selector's partitions is in service. One whose partitions match the layout stays too, whoever made them.
func (p *planner) mustSpare(d *disk) bool {
	holdsData := d.Content.Type != "" && d.Content.Type != fleet.ContentGPT ||
		slices.ContainsFunc(d.Partitions, func(old fleet.FoundPartition) bool { return !d.isEmpty(old) })
	if !d.Spared || !holdsData {
		return false
	}
	entries := slices.Concat(p.layout.Disks, []fleet.Disk{{Device: p.layout.Cache.Disks}, {Device: p.layout.Swap.Disks}})
	for _, r := range p.layout.RAID {
		entries = append(entries, fleet.Disk{Device: r.Disks, Partitions: []fleet.Partition{{Label: r.Name}}})
	}
	entries = slices.DeleteFunc(entries, func(e fleet.Disk) bool {
		return strings.HasPrefix(e.Device, "/") || !selects(e.Device, d.FoundDisk)
	})
	declared := slices.DeleteFunc(slices.Clone(d.Partitions), func(old fleet.FoundPartition) bool {
		return !declares(fleet.DiskLayout{Disks: entries}, old.Label)
	})
	return len(entries) > 0 && !slices.ContainsFunc(declared, d.owns) && (p.loses(d) || d.refused && len(declared) == 0)
}

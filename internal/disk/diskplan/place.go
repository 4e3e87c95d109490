package diskplan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/gpt"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Partition types, from the Discoverable Partitions Specification and sfdisk --list-types.
const (
	typeLinux = "0fc63daf-8483-4772-8e79-3d69d8477de4"
	typeSwap  = "0657fd6d-a4ab-43c4-84e5-0933c84b4f4f"
	typeRAID  = "a19d880f-05fc-4d3b-a006-743f0f84911e"
)

// minRest is the least space that a member of an array or a writable layer is made of.
const minRest = 16 * mib

var errNoRoom = errors.New("no room")

// placeAll finds room and numbers for the wants that are new or may grow. Those with less freedom come first.
func (a *arrangement) placeAll(todo []want) error {
	turn := func(w want) int {
		return slices.Index([]bool{
			w.SizeMiB != 0 && (w.StartMiB != 0 || a.entryFor(w) != nil),
			w.Label == fleet.CacheLabel && w.role == share,
			w.SizeMiB != 0 && w.role == share,
			w.StartMiB != 0,
			w.SizeMiB != 0,
			true,
		}, true)
	}
	number := func(w want) int { return cmp.Or(w.Number, gpt.MaxPartitions+1) }
	slices.SortStableFunc(todo, func(v, w want) int { return cmp.Or(turn(v)-turn(w), number(v)-number(w)) })
	for _, w := range todo {
		if err := a.place(w); err != nil {
			return err
		}
	}
	a.restoreUnmoved()
	slices.SortFunc(a.entries, func(e, f entry) int { return cmp.Compare(e.Start, f.Start) })
	for at := range a.entries {
		for n := 1; a.entries[at].Number == 0; n++ {
			if n > gpt.MaxPartitions {
				return fmt.Errorf("%s would have more than %d partitions; declare fewer", a.disk, gpt.MaxPartitions)
			}
			if !a.hasNumber(n) {
				a.entries[at].Number = n
			}
		}
	}
	slices.SortFunc(a.entries, func(e, f entry) int { return e.Number - f.Number })
	return nil
}

func (a *arrangement) hasNumber(n int) bool {
	return slices.ContainsFunc(a.entries, func(e entry) bool { return e.Number == n }) ||
		slices.ContainsFunc(a.wants, func(w want) bool { return w.Number == n })
}

// restoreUnmoved keeps the dropped partitions that have been placed where they were.
func (a *arrangement) restoreUnmoved() {
	a.dropped = slices.DeleteFunc(a.dropped, func(old fleet.FoundPartition) bool {
		at := slices.IndexFunc(a.entries, func(e entry) bool {
			return e.isNew && e.Start == old.Start && e.Size == old.Size && e.want.differs(old) == "" &&
				(e.Number == old.Number || !a.hasNumber(old.Number))
		})
		if at >= 0 {
			a.entries[at] = entry{FoundPartition: old, want: a.entries[at].want, oldSize: old.Size}
		}
		return at >= 0
	})
}

// A gap is free space on a disk, in bytes that are whole MiB.
type gap struct{ start, end int64 }

func (g gap) size() int64 { return g.end - g.start }

// gaps returns the free space in the order of the disk, as if the entry except were not there.
func (a *arrangement) gaps(except *entry) []gap {
	start, end := gpt.Usable(a.disk.Size, max(a.disk.SectorSize, 512))
	taken := []gap{{end, end}}
	for at, e := range a.entries {
		if &a.entries[at] != except {
			taken = append(taken, gap{e.Start, e.Start + e.Size})
		}
	}
	slices.SortFunc(taken, func(g, h gap) int { return cmp.Compare(g.start, h.start) })
	var free []gap
	for _, t := range taken {
		if g := (gap{(start + mib - 1) / mib * mib, min(t.start, end) / mib * mib}); g.size() > 0 {
			free = append(free, g)
		}
		start = max(start, t.end)
	}
	return free
}

// place finds room for w. Shares go to the end of the disk, so that the space they free can be added to the partition
// before them.
func (a *arrangement) place(w want) error {
	kept := a.entryFor(w)
	start, size, least := w.StartMiB*mib, w.SizeMiB*mib, int64(mib)
	if w.role != declared {
		least = minRest
	}
	gaps := slices.DeleteFunc(a.gaps(kept), func(g gap) bool {
		switch {
		case kept != nil: // another program may have started it between two MiB
			return kept.Start <= g.start-mib || kept.Start+cmp.Or(size, kept.Size) > g.end
		case start != 0:
			return start < g.start || start+cmp.Or(size, least) > g.end
		}
		return g.size() < cmp.Or(size, least)
	})
	switch {
	case len(gaps) == 0 && kept != nil && cmp.Or(size, kept.Size) == kept.Size:
		return nil
	case len(gaps) == 0:
		return a.noRoom(w)
	case kept != nil:
		kept.Size = cmp.Or(size, gaps[0].end-kept.Start)
		return nil
	case start != 0:
		size = cmp.Or(size, gaps[0].end-start)
	case size == 0:
		largest := slices.MaxFunc(gaps, func(g, h gap) int { return cmp.Compare(g.size(), h.size()) })
		start, size = largest.start, largest.size()
	case w.role == share:
		start = gaps[len(gaps)-1].end - size
	default:
		start = gaps[0].start
	}
	a.entries = append(a.entries, entry{want: w, isNew: true, FoundPartition: fleet.FoundPartition{
		Number:   w.Number,
		Label:    w.Label,
		Start:    start,
		Size:     size,
		TypeGUID: cmp.Or(strings.ToLower(w.TypeGUID), w.defaultType()),
		GUID:     strings.ToLower(w.GUID),
	}})
	return nil
}

func (w want) defaultType() string {
	switch {
	case w.role == member:
		return typeRAID
	case w.Label == fleet.SwapLabel:
		return typeSwap
	}
	return typeLinux
}

func (a *arrangement) noRoom(w want) error {
	what := "the partition " + w.Label
	if w.SizeMiB != 0 {
		what += " of " + phrase.BinarySize(w.SizeMiB*mib)
	}
	if w.StartMiB != 0 {
		what += fmt.Sprintf(" at %d MiB", w.StartMiB)
	}
	var others []string
	advice := "change the sizes, or choose another disk"
	for _, e := range a.entries {
		if e.want.Label == w.Label {
			continue
		}
		others = append(others, describeEntry(e.FoundPartition))
		if !e.isNew {
			advice = "a partition with data is never shrunk, so choose another disk, or give up the data: " +
				a.disk.advice()
		}
	}
	if len(others) > 0 {
		what += " beside " + list(others)
	}
	return fmt.Errorf("%s of %s has %w for %s; %s", a.disk, phrase.BinarySize(a.disk.Size), errNoRoom, what, advice)
}

// list joins the first few items.
func list(items []string) string { return phrase.List(items, 4) }

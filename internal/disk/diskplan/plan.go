// Package diskplan decides what a boot does with the local disks of a node: it compares the layout that the
// configuration declares with what the disks hold. It is pure. The agent plans at boot, and controllers plan with the
// inventory of a running node to show what its next boot will do.
//
// What matches the layout is kept, whoever made it. Data is destroyed only where a wipe setting covers it and
// release.go allows it. A layout that cannot be had is refused as a whole. The partitions for swap, the image cache and
// the writable layer hold no data.
package diskplan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Options are what a plan depends on besides layout and disks.
type Options struct {
	ImageSize int64 // the bytes that the cache must hold; 0 if that is not known

	Released    []string // the ids of the Data that wipe settings may erase, although it is not marked for that
	OwnReleased bool     // whether that includes all partitions that Samara has made, and all that has its UUID
}

// A Plan is what a boot does with the disks. The zero value leaves them alone.
type Plan struct {
	Steps []Step `json:"steps,omitempty"`

	// Cache and Writable are the partitions of the root mode disk, such as /dev/nvme0n1p1; "" without a cache.
	Cache    string `json:"cache,omitempty"`
	Writable string `json:"writable,omitempty"`

	// NoCache is why the root mode disk must fall back to RAM. The rest of the plan holds. A boot goes on with such a
	// plan, and a change of the configuration that leads to one is refused with this reason.
	NoCache string `json:"no_cache,omitempty"`

	Warnings []string `json:"-"` // what is probably a mistake, and refuses nothing

	// Erased is the data that the layout needs erased. A plan that is refused for want of a release has nothing else.
	Erased []Data `json:"-"`

	// The same work as in Steps, for package disksetup.
	Tables  []Table           `json:"-"`
	Arrays  []Array           `json:"-"`
	Volumes []Volume          `json:"-"` // a mount point comes before those below it
	Links   map[string]string `json:"-"` // the devices of paths below /dev/disk
}

// A Step is one thing that a boot does or keeps.
type Step struct {
	Device   string `json:"device"`           // such as /dev/nvme0n1p2 or /dev/md/scratch
	Serial   string `json:"serial,omitempty"` // of the disk that the device is on
	Action   Action `json:"action"`
	Destroys bool   `json:"destroys,omitempty"` // whether data is lost
	Text     string `json:"text"`               // for people; it has neither Device nor Serial
}

// An Action is the kind of a Step.
type Action string

// The actions.
const (
	Keep   Action = "keep"
	Create Action = "create" // a partition, an array, or a new member of a mirror
	Resize Action = "resize"
	Remove Action = "remove" // a partition
	Erase  Action = "erase"  // the signatures of a device
	Format Action = "format" // also on top of an encrypted device
	Mount  Action = "mount"  // or switch swap on
	Skip   Action = "skip"   // a device that is left to fstab, or stays unused
)

// A Table is the partition table that a disk is to have.
type Table struct {
	Disk  fleet.FoundDisk // as it was found
	Erase bool            // whether the signatures of the whole disk are erased first
	Write bool            // whether the table differs from the one that was found
	GUID  string          // "" if the table needs a new one

	Partitions []fleet.FoundPartition // by number; a new one may need a GUID
	New        []int                  // the numbers of the new partitions, whose stale signatures are erased
}

// HoldsOnlyRoot reports whether the disk is there for the root mode disk alone.
func (t Table) HoldsOnlyRoot() bool {
	return len(t.Partitions) > 0 &&
		!slices.ContainsFunc(t.Partitions, func(p fleet.FoundPartition) bool { return !isForRoot(p.Label) })
}

// Unfinished is the GPT attribute of a partition while an array or a filesystem is being made on it. Such a partition
// holds no data. The bit is one of those that UEFI leaves to the owner of a partition type.
const Unfinished = 1 << 57

// A Device is a disk, a partition or an array.
type Device struct {
	Path string

	// Marks are the partitions that are Unfinished while the device is written to: itself, or the members of an
	// array. Whole disks and the partitions of others have no such mark.
	Marks []Mark
}

// A Mark is the place of an attribute Unfinished.
type Mark struct {
	Disk      fleet.FoundDisk
	Partition int
}

// An Array is a RAID array to start.
type Array struct {
	Device
	Name, Level string
	Create      bool     // whether it is made anew, and not assembled
	Disposable  bool     // whether each boot formats it
	Members     []string // paths
	Add         []string // paths of the devices that replace missing members of a mirror
}

// A Volume is a declared filesystem or swap, and the device that it is on.
type Volume struct {
	Device
	Filesystem fleet.Filesystem
	Type       string // Filesystem.Format, else what the device holds; "" if neither is known
	Make       bool   // whether the device is formatted
	Mount      bool   // whether it is mounted or switched on before the image's init starts
	Encrypted  string // the path of the device on top of Device that is formatted and mounted; "" for plain text

	// Unseen is set for an array that does not run yet. NeedsFormat decides once its content can be read.
	Unseen bool
}

// New returns the plan for a layout on a machine with the disks of found, or why the layout is refused. If only the
// cache of the root mode disk cannot be had, that is no error: the plan has NoCache. The exception is a cache that is
// too small or finds no room, if the plan without it would partition its disk and so take the space that it needs.
func New(l fleet.DiskLayout, found fleet.DiskInventory, o Options) (Plan, error) {
	if !l.UsesDisks() {
		return Plan{}, nil
	}
	whole, err := newPlanner(l, found, o).run()
	if err == nil || l.Root != fleet.RootDisk {
		return whole, err
	}
	rest := newPlanner(withoutCache(l), found, o)
	rest.keepsCache = true
	plan, restErr := rest.run()
	for _, d := range whole.Erased {
		if !slices.Contains(plan.Erased, d) {
			plan.Erased = append(plan.Erased, d)
		}
	}
	if restErr != nil {
		return plan, restErr
	}
	takesRoom := func(t Table) bool { return t.Write && mayHoldCache(l, t.Disk) }
	if (errors.Is(err, errTooSmall) || errors.Is(err, errNoRoom)) && slices.ContainsFunc(plan.Tables, takesRoom) {
		return Plan{}, err
	}
	plan.NoCache = err.Error()
	return plan, nil
}

// mayHoldCache reports whether the setting cache chooses d, or an entry of disks that declares the cache.
func mayHoldCache(l fleet.DiskLayout, d fleet.FoundDisk) bool {
	return selects(l.Cache.Disks, d) || slices.ContainsFunc(l.Disks, func(entry fleet.Disk) bool {
		return selects(entry.Device, d) && declares(fleet.DiskLayout{Disks: []fleet.Disk{entry}}, fleet.CacheLabel)
	})
}

// withoutCache returns l without the root mode disk, and without the disks that are declared for nothing else.
func withoutCache(l fleet.DiskLayout) fleet.DiskLayout {
	l.Root, l.Cache = "", fleet.DiskShare{}
	l.Disks = slices.DeleteFunc(slices.Clone(l.Disks), func(d fleet.Disk) bool {
		return len(d.Partitions) > 0 &&
			!slices.ContainsFunc(d.Partitions, func(p fleet.Partition) bool { return !isForRoot(p.Label) })
	})
	return l
}

func isForRoot(label string) bool { return label == fleet.CacheLabel || label == fleet.WritableLabel }

// holdsNoData reports whether a label is that of a partition that may be made anew at any boot.
func holdsNoData(label string) bool { return isForRoot(label) || label == fleet.SwapLabel }

type planner struct {
	layout     fleet.DiskLayout
	options    Options
	running    []fleet.FoundArray
	keepsCache bool // whether a cache that this boot does not use stays for a later one

	disks  []*disk            // in an order that does not depend on the kernel
	arrays map[string]*device // by path
	lost   []device           // whose data is erased or removed, as they were found
	plan   Plan

	emptied []string // the paths of the devices that each boot formats, or of the members of such arrays

	// missing is the first declared disk that is absent or has failed, or swap that finds no disk. That refuses the
	// layout, unless a degraded mirror explains it: the mirror is mounted then, and keeps the node from being ready.
	missing  error
	degraded bool
}

func newPlanner(l fleet.DiskLayout, found fleet.DiskInventory, o Options) *planner {
	p := &planner{layout: l, options: o, running: found.Arrays, arrays: map[string]*device{}}
	p.plan.Links = map[string]string{}
	for _, d := range found.Disks {
		identity := identityOf(d)
		if !wipeorder.IsNamedByWWID(found, d) {
			d.WWID = "" // so that advice names it by its serial number
		}
		p.disks = append(p.disks, &disk{FoundDisk: withoutOwnUse(d, l, found.Arrays), identity: identity})
	}
	slices.SortFunc(p.disks, func(a, b *disk) int {
		return cmp.Or(cmp.Compare(a.Serial, b.Serial), cmp.Compare(a.BusPath, b.BusPath), slices.Compare(a.IDs, b.IDs),
			cmp.Compare(a.Size, b.Size), cmp.Compare(a.Name, b.Name))
	})
	return p
}

// withoutOwnUse returns d with InUse only where neither Samara nor the layout is the user. On a running node they are.
// An array that nothing uses is no user either, although agents of earlier releases report it as one.
func withoutOwnUse(d fleet.FoundDisk, l fleet.DiskLayout, running []fleet.FoundArray) fleet.FoundDisk {
	forget := func(c *fleet.DiskContent) {
		mounts := func(f fleet.Filesystem) bool { return c.InUse == f.Path || c.InUse == f.Format }
		joins := func(r fleet.RAID) bool { return c.Type == fleet.ContentRAID && c.Label == r.Name }
		isIdle := func(a fleet.FoundArray) bool { return a.Name == c.InUse && a.Content.InUse == "" }
		if d.IsOurs() || slices.ContainsFunc(l.Filesystems, mounts) || slices.ContainsFunc(l.RAID, joins) ||
			slices.ContainsFunc(running, isIdle) {
			c.InUse = ""
		}
	}
	forget(&d.Content)
	d.Partitions = slices.Clone(d.Partitions)
	for at := range d.Partitions {
		forget(&d.Partitions[at].Content)
	}
	return d
}

func (p *planner) run() (Plan, error) {
	if err := Check(p.layout); err != nil {
		return Plan{}, err
	}
	for _, stage := range []func() error{p.assignDisks, p.planTables, p.planCache, p.planArrays, p.planFilesystems} {
		if err := stage(); err != nil {
			return Plan{}, cmp.Or(p.missing, err)
		}
	}
	if p.missing != nil && !p.degraded {
		return Plan{}, p.missing
	}
	if err := p.checkReleased(); err != nil {
		return Plan{Erased: p.plan.Erased}, err
	}
	p.markDisposable()
	return p.plan, nil
}

// planCache finds the partitions of the root mode disk.
func (p *planner) planCache() error {
	if p.layout.Root != fleet.RootDisk {
		return nil
	}
	var found []*device
	for _, label := range []string{fleet.CacheLabel, fleet.WritableLabel} {
		all := p.find(func(v *device) bool { return v.entry.Label == label && v.disk.hasWant(label) })
		if len(all) == 0 {
			return errors.New("root: disk: no disk has the partition " + label)
		}
		if err := all[0].take("the root mode disk"); err != nil {
			return err
		}
		found = append(found, all[0])
	}
	if size := found[0].entry.Size; !p.holdsImage(size) {
		return p.cacheTooSmall(found[0].disk, size, "raise size_mib of the partition "+fleet.CacheLabel)
	}
	p.plan.Cache, p.plan.Writable = found[0].Path, found[1].Path
	if p.layout.Encrypt {
		p.step(found[1], Format, false, "%s for the writable layer; %s", encryptIt, OlderPlainText)
	}
	return nil
}

// OlderPlainText is what a plan says about each device that it encrypts.
const OlderPlainText = "older plain text stays on the disk until you order a wipe"

const encryptIt = "encrypt it with a key for one boot, and format it"

func (p *planner) holdsImage(cacheSize int64) bool {
	const overhead = 128 << 10 // the header of package imagecache, and its alignment
	return cacheSize >= p.options.ImageSize+overhead
}

var errTooSmall = errors.New("too small")

func (p *planner) cacheTooSmall(d *disk, size int64, advice string) error {
	return fmt.Errorf("a cache of %s on %s is %w for the image of %s; %s",
		phrase.BinarySize(size), d, errTooSmall, phrase.BinarySize(p.options.ImageSize), advice)
}

func (p *planner) step(v *device, action Action, destroys bool, format string, args ...any) {
	s := Step{Device: v.Path, Action: action, Destroys: destroys, Text: fmt.Sprintf(format, args...)}
	if v.disk != nil {
		s.Serial = v.disk.Serial
		if destroys {
			p.erase(v)
		}
		if destroys && action != Format {
			p.lose(*v)
		}
	}
	p.plan.Steps = append(p.plan.Steps, s)
}

const mib = 1 << 20

func isSet(flag *bool) bool { return flag != nil && *flag }

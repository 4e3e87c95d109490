package fleet

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// disksFormat brought the root mode disk, and selectors as the names of disks.
const disksFormat = 6

// A RAID is a software RAID array of a node. Its block device is /dev/md/NAME.
//
//nolint:lll // a tag cannot be folded
type RAID struct {
	Name    string   `json:"name"`
	Level   string   `json:"level,omitempty" needs:"reboot" values:"raid0,raid1" applied:"disksAreSetUp" doc:"raid0 or raid1; default: raid0"`
	Disks   string   `json:"disks,omitempty" needs:"reboot" suggest:"all,hdd,nvme,ssd" applied:"disksAreSetUp" doc:"disk selector; each disk gives the space that its other partitions leave"`
	Devices []string `json:"devices,omitempty" needs:"reboot" applied:"disksAreSetUp" doc:"paths of members; /dev/disk/by-partlabel/LABEL is every partition with that label"`
	Wipe    *bool    `json:"wipe,omitempty" needs:"reboot" default:"false" applied:"disksAreSetUp" doc:"whether to erase members that hold something else, or an incomplete array"`
}

// Values of RAID.Level.
const (
	RAID0 = "raid0"
	RAID1 = "raid1"
)

// Device returns the path of the array's block device.
func (r RAID) Device() string { return "/dev/md/" + r.Name }

// Names that the settings scratch, swap and cache give to what they make.
const (
	ScratchRAID   = "scratch"
	ScratchPath   = "/scratch"
	SwapLabel     = "samara-swap"
	CacheLabel    = "samara-cache" // the partition with the images of the root mode disk
	WritableLabel = "samara-rw"    // the partition with the writable layer of that mode

	// ByPartLabel, followed by a label, is the path that udev gives a partition.
	ByPartLabel = "/dev/disk/by-partlabel/"
)

// noDisks is the value of scratch, swap or cache with which a node overrides that of its profile.
const noDisks = "none"

// A DiskLayout is what a node makes of its local disks at boot. The zero value leaves them alone.
type DiskLayout struct {
	Root        RootMode     `json:"root,omitempty"` // "" for RootOverlay
	Disks       []Disk       `json:"disks,omitempty"`
	RAID        []RAID       `json:"raid,omitempty"`        // with that of the setting scratch
	Filesystems []Filesystem `json:"filesystems,omitempty"` // with those of the settings scratch and swap

	Swap DiskShare `json:"swap,omitzero"` // the partition SwapLabel

	// Cache is the partitions CacheLabel and WritableLabel, each of that size. It is zero unless Root is RootDisk, and
	// also if Disks declares these partitions.
	Cache DiskShare `json:"cache,omitzero"`

	// Encrypt means that scratch, swap and the writable layer are used only through dm-crypt. An agent that ignores it
	// would write plain text, so only one with EnrollRequest.Encrypts gets such a layout.
	Encrypt bool `json:"encrypt,omitempty"`
}

// A DiskShare is space on one of the disks that a selector matches.
type DiskShare struct {
	Disks string `json:"disks,omitempty"`
	Size  int64  `json:"size,omitempty"` // in bytes; 0 leaves it to the size of the disk
}

// IsZero reports whether l asks for nothing.
func (l DiskLayout) IsZero() bool { return l.Root == "" && !l.UsesDisks() }

// UsesDisks reports whether l needs a local disk.
func (l DiskLayout) UsesDisks() bool {
	return l.Root == RootDisk || len(l.Disks)+len(l.RAID)+len(l.Filesystems) > 0
}

// DiskLayout returns what resolved settings ask of local disks, whether or not the cluster applies that. They ask
// nothing of a machine that boots its own disk.
func (s Settings) DiskLayout() DiskLayout {
	if s.BootsLocally() {
		return DiskLayout{}
	}
	l := DiskLayout{Disks: s.Disks, RAID: s.RAID, Filesystems: s.Filesystems}
	if s.Root != RootOverlay {
		l.Root = s.Root
	}
	scratch, cache := unlessNone(s.Scratch), unlessNone(s.Cache)
	var made []Filesystem
	if scratch != "" {
		array := RAID{Name: ScratchRAID, Disks: scratch, Wipe: s.ScratchWipe}
		l.RAID = mergeNamed([]RAID{array}, s.RAID, (*RAID).key, (*RAID).mergeFields)
		made = append(made, Filesystem{Device: array.Device(), Format: "xfs", Path: ScratchPath, Wipe: s.ScratchWipe})
	}
	if s.Swap != "" { // to format the error of ParseSize would take longer than all the rest
		if size, err := ParseSize(s.Swap); err == nil {
			l.Swap = DiskShare{cmp.Or(scratch, cache), size}
			made = append(made, Filesystem{Device: ByPartLabel + SwapLabel, Format: "swap"})
		}
	}
	l.Filesystems = mergeNamed(made, s.Filesystems, (*Filesystem).key, (*Filesystem).mergeFields)
	if s.Root == RootDisk && !s.declaresPartition(CacheLabel) {
		size, _ := ParseSize(s.CacheSize) // 0 if it is not set
		l.Cache = DiskShare{cmp.Or(cache, scratch), size}
	}
	l.Encrypt = isOn(s.EncryptDisks) && l.UsesDisks()
	if l.Encrypt {
		l.Filesystems = slices.Clone(l.Filesystems) // they may be those of s
		for at, f := range l.Filesystems {
			if f.Device == (RAID{Name: ScratchRAID}).Device() && f.Format != "none" { // no later boot can read it
				l.Filesystems[at].Wipe = new(true)
			}
		}
	}
	return l
}

func unlessNone(setting string) string {
	if setting == noDisks {
		return ""
	}
	return setting
}

func (s Settings) declaresPartition(label string) bool {
	return slices.ContainsFunc(s.Disks, func(d Disk) bool {
		return slices.ContainsFunc(d.Partitions, func(p Partition) bool { return p.Label == label })
	})
}

// DisksEnabled reports whether nodes apply their disk settings and root modes. A new cluster starts with that. One that
// an earlier release made, which only stored these settings, needs an EnableDisks.
func (s State) DisksEnabled() bool { return s.cluster != nil && s.cluster.DisksEnabled }

// DiskLayoutOf returns the layout that a resolved node applies at its next boot.
func (s State) DiskLayoutOf(n Node) DiskLayout {
	if !s.DisksEnabled() {
		return DiskLayout{}
	}
	return n.DiskLayout()
}

// EnableDisks switches the disk settings and root modes of all nodes on or off.
type EnableDisks struct {
	Enabled  bool          `json:"enabled"`
	Releases []DiskRelease `json:"releases,omitempty" since:"19"` // as in Edit
}

// Kind implements Command.
func (EnableDisks) Kind() string { return "disks.enable" }

func (c EnableDisks) apply(s State, _ entryContext) (State, error) {
	switch {
	case s.cluster == nil:
		return s, errNoCluster()
	case c.Enabled == s.DisksEnabled():
		return s, nil
	}
	cluster := *s.cluster
	cluster.DisksEnabled = c.Enabled
	s.cluster, s.operation = &cluster, &Operation{Kind: "disks", Action: "disable"}
	if c.Enabled {
		s.operation.Action = "enable"
	}
	return s.withReleases(c.Releases)
}

// takeDisks gives s the settings of other that make up a DiskLayout, or depend on it.
func (s *Settings) takeDisks(other *Settings) {
	s.Root, s.Disks, s.RAID, s.Filesystems = other.Root, other.Disks, other.RAID, other.Filesystems
	s.Scratch, s.ScratchWipe, s.Swap = other.Scratch, other.ScratchWipe, other.Swap
	s.Cache, s.CacheSize, s.EncryptDisks = other.Cache, other.CacheSize, other.EncryptDisks
	s.ContainerStorage = other.ContainerStorage
}

// hasDiskSelector reports whether a valid selector, and not a path, names one of the disks.
func (s Settings) hasDiskSelector() bool {
	return slices.ContainsFunc(s.Disks, func(d Disk) bool {
		return !strings.HasPrefix(d.Device, "/") && checkDiskSelector(d.Device) == nil
	})
}

func checkDiskSelector(text string) error {
	_, err := ParseDiskSelector(text)
	return err
}

func checkSize(text string) error {
	_, err := ParseSize(text)
	return err
}

// Limits on RAID arrays.
const (
	maxRAIDs    = 16
	maxRAIDName = 24 // a superblock has 32 bytes for the name and that of a host
)

func checkRAIDs(arrays []RAID) error {
	if len(arrays) > maxRAIDs {
		return fmt.Errorf("%w RAID arrays: %d, at most %d", ErrInvalid, len(arrays), maxRAIDs)
	}
	for at, r := range arrays {
		if slices.ContainsFunc(arrays[:at], func(other RAID) bool { return other.Name == r.Name }) {
			return fmt.Errorf("%w RAID array %.80q: it is there twice", ErrInvalid, r.Name)
		}
		if err := r.check(); err != nil {
			return inField(pathKey(r.Name), err)
		}
	}
	return nil
}

func (r RAID) check() error {
	if err := CheckName("RAID array", r.Name); err != nil {
		return err
	}
	switch tagsErr := settingFields.named("raid").group.check(reflect.ValueOf(r)); {
	case len(r.Name) > maxRAIDName:
		return fmt.Errorf("%w RAID array %q: want a name of at most %d characters", ErrInvalid, r.Name, maxRAIDName)
	case tagsErr != nil:
		return tagsErr
	case len(r.Devices) > MaxDisks:
		return inField("devices", fmt.Errorf("%w members: %d, at most %d", ErrInvalid, len(r.Devices), MaxDisks))
	}
	if err := checkDiskSelector(r.Disks); r.Disks != "" && err != nil {
		return inField("disks", err)
	}
	for _, device := range r.Devices {
		if err := checkPath("member", device); err != nil {
			return inField("devices", err)
		}
	}
	return nil
}

// awaitsDisks reports whether a field of n, by its Field.Path, has no effect before an EnableDisks.
func awaitsDisks(field string, n Settings) bool {
	switch first, _, _ := strings.Cut(field, "."); first {
	case "disks", "raid", "scratch", "scratch_wipe", "swap", "cache", "cache_size", "encrypt_disks":
		return true
	case "root":
		return n.Root != RootOverlay
	case "container_storage":
		return n.ContainerStorage == ContainersScratch
	case "filesystems":
		return !slices.Contains([]string{"format", "path", "mount_options"}, strings.TrimPrefix(field, "filesystems.*."))
	}
	return false
}

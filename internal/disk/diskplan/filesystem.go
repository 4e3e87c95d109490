package diskplan

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
)

// Formats that are no filesystems.
const (
	formatSwap = "swap"
	formatNone = "none" // as in Ignition: the device is to have no signature
)

func (p *planner) planFilesystems() error {
	// An entry that finds its device by a label or UUID may only mount what another one makes.
	for _, last := range []bool{false, true} {
		for _, f := range p.layout.Filesystems {
			if namesContent(f) != last {
				continue
			}
			if err := p.planFilesystem(f); err != nil {
				return fmt.Errorf("filesystem %s: %w", f.Device, err)
			}
		}
	}
	slices.SortStableFunc(p.plan.Volumes, func(a, b Volume) int {
		return cmp.Compare(a.Filesystem.Path, b.Filesystem.Path)
	})
	return nil
}

// LocalFilesystems returns the filesystems of a layout that are on its arrays or on local disks, also if it is refused.
func LocalFilesystems(l fleet.DiskLayout, found fleet.DiskInventory) []fleet.Filesystem {
	local := localDevices(found)
	return slices.DeleteFunc(slices.Clone(l.Filesystems), func(f fleet.Filesystem) bool {
		return f.Device != fleet.ByPartLabel+fleet.SwapLabel &&
			!slices.ContainsFunc(l.RAID, func(r fleet.RAID) bool { return r.Device() == f.Device }) &&
			!slices.ContainsFunc(local, func(v *device) bool { return v.hasPath(f.Device) })
	})
}

// localDevices returns the local disks and their partitions, as they were found.
func localDevices(found fleet.DiskInventory) (local []*device) {
	for _, d := range found.Disks {
		if d.Remote != "" {
			continue
		}
		on := &disk{FoundDisk: d, identity: identityOf(d)}
		local = append(local, &device{disk: on, content: d.Content})
		for _, p := range d.Partitions {
			local = append(local, on.partition(p))
		}
	}
	return local
}

func namesContent(f fleet.Filesystem) bool {
	return strings.HasPrefix(f.Device, byLabel) || strings.HasPrefix(f.Device, byUUID)
}

// mustBeFound matches the paths that cannot be those of volumes which a plan does not see, such as those of LVM.
var mustBeFound = regexp.MustCompile(`^/dev/(md/|sd|vd|nvme|disk/by-(part|path/|id/(ata|nvme|scsi|virtio|wwn)-))`)

func (p *planner) warn(f fleet.Filesystem, text string) {
	p.plan.Warnings = append(p.plan.Warnings, "filesystem "+f.Device+": "+text)
}

func (p *planner) planFilesystem(f fleet.Filesystem) error {
	found := p.resolve(f.Device)
	if len(found) > 1 && found[0].disk.Remote == "" {
		return fmt.Errorf("that is the path of both %s and %s; name one of them by /dev/disk/by-id, "+
			"or make a RAID array of them", found[0], found[1])
	}
	if len(found) == 0 || found[0].disk != nil && found[0].disk.Remote != "" || namesContent(f) && found[0].user != "" {
		p.step(&device{Device: Device{Path: f.Device}}, Skip, false, "leave it to fstab, and never format it")
		makesIt := func(o fleet.Filesystem) bool {
			return !namesContent(o) && o.Format != "" && (f.Device == byLabel+o.Label || f.Device == byUUID+o.UUID)
		}
		if slices.ContainsFunc(p.layout.Filesystems, makesIt) {
			return nil
		}
		if mustBeFound.MatchString(f.Device) && p.find(func(v *device) bool { return v.backs(f.Device) }) == nil {
			p.warn(f, "no such disk, partition or array is declared or was found; correct the path, or declare it")
		}
		return p.checkNotLost(f.Device, nil)
	}
	v := found[0]
	if v.disk != nil && v.disk.Failure != "" {
		return v.disk.unusable()
	}
	if err := v.take("the filesystem " + f.Device); err != nil {
		return err
	}
	if label, ok := strings.CutPrefix(f.Device, byLabel); ok { // the path must outlast a wipe
		f.Label = cmp.Or(f.Label, label)
	} else if uuid, ok := strings.CutPrefix(f.Device, byUUID); ok {
		f.UUID = cmp.Or(f.UUID, uuid)
	}
	volume := Volume{Device: v.Device, Filesystem: f, Type: cmp.Or(f.Format, v.content.Type), Mount: mountsEarly(f)}
	volume.Encrypted = encryption.Device(p.layout, f)
	if err := p.planFormat(&volume, v); err != nil {
		return err
	}
	if wipes(f) {
		p.emptied = append(p.emptied, v.Path)
	}
	switch {
	case !IsMounted(f):
	case f.Format == formatSwap:
		p.step(v, Mount, false, "use it as swap")
	default:
		p.step(v, Mount, false, "mount it at %s", f.Path)
	}
	if strings.HasPrefix(f.Device, "/dev/disk/") {
		p.plan.Links[f.Device] = v.Path
	}
	p.plan.Volumes = append(p.plan.Volumes, volume)
	return nil
}

func (p *planner) planFormat(volume *Volume, v *device) (err error) {
	f := volume.Filesystem
	if v.unseen && !wipes(f) {
		volume.Unseen = true
		p.step(v, Keep, false, "keep %s with its data", cmp.Or(f.Format, "the filesystem"))
		return nil
	}
	// Our swap is made at each boot, since its header is valid for one page size only. So it needs no mark.
	isOurSwap := v.entry.Label == fleet.SwapLabel && len(v.Marks) > 0 && f.Format == formatSwap
	if isOurSwap {
		volume.Make, volume.Marks = true, nil
	} else if volume.Make, err = needsFormat(f, v); err != nil {
		return err
	}
	if !volume.Make && volume.Encrypted == "" {
		p.step(v, Keep, false, "keep %s", v.holds())
		return nil
	}
	if err := v.checkNotInUse(); err != nil {
		return err
	}
	if size := v.bytes(); f.Format == "xfs" && size > 0 && size < 300*mib {
		p.warn(f, "mkfs.xfs needs 300 MiB since version 5.19; make the device larger, or choose the format ext4")
	}
	if f.Format == formatNone {
		p.step(v, Erase, true, "erase %s", v.holds())
		return nil
	}
	text, lost := "format it as "+f.Format, ""
	if volume.Encrypted != "" {
		volume.Make, text = true, encryptIt+" as "+f.Format // also swap that would be kept as plain text
	}
	switch wasSwap := f.Format == formatSwap && !wipes(f); {
	case v.unseen:
		lost = ", which erases what it holds"
	case !v.isBlank() && !isOurSwap && !wasSwap:
		lost = ", which erases " + v.holds()
	}
	if text += lost; volume.Encrypted != "" {
		text += "; " + OlderPlainText
	}
	p.step(v, Format, lost != "", "%s", text)
	return nil
}

// NeedsFormat decides for a volume that is Unseen, given what its device holds. An error refuses the volume.
func (v Volume) NeedsFormat(c fleet.DiskContent) (bool, error) {
	return needsFormat(v.Filesystem, &device{Device: v.Device, content: c})
}

func wipes(f fleet.Filesystem) bool { return f.Format != "" && isSet(f.Wipe) }

// needsFormat follows the filesystem reuse semantics of Ignition.
func needsFormat(f fleet.Filesystem, v *device) (bool, error) {
	c, should := v.content, ""
	bare := func(uuid string) string { return strings.ToLower(strings.ReplaceAll(uuid, "-", "")) }
	switch {
	case f.Format == "" && (v.isBlank() || c.Type == fleet.ContentEncrypted) && IsMounted(f):
		return false, fmt.Errorf("%s holds nothing to mount; set a format, such as xfs", v)
	case f.Format == "" || f.Format == formatNone && v.isBlank() && !v.unseen:
		return false, nil
	case v.isBlank() || wipes(f) || c.Type == fleet.ContentEncrypted:
		return true, nil
	case c.Type == fleet.ContentUnknown && !slices.Contains([]string{"ext4", "xfs", formatSwap, formatNone}, f.Format):
		return false, nil // Samara does not know the signature of every format; mount is the judge
	case family(c.Type) != family(f.Format):
		should = "the format " + f.Format
	case f.Label != "" && f.Label != c.Label:
		should = "the label " + f.Label
	case f.UUID != "" && bare(f.UUID) != bare(c.UUID):
		should = "the UUID " + f.UUID
	default:
		return false, nil
	}
	setting := "wipe for the filesystem" + atEveryBoot
	if f.Device == (fleet.RAID{Name: fleet.ScratchRAID}).Device() {
		setting = wipeSetting(fleet.ScratchRAID)
	}
	return false, fmt.Errorf("%s holds %s, and should have %s; to erase it, %s",
		v, v.holds(), should, v.howToWipe(setting))
}

// family returns the driver of a format.
func family(format string) string {
	if format == "ext2" || format == "ext3" {
		return "ext4"
	}
	return format
}

// HasOption reports whether one of the mount options of f has a name.
func HasOption(f fleet.Filesystem, names ...string) bool {
	return slices.ContainsFunc(strings.Split(f.MountOptions, ","), func(option string) bool {
		name, _, _ := strings.Cut(option, "=")
		return slices.Contains(names, name)
	})
}

// IsMounted reports whether a booted node has f mounted, or uses it as swap, without anybody asking for it.
func IsMounted(f fleet.Filesystem) bool {
	return (f.Format == formatSwap || f.Path != "" && f.Format != formatNone) &&
		!HasOption(f, "noauto", "x-systemd.automount")
}

// mountsEarly reports whether the agent mounts f. The image's init mounts what needs the SELinux policy, and what lies
// below a mount that moves into the root later.
func mountsEarly(f fleet.Filesystem) bool {
	top, _, _ := strings.Cut(strings.TrimPrefix(f.Path, "/"), "/")
	return IsMounted(f) && !slices.Contains([]string{"dev", "proc", "sys", "run"}, top) &&
		!HasOption(f, "context", "fscontext", "defcontext", "rootcontext")
}

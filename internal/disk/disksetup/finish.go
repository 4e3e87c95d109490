package disksetup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/blockdev"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
)

// Finish carries out the rest of a plan after Partition, with the programs of the image that is mounted at root: it
// starts the arrays, and makes the encrypted devices, the filesystems and the links in /dev. It returns the volumes for
// Mount, also with an error. It writes nothing if the image lacks a program. A second call skips what runs or is
// mounted.
func Finish(ctx context.Context, plan diskplan.Plan, root string) (toMount []diskplan.Volume, _ error) {
	if err := checkPrograms(root, plan.Programs()); err != nil {
		return nil, err
	}
	for link, device := range plan.Links {
		if err := makeLink(link, device); err != nil {
			return nil, err
		}
	}
	for _, a := range plan.Arrays {
		if err := startArray(ctx, root, a); err != nil {
			return nil, fmt.Errorf("RAID array %s: %w", a.Name, err)
		}
	}
	// One filesystem that cannot be had does not keep the others from being mounted.
	var failures []error
	for _, v := range plan.Volumes {
		v, err := encryptVolume(ctx, root, v)
		if err == nil {
			v, err = encryptOwnSwap(ctx, root, v, plan.Links)
		}
		if err == nil {
			err = setUpVolume(ctx, root, v)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("filesystem %s: %w", v.Filesystem.Device, err))
		} else if v.Mount {
			toMount = append(toMount, v)
		}
	}
	for _, a := range plan.Arrays {
		if err := completeMirror(ctx, root, a); err != nil {
			failures = append(failures, fmt.Errorf("RAID array %s: %w", a.Name, err))
		}
	}
	return toMount, errors.Join(failures...)
}

// makeLink makes a link as udev does, which takes it over if the image has udev.
func makeLink(link, device string) error {
	target, err := filepath.Rel(path.Dir(link), device)
	if err != nil {
		return err
	}
	return replaceLink(link, target)
}

func replaceLink(link, target string) error {
	_ = os.Remove(link) // Symlink reports if it is still there
	return errors.Join(os.MkdirAll(path.Dir(link), 0o755), os.Symlink(target, link))
}

// startArray creates or assembles an array. mdadm notes its path in /run/mdadm/map, from where the rules of udev take
// the name for their link. With the home host any, mdadm gives the array that name on every machine.
func startArray(ctx context.Context, root string, a diskplan.Array) error {
	if isRunning(a.Path) {
		return setUnfinished(a.Device, false)
	}
	LoadModules(ctx, root, a.Level)
	if err := os.MkdirAll(path.Dir(a.Path), 0o755); err != nil { // mdadm would make it for root alone
		return err
	}
	start := assembleArray
	if a.Create {
		start = createArray
	}
	if err := start(ctx, root, a); err != nil {
		return withModuleError(ctx, root, a.Level, err)
	}
	return setUnfinished(a.Device, false)
}

func assembleArray(ctx context.Context, root string, a diskplan.Array) error {
	return Run(ctx, root, "mdadm", append([]string{"--assemble", a.Path, "--run"}, a.Members...)...)
}

func createArray(ctx context.Context, root string, a diskplan.Array) error {
	if err := setUnfinished(a.Device, true); err != nil {
		return err
	}
	for _, member := range a.Members {
		if err := eraseDevice(member); err != nil {
			return err
		}
	}
	// --run asks no questions, and --force allows a single member.
	args := []string{"--create", a.Path, "--run", "--force", "--metadata=1.2", "--homehost=any", "--name=" + a.Name,
		"--level=" + a.Level, "--raid-devices=" + strconv.Itoa(len(a.Members))}
	if a.Disposable {
		args = append(args, "--uuid="+newGUID())
	}
	if a.Level == fleet.RAID0 {
		args = append(args, "--chunk=512")
	} else { // no filesystem reads what it has not written, so the halves need not be made equal
		args = append(args, "--assume-clean", "--bitmap=internal")
	}
	if err := Run(ctx, root, "mdadm", append(args, a.Members...)...); err != nil {
		return err
	}
	return eraseDevice(a.Path) // an earlier array may have left a filesystem at the same place
}

// completeMirror adds the replacements to a mirror, and the members that mdadm has left out because they are stale.
func completeMirror(ctx context.Context, root string, a diskplan.Array) error {
	dir, err := sysfsDir(a.Path)
	if err != nil || a.Level != fleet.RAID1 {
		return err
	}
	for _, member := range slices.Concat(a.Members, a.Add) {
		if _, err := os.Stat(path.Join(dir, "slaves", path.Base(member))); err == nil {
			continue
		}
		if slices.Contains(a.Add, member) {
			if err := eraseDevice(member); err != nil {
				return err
			}
		}
		if err := Run(ctx, root, "mdadm", "--manage", a.Path, "--add", member); err != nil {
			return err
		}
	}
	return nil
}

func setUpVolume(ctx context.Context, root string, v diskplan.Volume) (err error) {
	if _, active := findActive(root, v.Path, v.Filesystem); active {
		return nil
	}
	if v.Unseen {
		content, err := probe(v.Path)
		if err != nil {
			return err
		}
		if v.Make, err = v.NeedsFormat(content); err != nil {
			return err
		}
		v.Type = cmp.Or(v.Type, content.Type)
	}
	LoadModules(ctx, root, modulesFor(v.Type)...)
	if v.Make {
		return format(ctx, root, v)
	}
	return nil
}

func probe(device string) (content fleet.DiskContent, err error) {
	err = withDevice(device, os.O_RDONLY, func(f *os.File) error {
		size, err := f.Seek(0, io.SeekEnd)
		if err == nil {
			content, err = blockdev.Probe(f, size)
		}
		return err
	})
	return content, err
}

// modulesFor returns the modules that the kernel would ask for to mount a type of filesystem.
func modulesFor(kind string) []string {
	switch kind {
	case "", "none", "swap", fleet.ContentUnknown:
		return nil
	case "ext4", "xfs", "btrfs":
		return []string{"crc32c", "fs-" + kind}
	case "vfat":
		return []string{"fs-vfat", "nls_cp437", "nls_ascii", "nls_iso8859-1", "nls_utf8"}
	}
	return []string{"fs-" + kind}
}

func format(ctx context.Context, root string, v diskplan.Volume) error {
	f := v.Filesystem
	// What is formatted at each boot needs no mark, and its array keeps the record of how many members it has.
	if f.Wipe == nil || !*f.Wipe {
		if err := setUnfinished(v.Device, true); err != nil {
			return err
		}
	} else if takesUUID(f) {
		f.UUID = newGUID() // which tells the next boot that it was made to be emptied
	}
	if err := eraseDevice(v.Path); err != nil {
		return err
	}
	if program := diskplan.FormatProgram(f.Format); program != "" {
		if err := Run(ctx, root, program, append(formatArgs(f), v.Path)...); err != nil {
			return err
		}
		if f.Device == (fleet.RAID{Name: fleet.ScratchRAID}).Device() && f.Path != "" && f.Format != "swap" {
			if err := openToAll(root, v); err != nil {
				return withModuleError(ctx, root, "fs-"+v.Type, err)
			}
		}
	}
	if err := withDevice(v.Path, os.O_RDONLY, (*os.File).Sync); err != nil {
		return err
	}
	return setUnfinished(v.Device, false)
}

// takesUUID reports whether Samara can choose the UUID of a new filesystem.
func takesUUID(f fleet.Filesystem) bool {
	setsUUID := func(option string) bool { return strings.HasPrefix(option, "-U") || strings.Contains(option, "uuid") }
	return f.UUID == "" && !slices.ContainsFunc(f.Options, setsUUID) &&
		slices.Contains([]string{"xfs", "ext2", "ext3", "ext4", "btrfs", "swap"}, f.Format)
}

// formatArgs returns the options of mkfs for f. None discards: on large drives that takes minutes.
func formatArgs(f fleet.Filesystem) []string {
	var args []string
	labelFlag, uuidFlag, uuid := "-L", "-U", f.UUID
	switch f.Format {
	case "xfs":
		args, uuidFlag, uuid = []string{"-q", "-f", "-K"}, "-m", "uuid="+f.UUID
	case "ext2", "ext3", "ext4":
		args = []string{"-q", "-F", "-E", "nodiscard"}
	case "btrfs":
		args = []string{"-q", "-f", "-K"}
	case "vfat":
		args, labelFlag, uuidFlag, uuid = []string{"-I"}, "-n", "-i", strings.ReplaceAll(f.UUID, "-", "")
	}
	if f.Label != "" {
		args = append(args, labelFlag, f.Label)
	}
	if f.UUID != "" {
		args = append(args, uuidFlag, uuid)
	}
	if strings.HasPrefix(f.Format, "ext") {
		return append(args, withNoDiscard(f.Options)...)
	}
	return append(args, f.Options...)
}

// withNoDiscard adds nodiscard to each -E among the options of mke2fs. In e2fsprogs 1.47.0 and earlier, only the last
// -E counts. A "discard" in the same list still wins.
func withNoDiscard(options []string) []string {
	options = slices.Clone(options)
	for at, option := range options {
		if list, ok := strings.CutPrefix(option, "-E"); ok && list != "" {
			options[at] = "-Enodiscard," + list
		} else if at > 0 && options[at-1] == "-E" {
			options[at] = "nodiscard," + option
		}
	}
	return options
}

// openToAll gives a new filesystem the mode of /tmp.
func openToAll(root string, v diskplan.Volume) error {
	dir, err := makeDir(root, v.Filesystem.Path)
	if err != nil {
		return err
	}
	if err := unix.Mount(v.Path, dir, v.Type, 0, ""); err != nil {
		return fmt.Errorf("mount the new %s: %w; check that the image has its kernel module", v.Type, err)
	}
	return errors.Join(os.Chmod(dir, os.ModeSticky|0o777), unmount(dir, 0))
}

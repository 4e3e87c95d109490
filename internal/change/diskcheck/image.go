package diskcheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// Contents are the programs of an image, and the modules of one of its kernels, by name.
type Contents struct {
	Programs map[string]bool
	Modules  map[string]bool // also those that are built in
	Filled   map[string]bool // the directories that are not empty, such as /var, down to maxDepth
}

// maxDepth is the depth of /var/lib/slurm/spool.
const maxDepth = 4

// ReadContents lists the programs and directories of an image, and the modules of one of its kernels.
func ReadContents(image fs.FS, release string) (Contents, error) {
	c := Contents{map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for _, dir := range diskplan.ProgramDirs() {
		dir = strings.TrimPrefix(dir, "/")
		entries, err := fs.ReadDir(image, dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return c, err
		}
		for _, e := range entries {
			// A link that leads nowhere is no program.
			if info, err := fs.Stat(image, path.Join(dir, e.Name())); err == nil && info.Mode().IsRegular() {
				c.Programs[e.Name()] = c.Programs[e.Name()] || info.Mode()&0o111 != 0
			}
		}
	}
	for _, list := range [...]string{"modules.dep", "modules.builtin"} {
		text, err := kmod.ReadFile(image, path.Join(kmod.Dir(image, release), list))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return c, err
		}
		for line := range strings.Lines(string(text)) {
			file, _, _ := strings.Cut(strings.TrimSpace(line), ":")
			c.Modules[strings.Clone(kmod.Name(file))] = true
		}
	}
	return c, fs.WalkDir(image, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if c.Filled[path.Dir("/"+name)] = true; e.IsDir() && strings.Count(name, "/") == maxDepth {
			return fs.SkipDir
		}
		return nil
	})
}

// hidden returns a warning for each mount of an input that hides files of its image.
func (f *forecaster) hidden(ctx context.Context, in input) []string {
	if in.image.IsZero() || f.Contents == nil {
		return nil
	}
	warnings, known := f.hides[in.id()]
	if !known {
		has, _ := f.Contents(ctx, in.of) // lacking reports the error
		for _, dir := range mountPoints(in.layout) {
			if has.Filled[dir] {
				warnings = append(warnings, "the filesystem at "+dir+" hides the files that the image has there; "+
					"if the node needs them, mount it at an empty directory")
			}
		}
		f.hides[in.id()] = warnings
	}
	return warnings
}

func mountPoints(l fleet.DiskLayout) (dirs []string) {
	for _, f := range l.Filesystems {
		if diskplan.IsMounted(f) && f.Format != "swap" {
			dirs = append(dirs, path.Clean(f.Path))
		}
	}
	return dirs
}

// newVitalMount returns why no node can boot with a mount point that a layout adds to an old one, or "". A boot does
// not check this, since a filesystem that was stored earlier may have these files.
func newVitalMount(old, l fleet.DiskLayout) string {
	vital := []string{"/bin", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys",
		"/usr", "/usr/bin", "/usr/lib", "/usr/lib64", "/usr/sbin"}
	for _, dir := range mountPoints(l) {
		if slices.Contains(vital, dir) && !slices.Contains(mountPoints(old), dir) {
			return "a filesystem at " + dir + " hides files without which the node cannot boot; " +
				"choose another path, or set root to disk to keep the image on a disk"
		}
	}
	return ""
}

// lacking returns what the image of an input lacks for its layout, or "".
func (f *forecaster) lacking(ctx context.Context, in input) string {
	if in.image.IsZero() || f.Contents == nil {
		return ""
	}
	return memo.Get(f.lacks, in.id(), func() string { return f.findLacking(ctx, in) })
}

func (f *forecaster) findLacking(ctx context.Context, in input) string {
	has, err := f.Contents(ctx, in.of)
	if err != nil {
		return fmt.Sprintf("image %s was not checked for the programs that set up disks: %v", in.image, err)
	}
	var lacks []string
	for _, p := range diskplan.Programs(in.layout) {
		if !has.Programs[p.Name] {
			lacks = append(lacks, p.String())
		}
	}
	canUse := func(format string) bool { return has.Programs[diskplan.FormatProgram(format)] && has.Modules[format] }
	if in.layout.Root == fleet.RootDisk && !canUse("ext4") && !canUse("xfs") { // for the writable layer
		lacks = append(lacks, "mkfs.ext4 (package e2fsprogs) or mkfs.xfs (package xfsprogs) with its kernel module")
	}
	modules := slices.DeleteFunc(diskplan.Modules(in.layout), func(m string) bool { return has.Modules[kmod.Name(m)] })
	if len(modules) > 0 {
		lacks = append(lacks, fmt.Sprintf("the modules %s of kernel %s (%s)",
			strings.Join(modules, ", "), in.kernel, kmod.Packages(in.kernel)))
	}
	if lacks == nil {
		return ""
	}
	return fmt.Sprintf("image %s lacks %s; install that in the image, or disks cannot be set up",
		in.image, strings.Join(lacks, ", "))
}

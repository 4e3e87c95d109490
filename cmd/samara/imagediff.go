package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/imagediff"
	"github.com/samara-hpc/samara/internal/image/pkgdb"
	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// An imageDiff is how one image version differs from another. A list is nil if it was not compared.
type imageDiff struct {
	From fleet.ImageRef `json:"from"`
	To   fleet.ImageRef `json:"to"`

	Packages     []imagediff.Package `json:"packages,omitzero"`
	PackageError string              `json:"package_error,omitempty"` // why packages could not be compared
	Files        []imagediff.File    `json:"files,omitzero"`
}

// diffScope is what to compare.
type diffScope struct {
	packages, files bool
	paths           []string
}

func newImageDiff(a *app) *cobra.Command {
	var scope diffScope
	cmd := &cobra.Command{
		Use:   "diff IMAGE[:VERSION] IMAGE[:VERSION] [PATH...]",
		Short: "Compare the packages and files of two image versions",
		Long: `Show how the second image differs from the first: a summary, the packages of
dpkg, rpm or apk, and the files. A file has changed if its type, content, mode,
owner, link target or extended attributes differ; its time does not count.

Paths, which may have wildcards, limit the comparison to these files and
directories. Both images are downloaded to ~/.cache/samara until the command
ends; XDG_CACHE_HOME selects another directory.`,
		Example: `  samara image diff debian:3 debian:4
  samara image diff debian gpu --packages
  samara image diff debian:3 debian /etc '/boot/vmlinuz-*'`,
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: a.completeArgs(2, imageRefs),
		RunE: func(cmd *cobra.Command, args []string) error {
			scope.paths = args[2:]
			for _, p := range scope.paths {
				if !strings.HasPrefix(p, "/") {
					return usagef("image diff: %q is no absolute path; only two images can be compared", p)
				}
			}
			needsPackages := scope.packages
			if scope.files = scope.files || len(scope.paths) > 0; !scope.files && !scope.packages {
				scope.files, scope.packages = true, true
			}
			d, err := a.diffImages(cmd, args[0], args[1], scope)
			if err != nil {
				return err
			}
			if needsPackages && d.PackageError != "" {
				return fmt.Errorf("cannot compare packages: %s; --files compares the files", d.PackageError)
			}
			return a.print(cmd, result{data: d, text: d.String()})
		},
	}
	cmd.Flags().BoolVar(&scope.packages, "packages", false, "compare only packages")
	cmd.Flags().BoolVar(&scope.files, "files", false, "compare only files")
	return cmd
}

func (a *app) diffImages(cmd *cobra.Command, from, to string, scope diffScope) (d imageDiff, err error) {
	var versions [2]imageVersion
	for i, arg := range [...]string{from, to} {
		if versions[i], err = a.findVersion(cmd, arg); err != nil {
			return d, err
		}
	}
	d.From, d.To = versions[0].ref, versions[1].ref
	if versions[0].Arch != versions[1].Arch {
		a.warnOnce(fmt.Sprintf("%s is for %s, and %s for %s", d.From, versions[0].Arch, d.To, versions[1].Arch))
	}
	var trees [2]*rootfs.Tree
	var packages [2][]pkgdb.Package
	for i, v := range versions {
		if i == 1 && v.Root == versions[0].Root { // one download serves both
			trees[1], packages[1] = trees[0], packages[0]
			break
		}
		root, err := a.openRoot(cmd, v)
		if err != nil {
			return d, fmt.Errorf("image %s: %w", v.ref, err)
		}
		defer root.Close()
		if scope.packages {
			if packages[i], err = pkgdb.List(root); err != nil {
				d.PackageError = cmp.Or(d.PackageError, fmt.Sprintf("image %s: %v", v.ref, err))
			}
		}
		if scope.files {
			if trees[i], err = root.Tree(); err != nil {
				return d, fmt.Errorf("image %s: %w", v.ref, err)
			}
		}
	}
	if scope.packages && d.PackageError == "" {
		d.Packages = imagediff.Packages(packages[0], packages[1])
	}
	if scope.files {
		progress := a.newProgressBar(cmd)
		defer progress.close()
		progress.update(api.Progress{Step: "compare"})
		d.Files, err = imagediff.Files(cmd.Context(), trees[0], trees[1], scope.paths)
	}
	return d, err
}

// String returns a summary, a table of the packages, and a line for each file.
func (d imageDiff) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s -> %s\n", d.From, d.To)
	if d.PackageError != "" {
		fmt.Fprintf(&b, "packages: not compared: %s\n", printable(d.PackageError))
	}
	if d.Packages != nil {
		actions := mapSlice(d.Packages, func(p imagediff.Package) string { return p.Action })
		fmt.Fprintf(&b, "packages: %s\n", countActions(actions))
	}
	if d.Files != nil {
		actions := mapSlice(d.Files, func(f imagediff.File) string { return f.Action })
		fmt.Fprintf(&b, "files: %s\n", countActions(actions))
	}
	if len(d.Packages) > 0 {
		t := table{head: []string{"CHANGE", "PACKAGE", "ARCH", "FROM", "TO"}}
		for _, p := range d.Packages {
			arch := cmp.Or(p.Is, p.Was).Arch
			if was := cmp.Or(p.Was, p.Is).Arch; was != arch {
				arch = was + " -> " + arch
			}
			t.add(p.Action, p.Name, orDash(arch), packageVersion(p.Was), packageVersion(p.Is))
		}
		b.WriteString("\n" + t.String())
	}
	if len(d.Files) > 0 {
		b.WriteString("\n")
	}
	for _, f := range d.Files {
		line := fmt.Sprintf("%-7s  %s", f.Action, f.Path)
		if f.Type == "directory" && f.Path != "/" {
			line += "/"
		}
		if len(f.Fields) > 0 {
			line += "  (" + strings.Join(mapSlice(f.Fields, fileFieldText), ", ") + ")"
		}
		b.WriteString(printable(line) + "\n")
	}
	return b.String()
}

// countActions returns "2 added, 1 removed".
func countActions(actions []string) string {
	n := map[string]int{}
	for _, action := range actions {
		n[action]++
	}
	var parts []string
	for _, action := range [...]string{
		imagediff.Added, imagediff.Removed, imagediff.Upgraded, imagediff.Downgraded, imagediff.Changed,
	} {
		if n[action] > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n[action], action))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "no differences")
}

func packageVersion(p *pkgdb.Package) string {
	switch {
	case p == nil:
		return "-"
	case p.State != "":
		return p.Version + " (" + p.State + ")"
	}
	return p.Version
}

func fileFieldText(f imagediff.Field) string {
	if f.Was == f.Is {
		return f.Name
	}
	return f.Name + " " + cmp.Or(f.Was, "none") + " -> " + cmp.Or(f.Is, "none")
}

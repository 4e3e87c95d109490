package importplan

import (
	"archive/tar"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// CheckImages notes what the images that are to be imported leave out, and what their import would warn of. It
// returns the harms of importing them as they are.
func (p *Plan) CheckImages(ctx context.Context) (harms []fleet.Harm, _ error) {
	for _, i := range p.Images {
		note := func(outcome migrate.Outcome, file, text string) {
			p.Findings = append(p.Findings,
				migrate.Finding{Outcome: outcome, File: file, Field: "image " + i.Name, Text: text})
		}
		tree, left, err := ReadImage(ctx, i)
		var warnings []string
		if err == nil {
			_, err = secretscan.Remove(tree, false)
		}
		if err == nil {
			found, _ := secretscan.InTree(tree) // Remove has just read the same files
			harms = append(harms, secretscan.Harms(i.Name, found, nil)...)
			warnings, err = image.Preview(ctx, tree, i.Path)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			warnings = slices.Insert(warnings, 0, "it cannot be imported: "+err.Error())
		}
		for _, text := range warnings {
			note(migrate.InImages, "", text)
		}
		if len(left.Mounts) > 0 {
			note(migrate.Changed, i.Path, "it lacks the filesystems that are mounted at "+strings.Join(left.Mounts, ", "))
		}
		if left.Excluded > 0 {
			note(migrate.Changed, i.Excludes.File, fmt.Sprintf("it lacks the %s that this list excludes; "+
				"kernels, their modules and boot loaders stay", phrase.Count(left.Excluded, "file")))
		}
	}
	return harms, nil
}

// bootFiles matches what nodes need of an image besides its kernels: their configurations and modules, the loaders for
// Secure Boot, and mount points. Warewulf and xCAT take these from the directory, whatever their lists exclude.
var bootFiles = regexp.MustCompile(`^(boot/config-|(usr/)?lib/modules/|(dev|proc|run|sys|tmp)$|` +
	`(boot|usr/(lib|lib64|share))/.*\.efi(\.signed.*)?$)`)

// LeftOut is what the directory of an image has, and neither Warewulf nor xCAT gives to nodes.
type LeftOut struct {
	Excluded int      // files that the site's list names
	Mounts   []string // where other filesystems are mounted, such as the server's /home
}

// ReadImage returns the files of an image that its nodes get.
func ReadImage(ctx context.Context, i migrate.Image) (*rootfs.Tree, LeftOut, error) {
	tree, mounts, err := rootfs.ReadFilesystem(ctx, i.Path)
	if err != nil {
		return nil, LeftOut{}, err
	}
	return tree, LeftOut{Excluded: removeExcluded(tree, i), Mounts: mounts}, nil
}

// isExcluded reports whether the site excludes a file, other than a kernel, from an image.
func isExcluded(i migrate.Image, name string, isDir bool) bool {
	return i.Excludes != nil && i.Excludes.Match(name, isDir) && !bootFiles.MatchString(name)
}

// removeExcluded removes the files that the site excludes from an image, and returns how many these are.
func removeExcluded(tree *rootfs.Tree, i migrate.Image) (left int) {
	if i.Excludes == nil {
		return 0
	}
	kernels := tree.KernelFiles()
	var prune func(dir string) (isEmpty bool)
	prune = func(dir string) bool {
		isEmpty := true
		for base, f := range tree.Lookup(dir).Entries() {
			name := path.Join(dir, base)
			isKernel := func(k rootfs.KernelFile) bool { return k.Name == name }
			if prune(name) && isExcluded(i, name, f.Type == tar.TypeDir) && !slices.ContainsFunc(kernels, isKernel) {
				tree.Remove(name)
				left++
			} else {
				isEmpty = false
			}
		}
		return isEmpty
	}
	prune("")
	return left
}

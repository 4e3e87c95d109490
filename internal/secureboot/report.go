package secureboot

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/kmod"
)

// DescribeLoaders returns a line for an import about the loaders of an image.
func DescribeLoaders(image fs.FS, arch string) string {
	l, err := imageLayout().find(image, "/", arch)
	if err != nil {
		return fmt.Sprintf("Secure Boot: %v; to use it, %s", err, packages(arch))
	}
	text := fmt.Sprintf("Secure Boot: shim is %s; GRUB is %s", l.Shim.Signature, l.GRUB.Signature)
	if !l.HasHTTP() {
		text += "; this GRUB lacks HTTP, so it works by PXE only, and loads the kernel by TFTP"
	}
	if l.MokManager.Data == nil {
		text += "; MokManager is missing"
	}
	return text
}

// DescribeKernel returns a line for an import about the signatures of a kernel and its modules.
func DescribeKernel(ctx context.Context, image fs.FS, arch, release string, kernel []byte) string {
	parts := []string{"Secure Boot: kernel " + release + " is " + findKernel(image, arch, release, kernel).String()}
	own, added := moduleSignatures(ctx, image, kmod.Dir(image, release))
	if len(own) > 0 {
		parts = append(parts, "its modules are "+strings.Join(slices.Sorted(maps.Keys(own)), ", or "))
	}
	for _, signature := range slices.Sorted(maps.Keys(added)) {
		names := added[signature]
		if len(names) > maxNames {
			names = append(names[:maxNames], fmt.Sprintf("and %d more", len(names)-maxNames))
		}
		parts = append(parts, fmt.Sprintf("added modules are %s (%s)", signature, strings.Join(names, ", ")))
	}
	if added[Signature{}.String()] != nil {
		parts = append(parts, "under Secure Boot, modules load only if you sign them with a key that mokutil has enrolled")
	}
	return strings.Join(parts, "; ")
}

const (
	maxNames   = 4 // of modules in a message
	sampleSize = 8 // of a kernel's own modules: one build signs them all, and unpacking thousands takes a minute
)

// moduleSignatures returns the names of modules by their signature: of a sample of the kernel's own, and of all others.
func moduleSignatures(ctx context.Context, image fs.FS, dir string) (own, added map[string][]string) {
	own, added = map[string][]string{}, map[string][]string{}
	list, _ := fs.ReadFile(image, path.Join(dir, "modules.dep")) // an import refuses a kernel without it
	sampled := 0
	for line := range strings.Lines(string(list)) {
		file, _, _ := strings.Cut(line, ":")
		// NVIDIA's installer puts its modules among the kernel's own.
		isOwn := strings.HasPrefix(file, "kernel/") && !strings.HasPrefix(file, "kernel/drivers/video/nvidia")
		if isOwn && sampled == sampleSize || ctx.Err() != nil {
			continue
		}
		module, err := kmod.ReadFile(image, path.Join(dir, file))
		if err != nil {
			continue // images leave out modules that modules.dep lists
		}
		group, signature := added, "signed in a way that cannot be read"
		if s, err := inspectModule(module); err == nil {
			signature = s.String()
		}
		if isOwn {
			group, sampled = own, sampled+1
		}
		group[signature] = append(group[signature], kmod.Name(file))
	}
	return own, added
}

// Warnings returns why nodes cannot boot under Secure Boot, of those that a change gives this setting or another kernel
// or image version.
func (c *Cache) Warnings(
	ctx context.Context, before, after fleet.State, nodes []string, ran fleet.LastImages,
) (warnings []string) {
	boots := func(s fleet.State, name string) (image string, v fleet.ImageVersion) {
		if n, _ := s.Node(name); s.UsesSecureBoot(n) {
			n, _ = s.Resolve(name)
			image, v, _ = s.BootVersion(s.WithArchOf(n, ran.Of(name))) // a missing image has a warning of its own
		}
		return image, v
	}
	reasons, affected := map[cacheKey]string{}, map[string][]string{}
	for _, name := range nodes {
		image, v := boots(after, name)
		if _, was := boots(before, name); image == "" || was.Root == v.Root && was.Kernel == v.Kernel {
			continue
		}
		key := cacheKey{image, v.Root.Digest, v.Kernel.Digest}
		if _, known := reasons[key]; !known {
			reasons[key] = c.obstacle(ctx, image, v)
		}
		affected[reasons[key]] = append(affected[reasons[key]], name)
	}
	delete(affected, "")
	for _, reason := range slices.Sorted(maps.Keys(affected)) {
		warnings = append(warnings, fleet.NodeRange(affected[reason])+" "+reason)
	}
	return warnings
}

// obstacle returns the end of a sentence about nodes that are to boot an image version, or "" if nothing is wrong.
func (c *Cache) obstacle(ctx context.Context, image string, v fleet.ImageVersion) string {
	chain, err := c.Chain(ctx, image, v)
	if err != nil {
		return fmt.Sprintf("cannot boot %s:%d with secure_boot: %v", image, v.Number, err)
	}
	if doubt := chain.Doubt(); doubt != "" {
		return fmt.Sprintf("may not boot %s:%d with secure_boot: %s", image, v.Number, doubt)
	}
	return ""
}

package secureboot

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/image/kmod"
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

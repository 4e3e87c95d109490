package secureboot

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

const (
	maxNames   = 4 // of modules in a message
	sampleSize = 8 // of a kernel's own modules: one build signs them all, and unpacking thousands takes a minute
)

// A moduleGroup is the modules of a kernel that one key has signed, or that are not signed.
type moduleGroup struct {
	Signature
	state string // such as "not signed"
	names []string

	drivers    []string // those that nodes may boot by
	noFallback []string // those drivers that the kernel does not have itself
}

// moduleSignatures are the signatures of a sample of a kernel's own modules, and of all that were added to it.
type moduleSignatures struct{ own, added []moduleGroup }

// inspectModules reads the modules of a kernel. That can take a minute: the one for NVIDIA's GPUs has 100 MB.
func inspectModules(ctx context.Context, image fs.FS, release string) (m moduleSignatures) {
	dir := kmod.Dir(image, release)
	list, _ := fs.ReadFile(image, path.Join(dir, "modules.dep")) // an import refuses a kernel without it
	isBuiltWithKernel, sampled := builtWithKernel(image, dir), 0
	for line := range strings.Lines(string(list)) {
		file, _, _ := strings.Cut(line, ":")
		isOwn := isBuiltWithKernel(file)
		if isOwn && sampled == sampleSize || ctx.Err() != nil {
			continue
		}
		module, err := kmod.ReadFile(image, path.Join(dir, file))
		switch {
		case err != nil: // images leave out modules that modules.dep lists
		case isOwn:
			m.own, sampled = addModule(m.own, kmod.Name(file), module), sampled+1
		default:
			m.added = addModule(m.added, kmod.Name(file), module)
		}
	}
	if len(m.added) > 0 {
		m.findDrivers(image, dir, release)
	}
	return m
}

// builtWithKernel returns a function that reports whether a file of modules.dep is a module of the kernel itself. The
// installers of some vendors put theirs below kernel/ too, but modules.order lists only those of the kernel's build.
func builtWithKernel(image fs.FS, dir string) func(file string) bool {
	order, _ := fs.ReadFile(image, path.Join(dir, "modules.order")) // an image may lack it
	listed := map[string]bool{}
	for line := range strings.Lines(string(order)) {
		listed[kmod.Name(strings.TrimSpace(line))] = true
	}
	return func(file string) bool {
		name := kmod.Name(file)
		return strings.HasPrefix(file, "kernel/") &&
			(listed[name] || len(listed) == 0 && !strings.HasPrefix(file, "kernel/drivers/video/nvidia"))
	}
}

func addModule(groups []moduleGroup, name string, module []byte) []moduleGroup {
	s, err := inspectModule(module)
	state := s.String()
	if err != nil {
		state = "signed in a way that cannot be read"
	}
	at := slices.IndexFunc(groups, func(g moduleGroup) bool { return g.state == state && slices.Equal(g.keys, s.keys) })
	if at < 0 {
		return append(groups, moduleGroup{Signature: s, state: state, names: []string{name}})
	}
	groups[at].names = append(groups[at].names, name)
	return groups
}

// findDrivers finds the added modules that the initramfs has as network drivers.
func (m moduleSignatures) findDrivers(image fs.FS, dir, release string) {
	kernel, err := kmod.Open(image, dir, release, nil)
	if err != nil {
		return // an import fails with the same error
	}
	for _, name := range kernel.NetworkDrivers() {
		if at := slices.IndexFunc(m.added, func(g moduleGroup) bool { return slices.Contains(g.names, name) }); at >= 0 {
			g := &m.added[at]
			g.drivers = append(g.drivers, name)
			if kernel.Replaced(name) == nil {
				g.noFallback = append(g.noFallback, name)
			}
		}
	}
}

// untrusted returns the added modules that load under Secure Boot only if their key is enrolled. The others are signed
// by the kernel's key, by the distribution's CA that shim contains, or by a key that is known to be enrolled.
func (m moduleSignatures) untrusted(shim Program, enrolled []keyID) []moduleGroup {
	trusted := slices.Clone(enrolled)
	for _, g := range m.own {
		trusted = append(trusted, g.keys...)
	}
	return slices.DeleteFunc(slices.Clone(m.added), func(g moduleGroup) bool {
		return g.namedIn(shim.Data) || slices.ContainsFunc(g.keys, func(k keyID) bool { return slices.Contains(trusted, k) })
	})
}

// someNames returns the first few names for a message.
func someNames(names []string) string { return phrase.List(names, maxNames) }

// bootRisk returns what happens to the network of a machine that refuses the modules, as the end of a sentence.
func (g moduleGroup) bootRisk() string {
	switch {
	case g.noFallback != nil:
		return "; a node that boots by " + someNames(g.noFallback) + " then reaches no controller"
	case g.drivers != nil:
		return "; a node that boots by " + someNames(g.drivers) + " then falls back to the kernel's own driver"
	}
	return ""
}

// enrollAdvice is what to do about untrusted modules.
const enrollAdvice = "sign every build with the same key, and enroll it on each machine (mokutil --import) " +
	"before Secure Boot is switched on"

// enrolledDir is the directory in Cache.Dir with the certificates of the keys that a site has enrolled.
const enrolledDir = "enrolled"

// readEnrolled returns the keys of the certificates in a directory, which are in DER or PEM. It skips other files: the
// warning about a key then stays.
func readEnrolled(dir string) (keys []keyID) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		der, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		if block, _ := pem.Decode(der); block != nil {
			der = block.Bytes
		}
		if c, err := x509.ParseCertificate(der); err == nil {
			keys = append(keys, keyID{string(c.RawIssuer), c.SerialNumber.String()})
		}
	}
	return keys
}

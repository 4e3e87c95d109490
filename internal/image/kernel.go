package image

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	deb "github.com/knqyf263/go-deb-version"
	rpm "github.com/knqyf263/go-rpm-version"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/secureboot"
)

type kernel struct {
	release string
	arch    string
	modules string // path of its modules in the image
	bytes   []byte // its file

	warnings []string
	notes    []string // about where it comes from, and about what it lacks for some settings
}

const maxKernel = 256 << 20

// findKernels returns the kernels that nodes can boot, the default first, those of the offered compressions that
// all of them read, and warnings, also about kernels that nodes cannot boot.
func (c packedImage) findKernels(ctx context.Context, offered []string) ([]kernel, []string, []string, error) {
	if err := c.tree.CheckBoot(c.readText(ctx)); err != nil {
		return nil, nil, nil, err
	}
	found, left, err := c.kernels(ctx)
	if err != nil {
		return nil, nil, nil, err
	}
	var kernels []kernel
	for _, k := range found {
		readable, err := c.checkKernel(ctx, &k, offered)
		switch {
		case ctx.Err() != nil:
			return nil, nil, nil, ctx.Err()
		case err != nil:
			left = append(left, err)
		case len(kernels) > 0 && k.arch != kernels[0].arch:
			left = append(left, fmt.Errorf("the kernel %s is for %s, and the image boots on %s", k.release, k.arch, kernels[0].arch))
		case len(kernels) == fleet.MaxKernels:
			left = append(left, fmt.Errorf("the kernel %s is one of more than %d", k.release, fleet.MaxKernels))
		default:
			kernels, offered = append(kernels, k), readable
		}
	}
	if len(kernels) == 0 {
		return nil, nil, nil, left[0]
	}
	warnings, err := c.warnings(ctx)
	for _, k := range kernels {
		warnings = append(warnings, k.warnings...)
	}
	for _, reason := range left {
		warnings = append(warnings, "nodes cannot boot one of the kernels: "+reason.Error())
	}
	return kernels, offered, warnings, err
}

// checkKernel returns those of the offered compressions with which a kernel boots the image, and adds to its warnings.
func (c packedImage) checkKernel(ctx context.Context, k *kernel, offered []string) ([]string, error) {
	if err := c.checkInit(*k); err != nil { // no refusal: a node's setting or an overlay may give it another init
		k.warnings = append(k.warnings, "nodes may not boot: "+err.Error())
	}
	if err := c.checkDrivers(ctx, *k); err != nil {
		return nil, err
	}
	if err := c.noteEncryption(ctx, k); err != nil {
		return nil, err
	}
	warnings, err := c.checkXattrs(*k)
	if err != nil {
		return nil, err
	}
	k.warnings = append(k.warnings, warnings...)
	return c.readableBy(*k, offered)
}

// kernels returns the preferred kernel of each release with modules, in order of preference, and an error for each
// release without one.
func (c packedImage) kernels(ctx context.Context) (found []kernel, left []error, err error) {
	has, wrong := map[string]bool{}, map[string]error{}
	for _, f := range c.tree.KernelFiles() {
		if has[f.Release] {
			continue
		}
		k, err := c.kernel(ctx, f)
		switch {
		case ctx.Err() != nil:
			return nil, nil, ctx.Err()
		case err != nil && wrong[f.Release] == nil:
			wrong[f.Release] = err
		case err == nil && !has[k.release]:
			has[k.release] = true
			found = append(found, k)
		}
	}
	for _, release := range slices.Sorted(maps.Keys(wrong)) {
		// Rescue kernels often remain when their package is removed: no warning if another kernel boots.
		if !has[release] && (len(found) == 0 || specialWords(release) == 0) {
			left = append(left, wrong[release])
		}
	}
	compare := compareReleases
	if _, f := c.tree.Resolve("var/lib/dpkg/status"); f != nil && f.Size > 0 {
		compare = compareDebianReleases
	}
	slices.SortFunc(found, func(a, b kernel) int {
		return cmp.Or(cmp.Compare(specialWords(a.release), specialWords(b.release)), compare(b.release, a.release), strings.Compare(a.release, b.release))
	})
	return found, left, nil
}

// kernel reads a kernel. The error says why it cannot be used.
func (c packedImage) kernel(ctx context.Context, f rootfs.KernelFile) (kernel, error) {
	if err := ctx.Err(); err != nil {
		return kernel{}, err
	}
	file, err := c.readKernelFile(f.Name)
	if err != nil {
		return kernel{}, fmt.Errorf("kernel /%s: %w", f.Name, err)
	}
	k := kernel{release: cmp.Or(file.release, f.Release), bytes: file.bytes}
	if file.unified {
		k.notes = append(k.notes, fmt.Sprintf("the kernel is taken from the EFI program /%s; "+
			"nodes get no initramfs or kernel arguments from that program", f.Name))
	}
	release, arch, err := identify(k.bytes)
	if err != nil {
		return kernel{}, fmt.Errorf("kernel /%s: %w", f.Name, err)
	}
	k.arch = arch
	if arch == "arm64" {
		switch image, err := unpackARM64(k.bytes); {
		case errors.Is(err, errKernelCompression):
			k.warnings = append(k.warnings, fmt.Sprintf("nodes cannot start the kernel %s by kexec, since %v: "+
				"build it with CONFIG_KERNEL_GZIP or CONFIG_KERNEL_ZSTD", k.release, err))
		case err != nil:
			return kernel{}, fmt.Errorf("kernel /%s: %w", f.Name, err)
		default:
			k.bytes, release = image, releaseOfImage(image)
		}
	}
	k.release = cmp.Or(release, k.release)
	ok := false
	if k.modules, ok = c.tree.Modules(k.release); ok {
		return k, nil
	}
	switch {
	case k.release == "":
		return kernel{}, fmt.Errorf("the release of kernel /%s is unknown: name it vmlinuz-RELEASE", f.Name)
	case f.Release != "" && f.Release != k.release:
		return kernel{}, fmt.Errorf("/%s is kernel %s, which has no modules in the image: install its package in it again", f.Name, k.release)
	}
	return kernel{}, fmt.Errorf("the kernel %[1]s has no /lib/modules/%[1]s/modules.dep: install its modules in it, or run depmod %[1]s there", k.release)
}

// releaseCandidate matches the mark of a release candidate: -rc5, 0.rc5, 061200rc5.
var releaseCandidate = regexp.MustCompile(`[-.]?rc([0-9])`)

// compareReleases compares kernel releases like versions in rpm and pacman.
func compareReleases(a, b string) int {
	version := func(release string) rpm.Version {
		return rpm.NewVersion(releaseCandidate.ReplaceAllString(release, "~rc$1"))
	}
	return version(a).Compare(version(b))
}

// compareDebianReleases compares kernel releases like versions in dpkg.
func compareDebianReleases(a, b string) int {
	// with -0 the flavour, such as -generic, is not parsed as a package revision
	x, errX := deb.NewVersion(releaseCandidate.ReplaceAllString(a, "~rc$1") + "-0")
	y, errY := deb.NewVersion(releaseCandidate.ReplaceAllString(b, "~rc$1") + "-0")
	if errX != nil || errY != nil {
		return compareReleases(a, b)
	}
	return x.Compare(y)
}

// specialWords counts the words in a release that mark a special kernel, such as +rt-debug. Such a kernel is the
// default only if there is no other.
func specialWords(release string) int {
	count := 0
	for _, word := range strings.FieldsFunc(release, func(r rune) bool { return strings.ContainsRune("-+._", r) }) {
		switch strings.TrimRight(word, "0123456789") { // rt7
		case "debug", "dbg", "kdump", "rescue", "recovery", "rt", "realtime", "lowlatency", "preempt", "64k", "64kb", "16k", "xen",
			"cloud", "kvm", "kvmsmall", "virt", "aws", "azure", "gcp", "gke", "ibm", "oracle", "raspi", "nvidia", "oem", "bluefield", "zen", "hardened":
			count++
		}
	}
	return count
}

// identify returns the release in a kernel, if it contains one, and its architecture.
func identify(b []byte) (release, arch string, err error) {
	switch {
	case len(b) > 0x268 && string(b[0x202:0x206]) == "HdrS":
		return identifyX86(b)
	case len(b) > 64 && string(b[:2]) == "MZ" && string(b[4:8]) == "zimg": // drivers/firmware/efi/libstub/zboot-header.S
		arch, err := machineOfPE(b)
		return "", arch, err
	case isPlainARM64(b):
		return "", "arm64", nil
	case bytes.HasPrefix(b, []byte{0x1f, 0x8b}):
		return identifyGzip(b)
	case secureboot.Sections(bytes.NewReader(b)) != nil:
		return "", "", errors.New("it is an EFI program without a kernel in its section .linux: install a kernel in it")
	}
	return "", "", errors.New("it is no Linux kernel for amd64 or arm64: install one in it")
}

// identifyX86 parses a bzImage (Documentation/arch/x86/boot.rst).
func identifyX86(b []byte) (release, arch string, err error) {
	const version, xloadflags, kernel64 = 0x20e, 0x236, 1
	if b[xloadflags]&kernel64 == 0 {
		return "", "", errors.New("it is for 32-bit machines: install one for amd64 in it")
	}
	if at := int(binary.LittleEndian.Uint16(b[version:])); at != 0 && at+0x200 < len(b) {
		text, _, _ := bytes.Cut(b[at+0x200:min(at+0x200+256, len(b))], []byte{0})
		release, _, _ = strings.Cut(string(text), " ")
	}
	return release, "amd64", nil
}

// identifyGzip parses a compressed arm64 kernel, as in /boot/vmlinuz of many distributions.
func identifyGzip(b []byte) (release, arch string, err error) {
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return "", "", err
	}
	head := make([]byte, 64)
	if _, err := io.ReadFull(z, head); err != nil {
		return "", "", err
	}
	if !isPlainARM64(head) {
		return "", "", errors.New("it is compressed, and no kernel for arm64: install one for amd64 or arm64 in it")
	}
	return "", "arm64", nil
}

// machineOfPE returns the architecture of a PE header.
func machineOfPE(b []byte) (string, error) {
	at := int(binary.LittleEndian.Uint32(b[0x3c:]))
	if at < 0 || at+6 > len(b) || string(b[at:at+4]) != "PE\x00\x00" {
		return "", errors.New("its PE header is torn: install it again")
	}
	switch machine := binary.LittleEndian.Uint16(b[at+4:]); machine {
	case 0x8664:
		return "amd64", nil
	case 0xaa64:
		return "arm64", nil
	default:
		return "", fmt.Errorf("it is for machine %#x: install one for amd64 or arm64 in it", machine)
	}
}

// A kernelFile is the kernel that a file of an image holds.
type kernelFile struct {
	bytes   []byte
	unified bool   // the file is an EFI program with the kernel in a section
	release string // that such a program names, or ""
}

// readKernelFile returns a file, or the kernel in it if the file is a unified kernel image (UAPI.5) or is packed with
// zstd or xz. Ubuntu wraps its kernels for arm64 like unified ones. The initramfs in such a program is not read: it may
// be larger than any kernel.
func (c packedImage) readKernelFile(name string) (k kernelFile, err error) {
	f, err := c.fsys.Open(name)
	if err != nil {
		return k, err
	}
	defer func() { _ = f.Close() }() // it is only read
	var sections map[string]*io.SectionReader
	if r, ok := f.(io.ReaderAt); ok {
		sections = secureboot.Sections(r)
	}
	linux := sections[".linux"]
	k.unified = linux != nil
	if !k.unified {
		k.bytes, err = readKernel(f, nil)
	} else if k.bytes, err = readKernel(linux, nil); err == nil && int64(len(k.bytes)) < linux.Size() {
		err = errors.New("this EFI program ends within its section .linux: install or build it again")
	}
	if uname := sections[".uname"]; uname != nil && err == nil {
		var text []byte
		text, err = io.ReadAll(io.LimitReader(uname, 256))
		k.release = strings.Trim(string(text), "\x00\n ")
	}
	switch {
	case err != nil:
	case bytes.HasPrefix(k.bytes, []byte("\x28\xb5\x2f\xfd")):
		k.bytes, err = unzstd(k.bytes)
	case bytes.HasPrefix(k.bytes, []byte("\xfd7zXZ\x00")):
		k.bytes, err = unxz(k.bytes)
	}
	return k, err
}

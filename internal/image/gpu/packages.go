package gpu

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// packages has the names of the packages that findings suggest, in the image's distribution or in NVIDIA's
// repositories for it.
type packages struct {
	modules, libraries, firmware, nscq, fabricManager, imex, ofed string

	headers, kernelModules func(release string) string
}

// ofLibrary returns the packages that bring a library up to date.
func (p packages) ofLibrary(name string) string {
	if name == "libnvidia-nscq" {
		return p.nscq
	}
	return p.libraries
}

// Branches of the driver with which NVIDIA renamed packages.
const (
	unbranchedServices = 580 // nvidia-fabricmanager-570, but nvidia-fabricmanager
	unbranchedDriver   = 590 // the same for the driver in Ubuntu, and G07 for G06 in SUSE
)

// packageNames returns the packages for a version of the driver, which may be "".
func (c *checker) packageNames(version string) packages {
	number, _, _ := strings.Cut(version, ".")
	branch, _ := strconv.Atoi(number)
	suffixBefore := func(limit int) string {
		if branch == 0 || branch >= limit {
			return ""
		}
		return "-" + number
	}
	either := func(open, proprietary string) string { return open + " (for GPUs before Turing: " + proprietary + ")" }
	named := func(prefix string) func(string) string {
		return func(release string) string { return prefix + release }
	}

	services := suffixBefore(unbranchedServices)
	p := packages{
		modules: "NVIDIA's kernel modules", libraries: "NVIDIA's libraries", firmware: "NVIDIA's firmware",
		nscq: "libnvidia-nscq" + services, fabricManager: "nvidia-fabricmanager" + services, imex: "nvidia-imex" + services,
		ofed: "OFED's kernel modules", headers: named("the headers of kernel "), kernelModules: named("all modules of "),
	}
	rpmFabricManager := "nvidia-fabricmanager"
	if services != "" {
		rpmFabricManager = "nvidia-fabric-manager"
	}
	switch is := c.distribution(); {
	case is("ubuntu"):
		suffix := suffixBefore(unbranchedDriver)
		if c.hasUbuntuServerDriver(number) {
			suffix, services = "-"+number+"-server", "-"+number
			p.nscq, p.fabricManager, p.imex = "libnvidia-nscq"+services, "nvidia-fabricmanager"+services, "nvidia-imex"+services
		}
		p.modules = either("nvidia-dkms"+suffix+"-open", "nvidia-dkms"+suffix)
		p.libraries, p.firmware = "libnvidia-compute"+suffix, "nvidia-kernel-common"+suffix // which needs the firmware
		p.ofed, p.headers, p.kernelModules = "mlnx-ofed-kernel-dkms", named("linux-headers-"), named("linux-modules-extra-")
	case is("debian"):
		p.modules = either("nvidia-open-kernel-dkms", "nvidia-kernel-dkms")
		p.libraries, p.firmware = "libcuda1 libnvidia-ml1", "firmware-nvidia-gsp"
		p.ofed, p.headers, p.kernelModules = "mlnx-ofed-kernel-dkms", named("linux-headers-"), named("linux-image-")
	case is("rhel", "centos", "fedora"):
		p.modules = either("kmod-nvidia-open-dkms", "kmod-nvidia-latest-dkms")
		p.libraries, p.firmware, p.fabricManager = "nvidia-driver-cuda", "nvidia-kmod-common", rpmFabricManager
		p.ofed, p.headers, p.kernelModules = "mlnx-ofa_kernel-dkms", enterpriseKernel("devel"), enterpriseKernel("modules")
	case is("suse", "opensuse", "sles"):
		generation := "-G06"
		if branch >= unbranchedDriver {
			generation = "-G07"
		}
		p.modules = either("nvidia-open-driver"+generation, "nvidia-driver-G06")
		p.libraries, p.firmware = "nvidia-compute"+generation, "nvidia-common"+generation
		p.fabricManager, p.ofed = rpmFabricManager, "mlnx-ofa_kernel-dkms"
		p.headers, p.kernelModules = suseKernel("-devel"), suseKernel("")
	}
	return p
}

// enterpriseKernel names a part of a kernel of Enterprise Linux, whose release may end in a variant: +64k, +debug.
func enterpriseKernel(part string) func(release string) string {
	return func(release string) string {
		if release, variant, ok := strings.Cut(release, "+"); ok {
			return "kernel-" + variant + "-" + part + "-" + release
		}
		return "kernel-" + part + "-" + release
	}
}

// suseKernel names a part of a kernel of SUSE, whose release ends in its flavor: 6.4.0-150600.23.25-default.
func suseKernel(part string) func(release string) string {
	return func(release string) string { return "kernel-" + release[strings.LastIndex(release, "-")+1:] + part }
}

// hasUbuntuServerDriver reports whether a branch comes from Ubuntu's own packages for servers.
func (c *checker) hasUbuntuServerDriver(branch string) bool {
	for name := range c.debianPackages() {
		if strings.Contains(name, "nvidia-") && strings.Contains(name, "-"+branch+"-server") {
			return true
		}
	}
	return false
}

// distribution returns a function that reports whether ID or ID_LIKE of os-release(5) has one of some words.
func (c *checker) distribution() func(ids ...string) bool {
	has := rootfs.DistributionIDs(cmp.Or(c.text("etc/os-release"), c.text("usr/lib/os-release")))
	return func(ids ...string) bool {
		return slices.ContainsFunc(ids, func(id string) bool { return slices.Contains(has, id) })
	}
}

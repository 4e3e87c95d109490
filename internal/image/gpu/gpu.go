// Package gpu checks the drivers of NVIDIA and AMD and Mellanox OFED in an image: that each kernel has their modules,
// and that all parts of NVIDIA's driver have one version. It only reads files, and runs nothing of the image.
package gpu

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Check returns the findings for the kernels of an image, of which the first is the default one. fsys must follow
// symbolic links within the image.
//
// An image with a sound NVIDIA driver gets one finding, which says what was checked. An image without the driver gets
// none, unless it has modules of OFED or AMD that do not fit a kernel. The only error is the end of ctx.
func Check(ctx context.Context, fsys fs.FS, kernels []fleet.Kernel) ([]fleet.Finding, error) {
	c := &checker{files: &files{ctx: ctx, fsys: fsys}, modules: map[string]module{}}
	c.findKernels(kernels)
	libraries := c.libraries()
	programs := c.programs()
	hasDriver := len(libraries) > 0 || len(programs) > 0 || c.has(nvidiaDriver())
	hasOFED := c.has(ofedDriver()) || hasDriver && c.exists("usr/bin/ofed_info")
	hasAMD := c.has(amdDriver())
	c.packages = c.packageNames("")
	if hasAMD {
		c.checkAMD()
	}
	switch {
	case hasDriver:
		c.checkNVIDIA(libraries, programs, hasOFED)
	case hasOFED:
		c.checkOFED()
	case !hasAMD:
		return nil, context.Cause(ctx)
	}
	if c.err != nil {
		c.add(fleet.FindingUnchecked, "", "not all files of the GPU and InfiniBand drivers can be read: %v", c.err)
	} else if hasDriver && !slices.ContainsFunc(c.findings, isWarning) {
		c.add(fleet.FindingOK, "", "NVIDIA driver %s: %s", c.version, strings.Join(c.sound, "; "))
	}
	return bounded(c.findings), context.Cause(ctx)
}

// A checker collects the findings of one image.
type checker struct {
	*files
	kernels []kernel          // that nodes can boot
	all     []kernel          // also directories of modules without a kernel
	modules map[string]module // that were read, by the name of their file without links

	version  string // that all parts of the driver should have; "" if no part shows one
	packages packages

	findings []fleet.Finding
	sound    []string // what the finding of a sound image lists
}

func (c *checker) add(status, fix, format string, args ...any) {
	c.findings = append(c.findings, fleet.Finding{Status: status, Message: fmt.Sprintf(format, args...), Fix: fix})
}

func (c *checker) warn(fix, format string, args ...any) {
	c.add(fleet.FindingWarning, fix, format, args...)
}

func isWarning(f fleet.Finding) bool { return f.Status == fleet.FindingWarning }

// checkNVIDIA checks an image that has some part of the NVIDIA driver.
func (c *checker) checkNVIDIA(libraries map[string][]string, programs []program, hasOFED bool) {
	config, err := kmod.ReadConfig(c.fsys)
	c.note(err)
	c.version = c.driverVersion(config, libraries)
	c.packages = c.packageNames(c.version)
	names := []string{"nvidia", "nvidia-uvm"}
	if hasOFED {
		names = append(names, "nvidia-peermem")
	}
	var firmware, releases []string
	for _, k := range c.kernels {
		releases = append(releases, k.release)
		if m, ok := c.checkNVIDIAModules(k, k.nvidiaName(config), names); ok {
			firmware = m.Firmware
		}
	}
	c.sound = append(c.sound, fmt.Sprintf("%s fit kernel %s", strings.Join(names, ", "), strings.Join(releases, ", ")))
	if hasOFED {
		c.checkOFED()
	} else {
		c.checkKernelsMellanox()
	}
	if c.version != "" {
		same := slices.Concat(c.checkLibraries(libraries), c.checkFirmware(firmware), c.checkPrograms(programs))
		c.sound = append(c.sound, "same version: "+strings.Join(same, ", "))
	} else if !slices.ContainsFunc(c.findings, isWarning) {
		c.warn("install "+c.packages.libraries, "neither the NVIDIA modules nor any library show the driver's version")
	}
	c.checkNouveau(config)
}

// driverVersion returns the version that all parts should have: that of the default kernel's module, unless the
// libraries agree with another kernel's, or with the sources for DKMS.
func (c *checker) driverVersion(config kmod.Config, libraries map[string][]string) string {
	var ofModules []string
	for _, k := range c.kernels {
		if file := k.listed[k.nvidiaName(config)]; file != "" && c.module(file).Version != "" {
			ofModules = append(ofModules, c.module(file).Version)
		}
	}
	ofModules = append(ofModules, c.dkmsVersions(nvidiaDriver())...)
	ofLibraries := slices.Concat(libraries["libcuda"], libraries["libnvidia-ml"])
	if at := slices.IndexFunc(ofModules, func(v string) bool { return slices.Contains(ofLibraries, v) }); at >= 0 {
		return ofModules[at]
	}
	return cmp.Or(slices.Concat(ofModules, ofLibraries)...)
}

// checkLibraries returns "libraries" if they have the driver's version.
func (c *checker) checkLibraries(libraries map[string][]string) (same []string) {
	var missing, others []string
	for _, name := range [...]string{"libcuda", "libnvidia-ml"} {
		if libraries[name] == nil {
			missing = append(missing, name)
		}
	}
	fixes := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(libraries)) {
		if versions := libraries[name]; !slices.Contains(versions, c.version) {
			others = append(others, name+" "+strings.Join(versions, " and "))
			fixes[c.packages.ofLibrary(name)] = true
		}
	}
	if missing != nil {
		c.warn(c.install(c.packages.libraries), "the NVIDIA driver %s lacks %s, without which programs find no GPU",
			c.version, strings.Join(missing, " and "))
	}
	if others != nil {
		c.warn(c.install(strings.Join(slices.Sorted(maps.Keys(fixes)), " ")),
			"the NVIDIA driver has version %s, but these libraries do not: %s", c.version, strings.Join(others, ", "))
	}
	return []string{"libraries"}
}

// install returns the fix that installs packages in the driver's version.
func (c *checker) install(packages string) string {
	return fmt.Sprintf("install version %s of %s", c.version, packages)
}

// checkFirmware returns "GSP firmware" if the image has that of the driver's version. The module names one file for
// each generation of GPUs; a site may have removed those that it does not need.
func (c *checker) checkFirmware(wanted []string) (same []string) {
	versions := c.firmwareVersions()
	switch {
	case slices.Contains(versions, c.version):
		return []string{"GSP firmware"}
	case versions != nil:
		c.warn(c.install(c.packages.firmware), "the NVIDIA driver has version %s, but its GSP firmware has %s",
			c.version, strings.Join(versions, " and "))
	case wanted != nil:
		c.warn(c.install(c.packages.firmware), "the NVIDIA driver %s lacks its GSP firmware, such as /lib/firmware/%s",
			c.version, wanted[0])
	}
	return nil
}

// checkPrograms returns the programs that have the driver's version.
func (c *checker) checkPrograms(programs []program) (same []string) {
	for _, p := range programs {
		switch version := c.programVersion(p); version {
		case c.version:
			same = append(same, p.name)
		case "":
			c.add(fleet.FindingUnchecked, fmt.Sprintf("see that /%s --version prints %s", p.file, c.version),
				"no package and no file shows the version of %s, which must be that of the NVIDIA driver", p.name)
		default:
			c.warn(c.install(p.pkg(c.packages)), "the NVIDIA driver has version %s, but %s has %s and will not start",
				c.version, p.name, version)
		}
	}
	return same
}

// checkNouveau checks that the kernel's own driver does not take the GPUs.
func (c *checker) checkNouveau(config kmod.Config) {
	_, blacklisted := config.Blacklist("nouveau")
	switch {
	case !slices.ContainsFunc(c.kernels, func(k kernel) bool { return k.listed["nouveau"] != "" }):
	case blacklisted, slices.ContainsFunc(installs(config, "nouveau"), kmod.Directive.Blocks):
		c.sound = append(c.sound, "nouveau is blacklisted")
	default:
		c.warn(`write "blacklist nouveau" to /etc/modprobe.d/nouveau.conf in the image or an overlay, `+
			"unless nodes have the kernel argument modprobe.blacklist=nouveau",
			"nouveau is not blacklisted, and may take the GPUs before the NVIDIA driver does")
	}
}

// bounded makes findings fit the limits of package fleet, whatever names and versions the image has.
func bounded(findings []fleet.Finding) []fleet.Finding {
	if kept := fleet.MaxFindings - 1; len(findings) > fleet.MaxFindings {
		findings = append(findings[:kept], fleet.Finding{
			Status:  fleet.FindingWarning,
			Message: fmt.Sprintf("%d more findings are left out", len(findings)-kept),
			Fix:     "remove the kernels that nodes do not boot",
		})
	}
	for at, f := range findings {
		findings[at].Message, findings[at].Fix = boundedText(f.Message), boundedText(f.Fix)
	}
	return findings
}

func boundedText(text string) string {
	return phrase.Shorten(phrase.ASCII(text, '?'), fleet.MaxFindingText, "...")
}

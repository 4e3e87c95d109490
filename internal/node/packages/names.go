package packages

// This file reads the names and versions that people copy from advisories, and knows the packages of kernels.

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/pkgdb"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// The bounds of one survey: its packages, and the bytes of a name and of a version.
const maxQuestions, maxName, maxVersion = 100, 255, 128

var (
	// archSuffix is what follows a name or a version in the output of rpm and dpkg, and in the names of their files.
	archSuffix = regexp.MustCompile(`(\.(x86_64|aarch64|i686|noarch|src)|[_:](amd64|arm64|i386|all))?(\.rpm|\.deb)?$`)
	// version must begin with a digit, since rpm takes a letter for older than any number.
	version = regexp.MustCompile(`^[0-9][0-9A-Za-z.:+~^_-]*$`)
	// versionSuffix is the version in a full name. Without a dot it is a part of the name, as in gcc-13.
	versionSuffix = regexp.MustCompile(`^(=|[_-][0-9].*\.)`)
	// kernelName matches the packages that hold a kernel or its modules, and the metapackages that install them.
	kernelName = regexp.MustCompile(
		`^(linux(-(image|modules)-[^_=]+)?|kernel(-(core|modules|extra|default|rt|uek|ml|lt|64k|debug))*)$`)
	// flavor ends the release of a kernel of Debian, Ubuntu or SUSE.
	flavor = regexp.MustCompile(`-[a-z][a-z0-9-]*$`)
)

// A question is a package, and its lowest good version or "".
type question struct{ name, minimum string }

// parseQuestions reads the arguments of Survey. A package that none of the images has is probably mistyped. That is an
// error, or a warning if an image that could not be read may have it.
func parseQuestions(
	packages, minimum string, images map[fleet.ImageRef]contents,
) (all []question, warnings []string, _ error) {
	names, complete := map[string]bool{}, true
	for _, c := range images {
		complete = complete && c.err == nil
		for _, p := range c.packages {
			names[p.Name] = true
		}
	}
	words := strings.Fields(strings.ReplaceAll(packages, ",", " "))
	if len(words) == 0 || len(words) > maxQuestions {
		return nil, nil, fmt.Errorf("%w packages: want 1 to %d names, separated by commas", fleet.ErrInvalid, maxQuestions)
	}
	for _, word := range words {
		q, known := splitName(archSuffix.ReplaceAllString(word, ""), names)
		if !known && len(names) > 0 {
			advice := "want the name of a binary package"
			if near := phrase.Nearest(q.name, slices.Sorted(maps.Keys(names))); near != "" {
				advice = "did you mean " + near + "?"
			}
			if complete {
				return nil, nil, fmt.Errorf("%w package %.80q: no image of these nodes has it; %s", fleet.ErrInvalid, word, advice)
			}
			warnings = append(warnings, fmt.Sprintf("no image that could be read has the package %.80q; %s", word, advice))
		}
		if q.minimum != "" && minimum != "" {
			return nil, nil, fmt.Errorf("%w package %.80q: it has a version, so give no other minimum", fleet.ErrInvalid, word)
		}
		q.minimum = cmp.Or(q.minimum, minimum)
		if q.minimum != "" && (len(q.minimum) > maxVersion || !version.MatchString(q.minimum)) {
			return nil, nil, fmt.Errorf("%w minimum %.80q: want a version such as 3.0.7-27.el9", fleet.ErrInvalid, q.minimum)
		}
		all = append(all, question{q.name, archSuffix.ReplaceAllString(q.minimum, "")})
	}
	return all, warnings, nil
}

// splitName splits NAME-VERSION, NAME_VERSION or NAME=VERSION after the longest name that is known, or else after the
// shortest one. So a version is never taken for a part of an unknown name, which would leave it unchecked.
func splitName(word string, names map[string]bool) (q question, known bool) {
	q.name = word
	for at := min(len(word), maxName); at > 0 && !known; at-- {
		if rest := word[at:]; versionSuffix.MatchString(rest) {
			// An empty version stays "=", which is refused. apt escapes the colon in the names of files.
			q = question{word[:at], strings.Replace(cmp.Or(rest[1:], rest), "%3a", ":", 1)}
		}
		known = names[q.name] || kernelName.MatchString(q.name)
	}
	return q, known
}

// ofKernel returns the packages that count for a system with a kernel release, when those in named were asked for.
// They are the packages of that kernel, whatever their names, and so never those of a kernel that is only installed.
func (c contents) ofKernel(release string, named []pkgdb.Package) []pkgdb.Package {
	own := filter(c.packages, func(p pkgdb.Package) bool { return hasKernel(p, release) })
	// A metapackage of dpkg stands for the newest kernel. Ubuntu numbers it in another way than the kernel's package.
	isMeta := len(named) == 1 && named[0].Manager == pkgdb.Dpkg && !strings.Contains(named[0].Name, ".")
	if isMeta && len(own) > 0 && release == c.defaultKernel {
		return named
	}
	return own
}

// hasKernel reports whether a package holds the kernel with a release, or modules of it.
func hasKernel(p pkgdb.Package, release string) bool {
	if !kernelName.MatchString(p.Name) {
		return false
	}
	if p.Manager == pkgdb.Dpkg {
		return strings.HasSuffix(strings.TrimSuffix(p.Name, "-unsigned"), "-"+release)
	}
	// Enterprise Linux adds the architecture to the version. SUSE replaces its last number by the flavor.
	v := p.Version[strings.IndexByte(p.Version, ':')+1:]
	return v == release || strings.HasPrefix(release, v+"."+p.Arch) ||
		flavor.MatchString(release) && strings.HasPrefix(v+".", flavor.ReplaceAllString(release, "."))
}

// isKernelRelease reports whether a minimum is written as uname prints it, and not as the version of the package p.
// Debian's kernel 6.1.0-18-amd64 is in a package with the version 6.1.76-1.
func isKernelRelease(minimum, release string, p pkgdb.Package) bool {
	base, _, _ := strings.Cut(release, "-")
	return flavor.MatchString(minimum) || strings.HasPrefix(minimum, base+"-") && !strings.HasPrefix(p.Version, base+"-")
}

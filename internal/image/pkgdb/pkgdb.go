// Package pkgdb lists the packages that dpkg, rpm and apk have installed in a root filesystem. It reads their databases
// itself, so it needs no program of the image, and works for every architecture.
package pkgdb

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	deb "github.com/knqyf263/go-deb-version"
	rpm "github.com/knqyf263/go-rpm-version"
)

// The package managers.
const (
	Dpkg = "dpkg"
	RPM  = "rpm"
	APK  = "apk"
)

// A Package is one installed version of a package.
type Package struct {
	Manager string `json:"manager"`
	Name    string `json:"name"`
	Version string `json:"version"` // with its epoch and release
	Arch    string `json:"arch,omitempty"`
	State   string `json:"state,omitempty"` // dpkg's word for an installation that is not complete
}

// ErrNoDatabase means that a root filesystem has no database with a package in it.
var ErrNoDatabase = errors.New("it has no packages of dpkg, rpm or apk")

// List returns the packages of all managers, in no order. The regular files of root must implement io.ReaderAt.
func List(root fs.FS) ([]Package, error) {
	debs, errDpkg := readText(root, "var/lib/dpkg/status", dpkgPackage)
	apks, errAPK := readText(root, "lib/apk/db/installed", apkPackage)
	rpms, errRPM := listRPM(root)
	if err := cmp.Or(errDpkg, errAPK, errRPM); err != nil {
		return nil, err
	}
	all := slices.Concat(debs, apks, rpms)
	if len(all) == 0 {
		return nil, ErrNoDatabase
	}
	return all, nil
}

// CompareVersions orders two packages of one manager by its rules. The result is negative if a is older than b.
func CompareVersions(a, b Package) int {
	switch a.Manager {
	case Dpkg:
		x, errA := deb.NewVersion(a.Version)
		y, errB := deb.NewVersion(b.Version)
		if errA == nil && errB == nil { // dpkg installs some versions that its policy forbids
			return x.Compare(y)
		}
	case APK:
		before := strings.NewReplacer("_alpha", "~alpha", "_beta", "~beta", "_pre", "~pre", "_rc", "~rc")
		a.Version, b.Version = before.Replace(a.Version), before.Replace(b.Version)
	}
	return rpm.NewVersion(a.Version).Compare(rpm.NewVersion(b.Version))
}

// IsOlderThan reports whether p is older than a version. Advisories often leave the epoch out, so a version without
// one has that of p. Otherwise every package with an epoch would be newer.
func (p Package) IsOlderThan(version string) bool {
	if epoch, _, has := strings.Cut(p.Version, ":"); has && !strings.Contains(version, ":") {
		version = epoch + ":" + version
	}
	return CompareVersions(p, Package{Version: version}) < 0
}

// dpkgPackage converts a paragraph of dpkg's status file; see "Package states" in dpkg(1).
func dpkgPackage(fields map[string]string) (p Package, installed bool) {
	p = Package{Manager: Dpkg, Name: fields["Package"], Version: fields["Version"], Arch: fields["Architecture"]}
	status := fields["Status"]
	switch state := status[strings.LastIndexByte(status, ' ')+1:]; state {
	case "not-installed", "config-files":
		return p, false
	case "installed", "triggers-awaited", "triggers-pending":
	default:
		p.State = cmp.Or(state, "unknown")
	}
	return p, true
}

func apkPackage(fields map[string]string) (p Package, installed bool) {
	return Package{Manager: APK, Name: fields["P"], Version: fields["V"], Arch: fields["A"]}, true
}

// maxLine is the length of the longest line of a text database, in bytes.
const maxLine = 16 << 20

// readText reads a database that has a paragraph of "KEY: VALUE" for each package. A missing file has no packages.
func readText(root fs.FS, name string, convert func(map[string]string) (Package, bool)) (all []Package, err error) {
	f, err := root.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it was read only
	// The added empty line ends the last paragraph.
	lines := bufio.NewScanner(io.MultiReader(f, strings.NewReader("\n\n")))
	lines.Buffer(nil, maxLine)
	fields := map[string]string{}
	for number := 1; lines.Scan(); number++ {
		line := lines.Text()
		switch key, value, isField := strings.Cut(line, ":"); {
		case line == "" && len(fields) > 0:
			if p, installed := convert(fields); installed {
				if p.Name == "" || p.Version == "" {
					return nil, fmt.Errorf("/%s: the package before line %d lacks a name or a version", name, number)
				}
				all = append(all, p)
			}
			clear(fields)
		case line == "" || len(fields) > 0 && (line[0] == ' ' || line[0] == '\t'): // a value continues
		case isField:
			fields[key] = strings.TrimSpace(value)
		default:
			return nil, fmt.Errorf("/%s: line %d is no field", name, number)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("/%s: %w", name, err)
	}
	return all, nil
}

package pkgdb

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// describe returns a sorted line for each package.
func describe(all []Package) (lines []string) {
	for _, p := range all {
		lines = append(lines, strings.TrimSpace(fmt.Sprint(p.Name, " ", p.Version, " ", p.Arch, " ", p.State)))
	}
	slices.Sort(lines)
	return lines
}

func TestTextDatabases(t *testing.T) {
	root := fstest.MapFS{
		"var/lib/dpkg/status": {Data: []byte(`Package: libc6
Status: hold ok installed
Architecture: i386
Version: 1:2.36-9
Description: a library
 Version: 7

Package: removed
Status: deinstall ok config-files
Version: 1

Package: broken
Status: install ok half-configured
Architecture: all
Version: 2`)},
		"lib/apk/db/installed": {Data: []byte("C:Q1x=\nP:musl\nV:1.2.5-r0\nA:x86_64\nF:lib\nF:usr\n\n")},
	}
	want := []string{"broken 2 all half-configured", "libc6 1:2.36-9 i386", "musl 1.2.5-r0 x86_64"}
	if got, err := List(root); err != nil || !slices.Equal(describe(got), want) {
		t.Errorf("got %q, %v; want %q", describe(got), err, want)
	}
}

func TestUnreadableDatabaseIsAnError(t *testing.T) {
	for _, name := range []string{
		"var/lib/dpkg/status", "lib/apk/db/installed", "var/lib/rpm/Packages", "var/lib/rpm/rpmdb.sqlite",
		"usr/lib/sysimage/rpm/Packages.db",
	} {
		for _, data := range []string{"", "x", "Version: 1\n", strings.Repeat("\x00", 8192)} {
			if got, err := List(fstest.MapFS{name: {Data: []byte(data)}}); err == nil {
				t.Errorf("%s with %.20q: got %v, want an error", name, data, got)
			}
		}
	}
}

func TestVersionsAreOrderedByTheirManager(t *testing.T) {
	for manager, ascending := range map[string][]string{
		Dpkg: {"1.0~rc1-1", "1.0-1", "1.0-1+deb12u1", "1.9-1", "1.10-1", "1:0.1-1"},
		RPM:  {"1.0~rc1-1", "1.0-1.el9", "1.0-1.el9_4", "1.0-10.el9", "1.10-1", "1:0.1-1"},
		APK:  {"1.0_rc1-r0", "1.0-r2", "1.0-r10", "1.0_p1-r0", "1.10-r0"},
	} {
		for i, newer := range ascending[1:] {
			a, b := Package{Manager: manager, Version: ascending[i]}, Package{Manager: manager, Version: newer}
			if CompareVersions(a, b) >= 0 || CompareVersions(b, a) <= 0 {
				t.Errorf("%s: %s is not older than %s", manager, a.Version, newer)
			}
		}
	}
}

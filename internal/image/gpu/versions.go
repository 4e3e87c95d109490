package gpu

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// versionPattern matches the versions of NVIDIA's drivers, such as 570.86.15 and 550.120.
const versionPattern = `[3-9]\d\d\.\d{2,3}(?:\.\d{2,3})?`

var (
	versionedLibrary = regexp.MustCompile(`\.so\.(` + versionPattern + `)$`)
	soname           = regexp.MustCompile(`\.so\.\d$`)
	// CUDA's stubs are for linking. Its compatibility libraries are made to be newer than the module.
	notOfTheDriver = regexp.MustCompile(`/(stubs|compat)(/|$)`)
)

// libraryDirs returns the directories that the dynamic linker searches, and last those from which Debian selects one.
func (c *checker) libraryDirs() (dirs []string) {
	for _, file := range c.glob("etc/ld.so.conf.d/*.conf", "etc/ld.so.conf") {
		for line := range strings.Lines(c.text(file)) {
			if line, _, _ = strings.Cut(line, "#"); path.IsAbs(line) {
				dirs = append(dirs, follow(".", strings.TrimSpace(line)))
			}
		}
	}
	const multiarch = "usr/lib/*64-linux-gnu"
	return append(dirs, c.glob("usr/lib64", multiarch, "usr/lib", multiarch+"/nvidia/*")...)
}

// libraries returns the versions of the driver's libraries by their names, such as libcuda. The name of a library's
// file ends in its version. If a link with its soname selects one file, the others do not count.
func (c *checker) libraries() map[string][]string {
	found := map[string][]string{}
	for _, dir := range c.libraryDirs() {
		present, selected := map[string][]string{}, map[string][]string{}
		for _, file := range c.glob(dir+"/libcuda.so.*", dir+"/libnvidia-*.so.*") {
			name, _, _ := strings.Cut(path.Base(file), ".so.")
			target := c.resolve(file)
			m := versionedLibrary.FindStringSubmatch(target)
			switch {
			case m == nil, found[name] != nil, notOfTheDriver.MatchString(target), !c.exists(file):
			case soname.MatchString(file):
				selected[name] = m[1:]
			default:
				present[name] = append(present[name], m[1])
			}
		}
		maps.Copy(found, present)
		maps.Copy(found, selected)
	}
	return found
}

// firmwareVersions returns the versions that have GSP firmware. That of nouveau is in directories named after chips.
func (c *checker) firmwareVersions() []string {
	versions, isVersion := map[string]bool{}, regexp.MustCompile(`^`+versionPattern+`$`)
	for _, dir := range [...]string{"lib/firmware", "lib/firmware/updates", "usr/lib/firmware"} {
		for _, file := range c.glob(dir + "/nvidia/*/gsp*.bin*") {
			if version := path.Base(path.Dir(file)); isVersion.MatchString(version) && c.exists(file) {
				versions[version] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(versions))
}

// A program is a service that refuses to work with a driver of another version. The NVLink subnet manager is none: it
// has versions of its own.
type program struct {
	name, file string
	packaged   string // matches the names that its package has had
	pkg        func(packages) string
}

// programs returns those that the image has.
func (c *checker) programs() []program {
	return slices.DeleteFunc([]program{
		{"the fabric manager", "usr/bin/nv-fabricmanager", `nvidia-fabric-?manager(?:-\d+)?`,
			func(p packages) string { return p.fabricManager }},
		{"IMEX", "usr/bin/nvidia-imex", `nvidia-imex(?:-\d+)?`, func(p packages) string { return p.imex }},
	}, func(p program) bool { return !c.exists(p.file) })
}

// programVersion returns the version of a program, or "". No name of a file has it. Its package has the driver's
// version, and the program, which may also come from a tar, has the text that --version prints.
func (c *checker) programVersion(p program) string {
	isPackage := regexp.MustCompile(`^` + p.packaged + `$`)
	upstream := regexp.MustCompile(`^(?:\d+:)?(` + versionPattern + `)`)
	var versions []string
	for name, version := range c.debianPackages() {
		if m := upstream.FindStringSubmatch(version); m != nil && isPackage.MatchString(name) {
			versions = append(versions, m[1])
		}
	}
	if len(versions) != 1 {
		// In all three formats of rpm's database, the data of a package's header begin with its language, its name and
		// its version. Free pages may still have the header of a replaced package, so two versions prove nothing.
		header := regexp.MustCompile(`C\x00` + p.packaged + `\x00(` + versionPattern + `)\x00`)
		for _, dir := range [...]string{"usr/lib/sysimage/rpm", "var/lib/rpm"} {
			if files := c.glob(dir+"/rpmdb.sqlite", dir+"/Packages.db", dir+"/Packages"); files != nil {
				versions = c.scan(files[0], header)
				break
			}
		}
	}
	if len(versions) != 1 {
		versions = c.scan(p.file, regexp.MustCompile(`[\x00 ](`+versionPattern+`)[\x00\n ]`))
	}
	if len(versions) != 1 {
		return ""
	}
	return versions[0]
}

// debianPackages returns the versions of the packages that dpkg has installed, by name.
func (c *checker) debianPackages() map[string]string {
	installed := map[string]string{}
	for paragraph := range strings.SplitSeq(c.text("var/lib/dpkg/status"), "\n\n") {
		field := func(name string) string {
			_, rest, _ := strings.Cut("\n"+paragraph, "\n"+name+": ")
			value, _, _ := strings.Cut(rest, "\n")
			return value
		}
		if strings.HasSuffix(field("Status"), " installed") {
			installed[field("Package")] = field("Version")
		}
	}
	return installed
}

package kmod

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// A Kernel is the modules of one kernel in an image. It caches the files that it reads, and is for one goroutine.
type Kernel struct {
	Config Config // the image's modprobe.d

	fsys     fs.FS
	dir      string
	release  string
	kconfig  []byte
	order    searchOrder
	listed   map[string]listing  // modules.dep, by module name
	builtin  map[string]bool     // modules.builtin
	aliases  map[string][]string // modules.alias, by module name
	byAlias  []Alias             // the same, in the order of the file
	softdeps map[string][]string // modules.softdep
	found    map[string][]string // the files that exist
	files    map[string]*file
	modules  map[string]lookup
}

// A listing is a line of modules.dep.
type listing struct {
	file string
	deps []string // direct and indirect, in load order
}

// Dir returns the directory with modules.dep of a kernel release in an image, or "" if there is none.
func Dir(fsys fs.FS, release string) string {
	for _, dir := range [...]string{"lib/modules/" + release, "usr/lib/modules/" + release} {
		if info, err := fs.Stat(fsys, dir+"/modules.dep"); err == nil && info.Mode().IsRegular() {
			return dir
		}
	}
	return ""
}

// Packages names the packages with the modules of a kernel release, for a message. Debian has them in the kernel's own.
func Packages(release string) string {
	return fmt.Sprintf("linux-modules-%s and linux-modules-extra-%[1]s in Ubuntu, kernel-modules in Enterprise Linux, "+
		"kernel-default in SUSE", release)
}

// Open reads what depmod wrote in dir, where only modules.dep is required, and the image's modprobe.d and depmod.d.
// kconfig is the kernel's configuration, or nil.
func Open(fsys fs.FS, dir, release string, kconfig []byte) (*Kernel, error) {
	k := &Kernel{
		fsys: fsys, dir: dir, release: release, kconfig: kconfig,
		listed: map[string]listing{}, builtin: map[string]bool{}, aliases: map[string][]string{},
		softdeps: map[string][]string{}, files: map[string]*file{}, modules: map[string]lookup{},
	}
	if err := k.eachLine("modules.dep", k.addListing); err != nil {
		return nil, fmt.Errorf("%w: run depmod for this kernel in the image", err)
	}
	for name, add := range map[string]func(string) error{
		"modules.builtin": func(line string) error { k.builtin[Name(line)] = true; return nil },
		"modules.softdep": k.addSoftdep,
		"modules.alias":   k.addAlias,
	} {
		if err := k.eachLine(name, add); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	var err error
	if k.Config, err = ReadConfig(fsys); err != nil {
		return nil, err
	}
	if k.order, err = readSearchOrder(fsys, release); err != nil {
		return nil, err
	}
	if k.found, err = k.order.search(fsys, dir); err != nil {
		return nil, err
	}
	return k, nil
}

// eachLine calls f for every line of one of depmod's files, except empty lines and comments.
func (k *Kernel) eachLine(name string, f func(string) error) error {
	text, err := ReadFile(k.fsys, path.Join(k.dir, name))
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if err := f(line); err != nil {
			return fmt.Errorf("%s: line %q: %w", name, line, err)
		}
	}
	return nil
}

// addListing adds a line of modules.dep: "FILE: FILE...".
func (k *Kernel) addListing(line string) error {
	file, deps, ok := strings.Cut(line, ":")
	if !ok || strings.ContainsAny(file, " \t") {
		return errors.New(`want "FILE: FILE..."`)
	}
	if slices.Contains(strings.Split(file, "/"), "..") {
		return errors.New("it escapes from the directory of modules")
	}
	l := listing{file: file}
	for _, dep := range slices.Backward(strings.Fields(deps)) {
		l.deps = append(l.deps, Name(dep))
	}
	k.listed[Name(file)] = l
	return nil
}

// addSoftdep adds a line of modules.softdep: "softdep NAME pre: MODULE... post: MODULE...".
func (k *Kernel) addSoftdep(line string) error {
	if command, rest := cutWord(line); command == "softdep" {
		name, rest := cutWord(rest)
		k.softdeps[normalize(name)] = append(k.softdeps[normalize(name)], rest)
	}
	return nil
}

// addAlias adds a line of modules.alias: "alias PATTERN NAME". No network card has a pattern with a space.
func (k *Kernel) addAlias(line string) error {
	if fields := strings.Fields(line); len(fields) == 3 && fields[0] == "alias" {
		a := Alias{normalize(fields[1]), normalize(fields[2])}
		k.aliases[a.Module], k.byAlias = append(k.aliases[a.Module], fields[1]), append(k.byAlias, a)
	}
	return nil
}

// Builtin reports whether a module is built into the kernel.
func (k *Kernel) Builtin(name string) bool { return k.builtin[name] }

// Listed reports whether a module is in modules.dep.
func (k *Kernel) Listed(name string) bool { return k.listed[name].file != "" }

// BuiltinFirmware returns the firmware that a built-in driver may request.
func (k *Kernel) BuiltinFirmware(name string) (firmware []string) {
	text, _ := ReadFile(k.fsys, path.Join(k.dir, "modules.builtin.modinfo")) // kernels before 5.2 have none
	for entry := range strings.SplitSeq(string(text), "\x00") {
		if file, ok := strings.CutPrefix(entry, name+".firmware="); ok {
			firmware = append(firmware, file)
		}
	}
	return firmware
}

// Enabled reports whether the kernel's configuration is known and sets an option, such as CONFIG_RD_ZSTD, to y.
func (k *Kernel) Enabled(option string) bool {
	line := []byte("\n" + option + "=y")
	return bytes.HasPrefix(k.kconfig, line[1:]) || bytes.Contains(k.kconfig, line)
}

// Resolve returns the modules that modprobe loads for a name: those with that alias in modprobe.d, or else the one
// with that name, or else those that have that alias themselves.
func (k *Kernel) Resolve(name string) (modules []string) {
	name = normalize(name)
	matching := func(aliases []Alias) []string {
		for _, a := range aliases {
			if ok, err := path.Match(a.Pattern, name); ok && err == nil {
				modules = append(modules, a.Module)
			}
		}
		return modules
	}
	if matching(k.Config.Aliases()) != nil {
		return modules
	}
	if k.Listed(name) || k.found[name] != nil || k.builtin[name] {
		return []string{name}
	}
	return matching(k.byAlias)
}

// Install returns the directive by which modprobe runs a command in place of loading a module. Soft dependencies
// take precedence over it.
func (k *Kernel) Install(m *Module) (Directive, bool) {
	if len(m.Pre)+len(m.Post) > 0 {
		return Directive{}, false
	}
	return k.Config.first("install", m.Name)
}

// AtLeast reports whether a kernel release is major.minor or later.
func AtLeast(release string, major, minor int) bool {
	first, rest, _ := strings.Cut(release, ".")
	if end := strings.IndexFunc(rest, func(r rune) bool { return r < '0' || r > '9' }); end >= 0 {
		rest = rest[:end]
	}
	x, errX := strconv.Atoi(first)
	y, errY := strconv.Atoi(rest)
	return errX == nil && errY == nil && (x > major || x == major && y >= minor)
}

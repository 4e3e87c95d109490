package kmod

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// A Module is a module whose file and dependencies are there.
type Module struct {
	Name      string
	File      string // below the kernel's directory, or absolute
	Data      []byte // uncompressed
	Firmware  []string
	Aliases   []string
	Deps      []string // direct and indirect, in load order
	Pre, Post []string // soft dependencies, as names of modules
	Warning   string   // what is wrong with it or with modules.dep, and the cure; "" if nothing is
	Err       error    // why the kernel will refuse it
}

// ErrUnknown is the error for a module that is neither in modules.dep nor in a file.
var ErrUnknown = errors.New("no such module")

// A MissingError says that a file of modules.dep does not exist.
type MissingError struct{ File string }

func (e MissingError) Error() string { return e.File + ": no such file" }

type lookup struct {
	module *Module
	err    error
}

// Module returns a module that is not built in. It takes the file that modules.dep names, as modprobe will on a node.
// If there is none that the kernel can load, it takes the next one in depmod's order.
func (k *Kernel) Module(name string) (*Module, error) {
	if _, done := k.modules[name]; !done {
		k.modules[name] = lookup{err: fmt.Errorf("%s depends on itself", name)}
		m, err := k.choose(name)
		k.modules[name] = lookup{m, err}
	}
	return k.modules[name].module, k.modules[name].err
}

func (k *Kernel) choose(name string) (*Module, error) {
	listed := k.listed[name].file
	candidates := slices.DeleteFunc(slices.Clone(k.found[name]), func(f string) bool { return f == listed })
	if listed != "" {
		candidates = slices.Insert(candidates, 0, listed)
	}
	var first lookup
	for i, candidate := range candidates {
		m, err := k.load(name, candidate)
		if i == 0 {
			first = lookup{m, err}
		}
		if err != nil || m.Err != nil {
			continue
		}
		switch {
		case i > 0:
			fault := first.err
			if fault == nil {
				fault = first.module.Err
			}
			m.Warning = fmt.Sprintf("%v; using %s instead. %s", fault, k.absolute(candidate), k.Cure())
		case m.Warning == "":
			m.Warning = k.staleListing(m)
		}
		return m, nil
	}
	if len(candidates) == 0 {
		return nil, fmt.Errorf("%s: %w", name, ErrUnknown)
	}
	return first.module, first.err
}

// Cure says what to do about a module that is missing, damaged or for another kernel.
func (k *Kernel) Cure() string {
	return fmt.Sprintf("Install or build it for this kernel, and run depmod %s in the image", k.release)
}

// staleListing returns a warning if depmod would not write what modules.dep says of a module.
func (k *Kernel) staleListing(m *Module) string {
	cure := fmt.Sprintf("run depmod %s in the image", k.release)
	if k.listed[m.Name].file == "" {
		return fmt.Sprintf("modules.dep lacks %s, which a running node therefore does not find: %s",
			k.absolute(m.File), cure)
	}
	for _, other := range k.found[m.Name] {
		if !path.IsAbs(m.File) && k.order.rank(other) < k.order.rank(m.File) && k.read(other).err == nil {
			return fmt.Sprintf("%s is not used, since modules.dep names %s: %s", k.absolute(other), m.File, cure)
		}
	}
	return ""
}

// load returns the module in one file.
func (k *Kernel) load(name, from string) (*Module, error) {
	f := k.read(from)
	if f.err != nil {
		return nil, f.err
	}
	m := &Module{Name: name, File: from, Data: f.data, Firmware: f.info.Firmware, Aliases: f.info.Aliases}
	deps, softdeps := f.info.Depends, f.info.Softdeps
	if l := k.listed[name]; l.file == from {
		m.Aliases, deps, softdeps = k.aliases[name], l.deps, k.softdeps[name]
	}
	for _, depName := range deps {
		if k.builtin[depName] {
			continue
		}
		dep, err := k.Module(depName)
		// modules.dep also lists what a dependency needed before it was replaced by the kernel's own.
		direct := f.info.Vermagic == "" || slices.Contains(f.info.Depends, depName)
		switch {
		case (err != nil || dep.Err != nil) && !direct:
			continue
		case errors.Is(err, ErrUnknown):
			return nil, fmt.Errorf("%s needs %s, which the image lacks", name, depName)
		case err != nil:
			return nil, fmt.Errorf("%s needs %w", name, err)
		}
		m.Err = cmp.Or(m.Err, dep.Err)
		m.Deps = orderedset.Add(orderedset.Add(m.Deps, dep.Deps...), depName)
	}
	if d, ok := k.Config.first("softdep", name); ok {
		softdeps = append([]string{d.Rest}, softdeps...)
	}
	var pre, post []string
	for _, line := range softdeps {
		parseSoftdep(line, &pre, &post)
	}
	m.Pre, m.Post = k.resolveAll(pre), k.resolveAll(post)
	doubt, refusal := k.judge(from, f)
	m.Warning, m.Err = doubt, cmp.Or(refusal, m.Err)
	return m, nil
}

func (k *Kernel) resolveAll(names []string) (modules []string) {
	for _, name := range names {
		modules = orderedset.Add(modules, k.Resolve(name)...)
	}
	return modules
}

// A file is the file of a module.
type file struct {
	data []byte
	info Info // empty if it cannot be parsed
	err  error
}

// absolute returns the path of a module's file in the image.
func (k *Kernel) absolute(name string) string {
	if path.IsAbs(name) {
		return name
	}
	return path.Join("/", k.dir, name)
}

func (k *Kernel) read(name string) *file {
	if f := k.files[name]; f != nil {
		return f
	}
	f, full := &file{}, k.absolute(name)
	k.files[name] = f
	target, _ := fs.ReadLink(k.fsys, full[1:]) // most are no links
	switch info, err := fs.Stat(k.fsys, full[1:]); {
	case strings.ContainsAny(name, " \t\n"):
		f.err = fmt.Errorf("%q has a space, which modules.dep cannot express", full)
	case isMissing(err) && target != "":
		f.err = fmt.Errorf("%s is a link to %s, which the image lacks", full, target)
	case isMissing(err):
		f.err = MissingError{full}
	case err != nil:
		f.err = err
	case !info.Mode().IsRegular():
		f.err = fmt.Errorf("%s is not a regular file", full)
	default:
		f.data, f.err = ReadFile(k.fsys, full[1:])
		f.info, _ = ParseInfo(f.data) // the kernel will judge it
	}
	return f
}

// SignatureMark ends a signed module (include/linux/module_signature.h).
const SignatureMark = "~Module signature appended~\n"

// judge returns why the kernel will refuse a module, or else why it may. The kernel ignores the release in the
// vermagic of a module that has checksums of its symbols, and compares these (kernel/module/version.c). That is
// what lets the links in weak-updates work.
func (k *Kernel) judge(name string, f *file) (doubt string, refusal error) {
	if f.info.Vermagic == "" {
		return "", nil
	}
	if k.Enabled("CONFIG_MODULE_SIG_FORCE") && !bytes.HasSuffix(f.data, []byte(SignatureMark)) {
		return "", fmt.Errorf("%s is not signed, and the kernel loads only signed modules", k.absolute(name))
	}
	release, flags, _ := strings.Cut(f.info.Vermagic, " ")
	if release == k.release {
		return "", nil
	}
	foreign := fmt.Sprintf("%s was built for the kernel %s", k.absolute(name), release)
	if !slices.Contains(strings.Fields(flags), "modversions") {
		return "", errors.New(foreign)
	}
	ownFlags, own := k.ownVersions()
	if ownFlags != "" && flags != ownFlags {
		return "", fmt.Errorf("%s (%s, not %s)", foreign, flags, ownFlags)
	}
	versions := symbolVersions(f.data)
	for _, symbol := range slices.Sorted(maps.Keys(versions)) {
		if want, known := own[symbol]; known && want != versions[symbol] {
			return "", fmt.Errorf("%s, which has another version of %s", foreign, symbol)
		}
	}
	series, _, _ := strings.Cut(release, "-")
	if strings.HasPrefix(name, "weak-updates/") && strings.HasPrefix(k.release, series+"-") {
		return "", nil // the distribution's script has compared all symbols
	}
	return fmt.Sprintf("%s, and loads only if the symbols that it uses are unchanged. %s", foreign, k.Cure()), nil
}

// ownVersions returns the flags in the kernel's vermagic, and the checksums of the symbols that its own network
// drivers use. Only drivers without dependencies count: a vendor may have replaced other modules with their symbols.
func (k *Kernel) ownVersions() (flags string, versions map[string]uint64) {
	versions = map[string]uint64{}
	for _, name := range slices.Concat(Required(), drivers[:]) {
		for _, candidate := range k.found[name] {
			if !isOwn(candidate) {
				continue
			}
			if f := k.read(candidate); f.info.Release() == k.release && len(f.info.Depends) == 0 {
				_, flags, _ = strings.Cut(f.info.Vermagic, " ")
				maps.Copy(versions, symbolVersions(f.data))
			}
		}
	}
	return flags, versions
}

// isOwn reports whether a file came with the kernel.
func isOwn(file string) bool { return strings.HasPrefix(file, "kernel/") }

// Replaced returns the kernel's own module of a name, if a vendor's module has taken its place and the kernel's is
// signed. Under Secure Boot, it loads where the vendor's may not. Otherwise the result is nil.
func (k *Kernel) Replaced(name string) *Module {
	if m, err := k.Module(name); err != nil || isOwn(m.File) {
		return nil
	}
	files := slices.DeleteFunc(slices.Clone(k.found[name]), func(file string) bool { return !isOwn(file) })
	// DKMS moves the kernel's file to this place. A release that is no valid pattern matches nothing.
	moved, _ := fs.Glob(k.fsys, path.Join("var/lib/dkms/*/original_module", k.release, "*/*"))
	for _, file := range moved {
		if Name(file) == name && moduleFile.MatchString(file) {
			files = append(files, "/"+file)
		}
	}
	for _, file := range files {
		if m, err := k.load(name, file); err == nil && m.Err == nil && bytes.HasSuffix(m.Data, []byte(SignatureMark)) {
			return m
		}
	}
	return nil
}

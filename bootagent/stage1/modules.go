package stage1

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// moduleDir is where package initramfs puts the files that a moduleSet is read from.
const moduleDir = "/lib/samara"

// A moduleSet describes the kernel modules of the initramfs. Package initramfs documents the format of its files.
type moduleSet struct {
	modules map[string]module
	aliases map[string][]alias // by the part of the pattern before its first colon, such as "pci"
	load    []string           // to load in any case, in order; "?" marks one to which blacklists apply
	rules   moduleRules
}

type module struct {
	file      string
	deps      []string // in load order; "?" before a name marks an optional one
	post      []string // soft dependencies to load after it
	requested []string // the same, but blacklists apply to them
}

type alias struct{ pattern, module string }

// maxModuleLine limits a line of the files, in bytes.
const maxModuleLine = 64 << 10

// readModuleSet reads the files in dir. Without dir the set is empty: the kernel has everything built in.
func readModuleSet(dir string) (moduleSet, error) {
	var texts [4][]byte
	for i, name := range []string{"modules", "modules.alias", "load", "modprobe"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return moduleSet{}, err
		}
		texts[i] = text
	}
	s, err := parseModules(texts[0], texts[1], texts[2])
	if err == nil {
		s.rules.addFile(texts[3])
	}
	return s, err
}

func parseModules(modules, aliases, load []byte) (moduleSet, error) {
	s := moduleSet{modules: map[string]module{}, aliases: map[string][]alias{}, rules: newModuleRules()}
	err := eachLine("modules", modules, 2, func(f []string) error {
		if !path.IsAbs(f[1]) {
			return fmt.Errorf("%q is not an absolute path", f[1])
		}
		m := module{file: f[1]}
		for _, dep := range f[2:] {
			switch dep[0] {
			case '+':
				m.post = append(m.post, dep[1:])
			case '>':
				m.requested = append(m.requested, dep[1:])
			default:
				m.deps = append(m.deps, dep)
			}
		}
		s.modules[f[0]] = m
		return nil
	})
	if err != nil {
		return moduleSet{}, err
	}
	err = eachLine("modules.alias", aliases, 2, func(f []string) error {
		if _, err := path.Match(f[0], ""); err != nil {
			return fmt.Errorf("pattern %q: %w", f[0], err)
		}
		bus, _, _ := strings.Cut(f[0], ":")
		bus = strings.TrimSuffix(bus, "*") // the patterns for ACPI begin with acpi*:
		s.aliases[bus] = append(s.aliases[bus], alias{pattern: f[0], module: f[1]})
		return nil
	})
	if err != nil {
		return moduleSet{}, err
	}
	err = eachLine("load", load, 1, func(f []string) error {
		s.load = append(s.load, f[0])
		return nil
	})
	return s, err
}

// eachLine calls f with the fields of every line that is not empty. A line with fewer than least fields is an error.
func eachLine(name string, text []byte, least int, f func(fields []string) error) error {
	lines := bufio.NewScanner(bytes.NewReader(text))
	lines.Buffer(nil, maxModuleLine)
	for n := 1; lines.Scan(); n++ {
		fields := strings.Fields(lines.Text())
		if len(fields) == 0 {
			continue
		}
		if len(fields) < least {
			return fmt.Errorf("%s line %d: %d fields, want %d or more", name, n, len(fields), least)
		}
		if err := f(fields); err != nil {
			return fmt.Errorf("%s line %d: %w", name, n, err)
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// match returns the modules for a device with that modalias, in the order of the file.
func (s moduleSet) match(modalias string) []string {
	bus, _, _ := strings.Cut(modalias, ":")
	return matchAliases(s.aliases[bus], modalias)
}

func matchAliases(aliases []alias, modalias string) (modules []string) {
	for _, a := range aliases {
		if ok, err := path.Match(a.pattern, modalias); ok && err == nil {
			modules = append(modules, a.module)
		}
	}
	return modules
}

// A moduleToLoad is one module to load. An optional one may fail.
type moduleToLoad struct {
	name, file string
	optional   bool
}

// loadOrder returns a module after its dependencies. It is nil for a module that is not in the initramfs, which then is built
// into the kernel.
func (s moduleSet) loadOrder(name string) (list []moduleToLoad) {
	m, ok := s.modules[name]
	if !ok {
		return nil
	}
	for _, dep := range m.deps {
		dep, optional := strings.CutPrefix(dep, "?")
		if d, ok := s.modules[dep]; ok {
			list = append(list, moduleToLoad{name: dep, file: d.file, optional: optional})
		}
	}
	return append(list, moduleToLoad{name: name, file: m.file})
}

// A moduleLoader loads the modules for the devices of this machine. It is for one goroutine.
type moduleLoader struct {
	set              moduleSet
	insert           func(file, options string) error
	remove           func(name string) error
	hasBootInterface func() bool
	log              *slog.Logger

	tried       map[string]bool // by module name
	inserted    []string        // in order
	devices     map[string]bool // modaliases seen
	held        []heldDriver
	absentSince time.Time // of the boot interface
	notes       []string  // rules that were not followed, and why
}

func newModuleLoader(set moduleSet, bootMAC fleet.MAC, log *slog.Logger) *moduleLoader {
	return &moduleLoader{
		set:              set,
		insert:           insertModule,
		remove:           func(name string) error { return unix.DeleteModule(name, unix.O_NONBLOCK) },
		hasBootInterface: func() bool { return hasInterface("/sys/class/net", bootMAC) },
		log:              log,
		tried:            map[string]bool{},
		devices:          map[string]bool{},
	}
}

// loadAll loads the modules for every device below buses, which is /sys/bus, and for the devices that those add. It logs modules that cannot be
// loaded: the node may not need their hardware.
func (l *moduleLoader) loadAll(ctx context.Context, buses string) error {
	for _, name := range l.set.load {
		name, optional := strings.CutPrefix(name, "?")
		if !optional || l.set.rules.forbids(name, l.set.loadOrder(name)) == "" {
			l.load(name)
		}
	}
	for l.scanDevices(buses) {
		if ctx.Err() != nil {
			return fmt.Errorf("new devices keep appearing: %w", context.Cause(ctx))
		}
	}
	return nil
}

// scanInterval is the time between scans for new devices.
const scanInterval = 500 * time.Millisecond

// watch loads the modules of new devices until ctx ends. Some buses find theirs in kernel threads.
func (l *moduleLoader) watch(ctx context.Context, buses string) {
	for retry.Sleep(ctx, scanInterval) == nil {
		l.scanDevices(buses)
		l.fallBack()
	}
}

// scanDevices loads the modules of devices that are new since the last scan, and reports whether there were any.
func (l *moduleLoader) scanDevices(buses string) (added bool) {
	for _, device := range sysfs.Glob(buses, "*/devices/*") {
		modalias := sysfs.Text(device, "modalias") // not every device has one
		if modalias == "" || l.devices[modalias] {
			continue
		}
		l.devices[modalias], added = true, true
		l.loadFor(modalias)
	}
	return added
}

// loadFor loads the drivers of a device.
func (l *moduleLoader) loadFor(modalias string) {
	drivers := l.set.match(modalias)
	if aliased := matchAliases(l.set.rules.aliases, underscores(modalias)); aliased != nil {
		for _, name := range drivers {
			if !slices.Contains(aliased, name) {
				l.hold(name, "an alias in modprobe.d")
			}
		}
		drivers = aliased
	}
	for _, name := range drivers {
		l.loadDriver(name)
	}
}

// loadDriver loads a module unless a rule forbids it.
func (l *moduleLoader) loadDriver(name string) {
	if where := l.set.rules.forbids(name, l.set.loadOrder(name)); where != "" {
		l.hold(name, where)
	} else {
		l.load(name)
	}
}

func (l *moduleLoader) hold(name, where string) {
	if d := (heldDriver{name, where}); !slices.Contains(l.held, d) {
		l.log.Info("not loading kernel module " + name + ": " + where + " forbids it")
		l.held = append(l.held, d)
	}
}

// load loads a module with its dependencies and with those that follow them, each at most once.
func (l *moduleLoader) load(name string) {
	for _, m := range l.set.loadOrder(name) {
		if l.tried[m.name] || m.optional && l.set.rules.blocks(l.set.loadOrder(m.name)) != "" {
			continue
		}
		l.tried[m.name] = true
		switch err := l.insertOrOwn(m); {
		case errors.Is(err, errLeftOut):
			continue
		case err == nil:
			l.inserted = append(l.inserted, m.name)
		case !m.optional:
			l.log.Warn("cannot load kernel module "+m.name, "err", err)
		default:
			l.log.Info("cannot load kernel module "+m.name+", which "+name+" may need", "err", err)
		}
		for _, post := range l.set.modules[m.name].post {
			if l.set.rules.blocks(l.set.loadOrder(post)) == "" {
				l.load(post)
			}
		}
		for _, requested := range l.set.modules[m.name].requested {
			l.loadDriver(requested)
		}
	}
}

// insertWithOptions inserts one module. If it refuses its options, it is inserted without them.
func (l *moduleLoader) insertWithOptions(m moduleToLoad) error {
	options := l.set.rules.options[m.name]
	err := l.insert(m.file, options)
	if err == nil || options == "" || l.insert(m.file, "") != nil {
		return err
	}
	delete(l.set.rules.options, m.name)
	l.note(fmt.Sprintf("loaded %s without its options %s, which it refuses", m.name, options))
	return nil
}

// note tells the console and the controllers of a rule that was not followed.
func (l *moduleLoader) note(text string) {
	l.log.Warn(text)
	l.notes = append(l.notes, text)
}

// loaded returns the number of modules that were loaded.
func (l *moduleLoader) loaded() int { return len(l.inserted) }

var errLeftOut = errors.New("the module was left out of this machine's initramfs")

// insertModule loads one uncompressed module. It succeeds if the module is loaded already, or finds no hardware.
func insertModule(file, options string) error {
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return errLeftOut
	}
	if err != nil {
		return err
	}
	defer f.Close()
	err = unix.FinitModule(int(f.Fd()), options, 0)
	if err == nil || errors.Is(err, unix.EEXIST) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	return fmt.Errorf("%s: %w", file, err)
}

// ownSuffix follows the name of a module in the line for the kernel's own file, if a vendor has replaced that.
const ownSuffix = ".own"

// insertOrOwn inserts a module. If the kernel refuses a vendor's file, it inserts the kernel's own instead. Under
// Secure Boot a node so keeps its network, and somebody can log in to enroll the vendor's key.
func (l *moduleLoader) insertOrOwn(m moduleToLoad) error {
	err := l.insertWithOptions(m)
	if err == nil || errors.Is(err, errLeftOut) {
		return err
	}
	// A kernel in lockdown answers EPERM for a module that no trusted key has signed (kernel/module/signing.c).
	reason := "the vendor's does not load"
	if errors.Is(err, unix.EKEYREJECTED) || errors.Is(err, unix.ENOKEY) || errors.Is(err, unix.EPERM) {
		reason = "the vendor's key is not enrolled"
		err = fmt.Errorf("%w; the kernel does not trust its signature: enroll its key with mokutil --import", err)
	}
	own, ok := l.set.modules[m.name+ownSuffix]
	if !ok {
		return err
	}
	for _, dep := range own.deps {
		l.load(dep)
	}
	if ownErr := l.insertWithOptions(moduleToLoad{name: m.name, file: own.file}); ownErr != nil {
		return fmt.Errorf("%w; the kernel's own module fails too: %w", err, ownErr)
	}
	l.log.Warn("cannot load kernel module "+m.name, "err", err)
	l.note(fmt.Sprintf("loaded the kernel's own %s: %s", m.name, reason))
	return nil
}

package stage1

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// A node without its boot interface cannot even report what is wrong. So if the rules for modules keep that interface
// from appearing, they are given up one by one, and the node's timeline says which.

// How long the boot interface may be absent. Most drivers create theirs while they are loaded.
const (
	blacklistPatience = 5 * time.Second  // before each forbidden driver is loaded
	optionsPatience   = 30 * time.Second // before drivers are loaded again without their options
)

// A heldDriver is the driver of a device in this machine that a rule forbids.
type heldDriver struct{ name, where string }

// isAlwaysLoaded reports whether a module is loaded without a device for it. No network driver is.
func (s moduleSet) isAlwaysLoaded(name string) bool {
	return slices.Contains(s.load, name) || slices.Contains(s.load, "?"+name)
}

// hasInterface reports whether dir, which is /sys/class/net, has an interface with that MAC, or any if it is zero.
func hasInterface(dir string, mac fleet.MAC) bool {
	return slices.ContainsFunc(sysfs.Glob(dir, "*/address"), func(file string) bool {
		have, err := fleet.ParseMAC(sysfs.Text(file)) // the interface may be gone
		return err == nil && (have == mac || mac == fleet.MAC{})
	})
}

// fallBack gives up the next rule if the boot interface has been absent for too long. Its first call starts the clock.
func (l *moduleLoader) fallBack() {
	if l.absentSince.IsZero() || l.hasBootInterface() {
		l.absentSince = time.Now()
		return
	}
	switch absent := time.Since(l.absentSince); {
	case absent >= blacklistPatience && len(l.held) > 0:
		for loaded := false; !loaded && len(l.held) > 0; {
			loaded = l.loadHeld()
		}
		l.absentSince = time.Now()
	case absent >= optionsPatience:
		l.reloadWithoutOptions()
	}
}

// loadHeld loads the first held driver, and reports whether it is newly loaded.
func (l *moduleLoader) loadHeld() bool {
	d := l.held[0]
	l.held = l.held[1:]
	if l.tried[d.name] || l.set.isAlwaysLoaded(d.name) {
		return false
	}
	for _, m := range l.set.loadOrder(d.name) {
		if !m.optional {
			delete(l.set.rules.blocked, m.name)
		}
	}
	l.load(d.name)
	if !slices.Contains(l.inserted, d.name) {
		return false
	}
	l.note(fmt.Sprintf("loaded %s although %s forbids it: the boot interface was missing", d.name, d.where))
	return true
}

// reloadWithoutOptions unloads the modules that got options and those that need them, and loads them again without.
func (l *moduleLoader) reloadWithoutOptions() {
	hasOptions := func(m moduleToLoad) bool {
		return l.set.rules.options[m.name] != "" && slices.Contains(l.inserted, m.name)
	}
	var again, names []string
	for _, name := range l.inserted {
		if !l.set.isAlwaysLoaded(name) && slices.ContainsFunc(l.set.loadOrder(name), hasOptions) {
			again = append(again, name)
		}
	}
	for _, name := range slices.Backward(again) {
		if err := l.remove(name); err != nil {
			l.log.Warn("cannot unload kernel module "+name, "err", err)
		} else if l.set.rules.options[name] != "" {
			names = append(names, name)
		}
		delete(l.tried, name)
		delete(l.set.rules.options, name)
	}
	l.inserted = slices.DeleteFunc(l.inserted, func(name string) bool { return slices.Contains(again, name) })
	for _, name := range again {
		l.load(name)
	}
	if len(names) > 0 {
		l.note("loaded " + strings.Join(names, ", ") + " without options: with them the boot interface did not appear")
	}
}

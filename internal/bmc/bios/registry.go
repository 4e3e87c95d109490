package bios

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Registry is what a BMC's attribute registry allows for each BIOS setting, by name. It also has the
// passwords that their names do not give away, although those are never among the settings of a machine.
type Registry map[string]Attribute

// An Attribute is one entry of a Registry.
type Attribute struct {
	Type     string   `json:"type,omitempty"` // Enumeration, String, Integer, Boolean or Password
	ReadOnly bool     `json:"read_only,omitempty"`
	Values   []string `json:"values,omitempty"` // Only an enumeration has these.
	Lock     Lock     `json:"lock,omitzero"`

	// Min and Max bound an integer, or the length of a string.
	Min *int64 `json:"min,omitempty"`
	Max *int64 `json:"max,omitempty"`
}

// IsPassword reports whether the registry calls a setting a password. WriteOnly is no sign of that: it means that a
// setting reverts after it was applied, and HPE uses it for actions such as RestoreDefaults.
func (a Attribute) IsPassword() bool { return a.Type == passwordType }

const passwordType = "Password"

// Passwords returns the names of the passwords in r, sorted.
func (r Registry) Passwords() (names []string) {
	for name, a := range r {
		if a.IsPassword() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Check returns why a BIOS setting cannot be given a value, or nil. A nil Registry allows everything.
func (r Registry) Check(name, value string) error {
	a, exists := r[name]
	switch {
	case r == nil:
		return nil
	case !exists:
		return errNoSetting(name, slices.Sorted(maps.Keys(r)))
	case a.ReadOnly:
		return fmt.Errorf("the BIOS setting %s is read-only; remove it from the baseline", name)
	}
	if want := a.wants(value); want != "" {
		return fmt.Errorf("the BIOS setting %s cannot be %.80q: want %s", name, value, want)
	}
	return nil
}

func errNoSetting(name string, names []string) error {
	return fmt.Errorf("the BIOS has no setting %.80q that Samara can change%s", name,
		cmp.Or(phrase.Hint(name, names), "; remove it from the baseline"))
}

// wants returns what a allows, or "" if it allows the value. A number must be spelled as it will be read back.
func (a Attribute) wants(value string) string {
	n, _ := strconv.ParseInt(value, 10, 64)
	switch {
	case len(a.Values) > 0 && !slices.Contains(a.Values, value):
		return "one of " + phrase.List(a.Values, 20)
	case a.Type == "Boolean" && value != "true" && value != "false":
		return "true or false"
	case a.Type == "Integer" && (strconv.FormatInt(n, 10) != value || !a.contains(n)):
		return "a decimal integer" + a.bounds()
	case a.Type == "String" && !a.contains(int64(utf8.RuneCountInString(value))):
		return "a text with a length" + a.bounds()
	}
	return ""
}

func (a Attribute) contains(n int64) bool {
	return (a.Min == nil || n >= *a.Min) && (a.Max == nil || n <= *a.Max)
}

func (a Attribute) bounds() (text string) {
	if a.Min != nil {
		text += fmt.Sprint(" from ", *a.Min)
	}
	if a.Max != nil {
		text += fmt.Sprint(" up to ", *a.Max)
	}
	return text
}

// A registryFile is a resource AttributeRegistry.
type registryFile struct {
	RegistryEntries struct {
		Attributes   []registryEntry
		Dependencies []struct{ Dependency dependency }
	}
}

type registryEntry struct {
	AttributeName, Type                                    string
	ReadOnly, Immutable, WriteOnly, IsSystemUniqueProperty bool
	LowerBound, UpperBound, MinLength, MaxLength           json.RawMessage // some exceed an int64
	Value                                                  []struct{ ValueName, ValueDisplayName string }
}

// maxValues bounds the values of an enumeration. Of one with more, all values are allowed.
const maxValues = 512

// maxPasswords bounds the passwords of a Registry. Those of Dell, Supermicro and NVIDIA have four.
const maxPasswords = 32

// registryFor returns the entries for settings and for passwords, or nil if f is empty. It leaves out other secrets,
// what identifies a machine, and read-only texts: those describe parts and their firmware, and are no settings.
func (f registryFile) registryFor(settings map[string]string) Registry {
	if len(f.RegistryEntries.Attributes) == 0 {
		return nil
	}
	dependencies := map[string][]dependency{}
	for _, d := range f.RegistryEntries.Dependencies {
		dependencies[d.Dependency.MapToAttribute] = append(dependencies[d.Dependency.MapToAttribute], d.Dependency)
	}
	entries := map[string]registryEntry{}
	for _, e := range f.RegistryEntries.Attributes {
		entries[e.AttributeName] = e
	}
	r, byDisplayName := Registry{}, f.usesDisplayNames(settings)
	spell := func(name string, value json.RawMessage) (string, bool) {
		text, ok := settingText(value)
		for _, v := range entries[name].Value {
			if byDisplayName && v.ValueName == text {
				text = v.ValueDisplayName
				break
			}
		}
		_, exists := settings[name]
		return text, ok && exists && !entries[name].isPrivate() && isShown(name, text)
	}
	for name, present := range settings {
		e := entries[name]
		a := e.attribute(present, byDisplayName)
		a.Lock = lockOf(e.ReadOnly, dependencies[name], spell)
		// The flag of a setting with a lock only shows the state of the machine whose registry was read.
		a.ReadOnly = e.Immutable || e.ReadOnly && a.Lock.isZero()
		if !e.isPrivate() && (e.Type != "String" || !a.ReadOnly) {
			r[name] = a
		}
	}
	for _, name := range f.passwords() {
		r[name] = Attribute{Type: passwordType}
	}
	return r
}

// passwords returns the passwords that their names do not give away. Most BMCs list them with the value null, as the
// schema demands, so they are not among the settings.
func (f registryFile) passwords() (names []string) {
	for _, e := range f.RegistryEntries.Attributes {
		name := e.AttributeName
		if e.Type == passwordType && name != "" && isPlainText(name) && !fleet.IsSecretBIOSSetting(name) {
			names = append(names, name)
		}
	}
	return names[:min(len(names), maxPasswords)]
}

func (e registryEntry) isPrivate() bool {
	return e.Type == passwordType || e.WriteOnly || e.IsSystemUniqueProperty
}

// usesDisplayNames reports whether settings have ValueDisplayName in place of ValueName, as those of Supermicro do.
func (f registryFile) usesDisplayNames(settings map[string]string) bool {
	lead := 0
	for _, e := range f.RegistryEntries.Attributes {
		for _, v := range e.Value {
			if present := settings[e.AttributeName]; present != "" && present == v.ValueDisplayName {
				lead++
			}
			if settings[e.AttributeName] == v.ValueName {
				lead--
			}
		}
	}
	return lead > 0
}

func (e registryEntry) attribute(present string, byDisplayName bool) Attribute {
	a := Attribute{Type: e.Type}
	switch e.Type {
	case "Boolean":
	case "Integer":
		a.Min, a.Max = boundOf(e.LowerBound), boundOf(e.UpperBound)
		if a.Min != nil && a.Max != nil && *a.Max < *a.Min { // NVIDIA has -1 for the largest unsigned number
			a.Max = nil
		}
	case "String":
		a.Min, a.Max = boundOf(e.MinLength), boundOf(e.MaxLength)
	case "Enumeration":
		for _, v := range e.Value[:min(len(e.Value), maxValues)] {
			if byDisplayName {
				v.ValueName = v.ValueDisplayName
			}
			if isPlainText(v.ValueName) {
				a.Values = append(a.Values, v.ValueName)
			}
		}
		if len(a.Values) == 0 || len(e.Value) > maxValues {
			a.Values = nil
		} else if !slices.Contains(a.Values, present) { // the registries of NVIDIA lack some
			a.Values = append(a.Values, present)
		}
	default:
		a.Type = ""
	}
	return a
}

func boundOf(raw json.RawMessage) *int64 {
	n, err := strconv.ParseInt(string(raw), 10, 64)
	if err != nil {
		return nil
	}
	return &n
}

// readRegistry reads the attribute registry of a name. It is empty if the BMC does not have it.
func readRegistry(ctx context.Context, r *redfish.Session, name string) (f registryFile, err error) {
	all, err := redfish.Members[redfish.Link](ctx, r, "/redfish/v1/Registries")
	// Dell, Supermicro and OpenBMC list it with another version than the BIOS names, or with none.
	unversioned := func(s string) string { return strings.SplitN(s, ".", 2)[0] }
	all = slices.DeleteFunc(all, func(l redfish.Link) bool { return unversioned(l.ID()) != unversioned(name) })
	if err != nil || len(all) == 0 {
		return f, redfish.UnlessAbsent(err)
	}
	type location struct{ Language, URI string }
	var entry struct{ Location []location }
	err = r.Get(ctx, redfish.Narrow(all, func(l redfish.Link) bool { return l.ID() == name })[0].Path, &entry)
	if err != nil || len(entry.Location) == 0 {
		return f, redfish.UnlessAbsent(err)
	}
	english := redfish.Narrow(entry.Location, func(l location) bool { return strings.HasPrefix(l.Language, "en") })
	err = r.Get(ctx, english[0].URI, &f)
	return f, redfish.UnlessAbsent(err)
}

// A RegistryCache has the registries of the kinds of machines, since each is a download of up to a megabyte. The zero
// value is empty.
type RegistryCache struct {
	mu      sync.Mutex
	entries map[[sha256.Size]byte]*cachedRegistry
}

type cachedRegistry struct {
	lock     *semaphore.Weighted // is held while a BMC is asked for it
	registry Registry
}

const maxRegistries = 64

// registry returns the Registry for the settings of a machine, and asks its BMC unless one of an equal machine has
// answered before. Other cards bring other settings, so equal machines also have the same names of settings.
func (c *RegistryCache) registry(
	ctx context.Context, r *redfish.Session, name string, settings map[string]string,
) (Registry, error) {
	version := cmp.Or(r.System.BiosVersion, time.Now().Format(time.DateOnly)) // an update must show at some time
	kind := []string{r.System.Manufacturer, r.System.Model, version, name}
	e := c.entry(sha256.Sum256(fmt.Appendf(nil, "%q %q", kind, slices.Sorted(maps.Keys(settings)))))
	if err := e.lock.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer e.lock.Release(1)
	if e.registry == nil {
		f, err := readRegistry(ctx, r, name)
		if err != nil {
			return nil, err
		}
		e.registry = f.registryFor(settings)
	}
	return e.registry, nil
}

func (c *RegistryCache) entry(key [sha256.Size]byte) *cachedRegistry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key]; e != nil {
		return e
	}
	if c.entries == nil || len(c.entries) >= maxRegistries {
		c.entries = map[[sha256.Size]byte]*cachedRegistry{}
	}
	c.entries[key] = &cachedRegistry{lock: semaphore.NewWeighted(1)}
	return c.entries[key]
}

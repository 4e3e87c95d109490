package inventory

// This file keeps BIOS passwords out of readings, of the configuration and of answers.
//
// Only the registry of a BMC tells that a setting such as SetupKey is a password. A store keeps those names for good,
// and applies them to all machines, also to those whose registry is not known. The exception is a machine whose own
// registry gives the setting another type. A baseline may have got a password before its name was known. That value
// stays in the state until a person removes it, and answers leave it out.

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// maxPasswords bounds the names of passwords that a store keeps.
const maxPasswords = 1024

// learnPasswords adds names of passwords, and removes their values from all readings. The caller holds s.mu.
func (s *Store) learnPasswords(names []string) {
	known := len(s.passwords)
	for _, name := range names {
		if at, has := slices.BinarySearch(s.passwords, name); !has && len(s.passwords) < maxPasswords {
			s.passwords = slices.Insert(slices.Clone(s.passwords), at, name)
		}
	}
	if len(s.passwords) == known {
		return
	}
	s.version++
	for _, e := range s.machines {
		if r := s.withoutPasswords(e.BMC); !r.hasSameFacts(e.BMC) {
			s.put(r)
		}
	}
}

// withoutPasswords returns a reading without the passwords that only other BMCs have named. The caller holds s.mu.
func (s *Store) withoutPasswords(r Reading) Reading {
	m := Machine{BMC: r, passwords: s.passwords}
	for _, name := range s.passwords {
		if _, has := r.settings.get()[name]; has && m.isPassword(name) {
			settings := maps.Clone(r.settings.get())
			delete(settings, name)
			r.settings = newShared(settings)
		}
		if _, has := r.Pending[name]; has && m.isPassword(name) {
			r.Pending = maps.Clone(r.Pending)
			r.Pending[name] = bios.Hidden
		}
	}
	return r
}

// knownPasswords returns the names that some registry has called passwords, sorted. A nil Store has none.
func (s *Store) knownPasswords() []string { return s.Machine("").passwords }

// MayBePasswords returns the BIOS settings that no registry has shown to be harmless, among those of all machines and
// some more. A nil Store knows no registry.
func (s *Store) MayBePasswords(more map[string]bool) []string {
	names := maps.Clone(more)
	if s != nil {
		s.mu.RLock()
		defer s.mu.RUnlock()
		for _, settings := range s.pools.settings {
			for name := range settings.value {
				names[name] = true
			}
		}
		for _, registry := range s.pools.registries {
			maps.DeleteFunc(names, func(name string, _ bool) bool {
				return registry.value[name].Type != "" && !slices.Contains(s.passwords, name)
			})
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// isPassword reports whether a BIOS setting of m is a password.
func (m Machine) isPassword(name string) bool {
	if a := m.Registry()[name]; a.Type != "" {
		return a.IsPassword()
	}
	return slices.Contains(m.passwords, name)
}

// isPassword reports whether a BIOS setting of a node or a profile is a password. For a profile, one registry among its
// nodes is enough for that.
func (s *Store) isPassword(object fleet.Ref, name string) bool {
	if !slices.Contains(s.knownPasswords(), name) {
		return false
	}
	nodes, hasOtherType := []string{object.Name}, false
	if object.Kind == fleet.ObjectProfile {
		nodes = s.state().NodesUsing(object.Name)
	}
	for _, node := range nodes {
		a := s.Machine(node).Registry()[name]
		if a.IsPassword() {
			return true
		}
		hasOtherType = hasOtherType || a.Type != ""
	}
	return !hasOtherType
}

// biosSettingAt returns the name of the BIOS setting at the path of a field; false for any other field.
func biosSettingAt(path string) (name string, ok bool) {
	name, ok = strings.CutPrefix(path, SettingBIOS+".")
	if ok && strings.HasPrefix(name, `"`) {
		name, _ = strconv.Unquote(name) // fleet.FieldPath has quoted it
	}
	return name, ok
}

// HidesField reports whether a field of m's node is a BIOS password.
func (m Machine) HidesField(path string) bool {
	name, ok := biosSettingAt(path)
	return ok && m.isPassword(name)
}

// HidesField reports whether a field of a node or a profile is a BIOS password. A nil Store hides none.
func (s *Store) HidesField(object fleet.Ref, path string) bool {
	name, ok := biosSettingAt(path)
	return ok && s.isPassword(object, name)
}

// HidePasswords removes the BIOS passwords from a copy of a node or a profile, and returns the paths of their fields.
// It does not modify memory that the copy shares. A nil Store hides none.
func (s *Store) HidePasswords(o fleet.Object) (paths []string) {
	settings := o.Settings()
	if len(settings.BIOS) == 0 {
		return nil
	}
	for _, name := range s.knownPasswords() {
		if _, has := settings.BIOS[name]; has && s.isPassword(o.Ref(), name) {
			settings.BIOS = maps.Clone(settings.BIOS)
			delete(settings.BIOS, name)
			paths = append(paths, fleet.FieldPath(fleet.Field{Path: SettingBIOS + ".*"}, name))
		}
	}
	return paths
}

// An EditOrigin describes where an edit comes from.
type EditOrigin struct {
	Undoes       bool // it is a rollback or a revert
	ReadsSecrets bool // its author may read secrets; anybody else only makes dry runs
}

// CheckEdit refuses an edit that would store a BIOS password. Otherwise it returns the edit to propose, and warnings.
// It must run before the edit reaches the log, which also keeps the entries that the state refuses.
//
// A password that an object has already stops no other change. One that a rollback would bring back is left out.
func (s *Store) CheckEdit(state fleet.State, edit fleet.Edit, from EditOrigin) (fleet.Edit, []string, error) {
	var warnings, unlisted []string
	edit.Puts = slices.Clone(edit.Puts)
	for i, o := range edit.Puts {
		if o.Node == nil && o.Profile == nil || len(o.Settings().BIOS) == 0 {
			continue
		}
		ref, wanted := o.Ref(), o.Settings().BIOS
		before, _ := state.Object(ref)
		stored, kept := before.Settings().BIOS, maps.Clone(wanted)
		if before == (fleet.Object{}) && from.ReadsSecrets && len(edit.Deletes) == 1 { // it may be a rename
			if old, _ := state.Object(edit.Deletes[0]); maps.Equal(old.Settings().BIOS, wanted) {
				stored = wanted
			}
		}
		for _, name := range slices.Sorted(maps.Keys(wanted)) {
			switch old, isStored := stored[name]; {
			case !s.isPassword(ref, name) && (isStored || !fleet.IsSecretBIOSSetting(name)):
				if !isStored && !from.Undoes && !s.hasInRegistry(name) {
					unlisted = append(unlisted, name)
				}
			case isStored && (old == wanted[name] || from.Undoes || !from.ReadsSecrets):
				kept[name] = old // so a dry run does not confirm a guess
				warnings = append(warnings, fmt.Sprintf("%s has the BIOS password %s, which is never written; "+
					"change it in the BIOS, and remove it: %s",
					ref, name, phrase.Command(ref.Kind, "unset", ref.Name, "--bios", name)))
			case from.Undoes:
				delete(kept, name)
				warnings = append(warnings, fmt.Sprintf("%s does not get the BIOS password %s back", ref, name))
			default:
				return edit, nil, &fleet.Refusal{Object: ref, Field: SettingBIOS, Err: fmt.Errorf("%w BIOS setting "+
					"%.80q: Samara stores no passwords of a BIOS, nor their hashes; leave it out", fleet.ErrInvalid, name)}
			}
		}
		edit.Puts[i] = withBIOS(o, kept)
	}
	if slices.Sort(unlisted); len(unlisted) > 0 {
		warnings = append(warnings, fmt.Sprintf("no BMC's registry is known to list %s, so Samara cannot tell whether "+
			"that is a password; leave passwords out, because backups contain a baseline",
			phrase.List(slices.Compact(unlisted), maxSlots)))
	}
	return edit, warnings, nil
}

// hasInRegistry reports whether the registry of any machine has a setting.
func (s *Store) hasInRegistry(name string) bool {
	if s == nil {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, registry := range s.pools.registries {
		if _, has := registry.value[name]; has {
			return true
		}
	}
	return false
}

// withBIOS returns a copy of a node or a profile with other BIOS settings.
func withBIOS(o fleet.Object, settings map[string]string) fleet.Object {
	if o.Node != nil {
		o.Node = new(*o.Node)
	} else {
		o.Profile = new(*o.Profile)
	}
	o.Settings().BIOS = settings
	return o
}

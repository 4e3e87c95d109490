package patch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// An editor changes the fields of the objects that a patch selects.
type editor struct {
	Patch
	ctx     context.Context
	setter  fleet.Setter
	state   fleet.State
	objects []fleet.Object // copies, which it modifies; at least one
	resolve func(string) (fleet.Node, bool)

	ofProfiles map[[2]string]string // cache of profileValue
	series     []Series
	warnings   []string
}

func (e *editor) warnf(format string, args ...any) {
	e.warnings = append(e.warnings, fmt.Sprintf(format, args...))
}

// set sets a field of one of the objects, unless the request has ended.
func (e *editor) set(o fleet.Object, path, value string) error {
	if err := e.ctx.Err(); err != nil {
		return err
	}
	return e.setter.Set(o, path, value)
}

// checkSize refuses a patch whose objects times its fields are far more than an entry of the log holds. The exact size
// is known only when the work is done.
func (e *editor) checkSize() error {
	const perField = len(`"a":"",`)
	size := perField * (len(e.Set) + len(e.Add) + len(e.Remove))
	for _, v := range slices.Concat(e.Set, e.Add) {
		if !e.isPerNode(v) {
			size += len(v.Value)
		}
	}
	if size > 2*fleet.MaxUncompressed/len(e.objects) {
		return fmt.Errorf("%w change: more than %d MiB for %d %ss; put what they share into a profile, "+
			"or change fewer at a time", fleet.ErrInvalid, fleet.MaxUncompressed>>20, len(e.objects), e.Kind)
	}
	return nil
}

// hasSettings reports whether the objects are nodes or profiles.
func (e *editor) hasSettings() bool {
	return e.Kind == fleet.ObjectNode || e.Kind == fleet.ObjectProfile
}

// pathIn returns the path of a field in o, whose interfaces may be named by their devices.
func (e *editor) pathIn(o fleet.Object, path string) string {
	if strings.HasPrefix(path, "interfaces.") && (o.Node != nil || o.Profile != nil) {
		return difference.SettingsOf(o, e.resolve).InterfacePath(path)
	}
	return path
}

func (e *editor) removeFields() error {
	first, _ := e.state.Object(e.objects[0].Ref())
	known := maps.Collect(first.Values()) // Has would copy the object for each of these
	for _, v := range e.Remove {
		if v.Value != "" {
			continue
		}
		if err := e.remove(v, known[v.Field] != ""); err != nil {
			return err
		}
	}
	return nil
}

// remove unsets a field or a part in all objects. found is whether one of them is already known to have it.
func (e *editor) remove(v FieldValue, found bool) error {
	s, objects := e.state, e.objects
	for _, o := range objects {
		stored, _ := s.Object(o.Ref()) // with its secrets
		path := e.pathIn(o, v.Field)
		found = found || stored.Has(path)
		if err := e.set(o, path, ""); err != nil {
			return err
		}
	}
	if found {
		return nil
	}
	if len(objects) > 1 {
		return fmt.Errorf("%s: %w on any of %d %ss", v.Field, fleet.ErrNotFound, len(objects), objects[0].Ref().Kind)
	}
	reason := fmt.Errorf("%s: %w", v.Field, fleet.ErrNotFound)
	if o := objects[0]; o.Node != nil {
		why, _ := s.Provenance(o.Node.Name) // a new node has nothing to explain
		for _, p := range why {
			if p.Field == v.Field || strings.HasPrefix(p.Field, v.Field+".") {
				reason = fmt.Errorf("%s: %w on the node itself, which has it from profile %s", v.Field, fleet.ErrNotFound, p.Source)
			}
		}
	}
	return &fleet.Refusal{Object: objects[0].Ref(), Err: reason}
}

// setFields sets all fields except the addresses that count up, which depend on the others.
func (e *editor) setFields() error {
	for _, v := range e.Set {
		if e.counts(v) {
			continue
		}
		values, err := e.values(v)
		if err != nil {
			return &fleet.Refusal{Field: v.Field, Err: err}
		}
		if name, ok := resourceName(v.Field); ok && v.Value != "" && e.hasSettings() {
			e.warnOfReplacedItems(v, name)
		}
		if v.Field == groupField && v.Value != "" && e.Kind == fleet.ObjectNode {
			e.warnOfLeftGroups(v.Value)
		}
		for i, o := range e.objects {
			if err := e.set(o, e.pathIn(o, v.Field), values[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// isPerNode reports whether v lists one value for each node.
func (e *editor) isPerNode(v FieldValue) bool {
	f, _ := fleet.FieldByPath(v.Field)
	several := f.Kind == fleet.KindAddress || f.Kind == fleet.KindMAC ||
		v.Field == "bmc.certificate" && strings.Contains(v.Value, ",")
	return e.Kind == fleet.ObjectNode && f.NodeOnly && v.Value != "" && several
}

// values returns the value of a field for each object.
func (e *editor) values(v FieldValue) ([]string, error) {
	values, n := strings.Split(v.Value, ","), len(e.objects)
	if !e.isPerNode(v) {
		return slices.Repeat([]string{v.Value}, n), nil
	}
	if len(values) != n {
		return nil, fmt.Errorf("%w value: %d addresses for %d nodes; want one each, separated by commas",
			fleet.ErrInvalid, len(values), n)
	}
	return values, nil
}

// valueOf returns the value that o itself has at a path, or "".
func valueOf(o fleet.Object, path string) string {
	for at, value := range o.Values() {
		if at == path {
			return value
		}
	}
	return ""
}

// profileValue is valueOf for a stored profile.
func (e *editor) profileValue(profile, path string) string {
	key := [2]string{profile, path}
	return memo.Get(e.ofProfiles, key, func() string {
		p, _ := e.state.Profile(profile) // the state refuses an object whose profile does not exist
		return valueOf(fleet.Object{Profile: &p}, path)
	})
}

// resolvedValue returns the value of a field that is not a list, and the profile from which o inherits it, if any.
func (e *editor) resolvedValue(o fleet.Object, path string) (value, from string) {
	if own := valueOf(o, path); own != "" {
		return own, ""
	}
	for _, profile := range slices.Backward(e.state.ProfileOrder(o.Profiles())) {
		if value := e.profileValue(profile, path); value != "" {
			return value, profile
		}
	}
	return "", ""
}

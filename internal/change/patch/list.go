package patch

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

const profilesField = "profiles"

// editLists removes items from lists and then adds items. The list of profiles comes first, since it decides what the
// other lists inherit.
func (e *editor) editLists() error {
	for _, profiles := range []bool{true, false} {
		for at, v := range slices.Concat(e.Remove, e.Add) {
			removes := at < len(e.Remove)
			if isLines(v.Field) || removes && v.Value == "" || (v.Field == profilesField) != profiles {
				continue
			}
			if err := e.editList(v, removes); err != nil {
				return err
			}
		}
	}
	return nil
}

// editList adds one item to a list of every object, or removes it. To remove it, one object at least must have it.
func (e *editor) editList(v FieldValue, removes bool) error {
	f, _ := fleet.FieldByPath(v.Field)
	if f.Kind != fleet.KindList && (e.Kind != fleet.ObjectNetwork || v.Field != "dns") {
		return fmt.Errorf("%w patch: %.100q is no list of a %s; set it instead", fleet.ErrInvalid, v.Field, e.Kind)
	}
	if !fleet.IsListItem(v.Value) {
		err := fmt.Errorf("%w item %.100q: want one word, with blanks only within double quotes",
			fleet.ErrInvalid, v.Value)
		return &fleet.Refusal{Field: v.Field, Err: err}
	}
	var changed bool
	var inherit []string
	for _, o := range e.objects {
		l := e.listOf(o, v.Field)
		edit := l.add
		if removes {
			edit = l.remove
		}
		items, err := edit(v.Value)
		if err != nil {
			return &fleet.Refusal{Object: o.Ref(), Field: v.Field, Err: err}
		}
		if !removes && !slices.Contains(items, v.Value) && slices.Equal(items, l.own) {
			inherit = append(inherit, o.Ref().Name)
		}
		changed = changed || !slices.Equal(items, l.own)
		if err := o.Set(v.Field, strings.Join(items, " ")); err != nil {
			return err
		}
	}
	if len(inherit) > 0 {
		e.warnf("%s %s: %s is inherited, and is not added to %s a second time",
			e.Kind, fleet.FoldNames(inherit), v.Value, v.Field)
	}
	switch {
	case changed || !removes:
		return nil
	case len(e.objects) > 1:
		err := fmt.Errorf("%s: %w on any of %d %ss", v.Value, fleet.ErrNotFound, len(e.objects), e.Kind)
		return &fleet.Refusal{Field: v.Field, Err: err}
	}
	o := e.objects[0]
	err := fmt.Errorf("%s: %w; samara %s show %s lists the items", v.Value, fleet.ErrNotFound, e.Kind, o.Ref().Name)
	return &fleet.Refusal{Object: o.Ref(), Field: v.Field, Err: err}
}

// A list is one list of one object.
type list struct {
	own       []string
	inherited map[string]string // the profile that has each item; "" for an overlay that all nodes have
	negatable bool              // ~ITEM removes ITEM
	repeats   bool              // an item means something else at each place, like the -O of mkfs
}

func (e *editor) listOf(o fleet.Object, path string) list {
	l := list{own: fleet.SplitList(valueOf(o, path)), inherited: map[string]string{}}
	var defaults []string
	switch path {
	case "system_overlays":
		l.negatable, defaults = true, fleet.DefaultSystemOverlays[:]
	case "runtime_overlays":
		l.negatable, defaults = true, fleet.DefaultRuntimeOverlays[:]
	case "kernel_args", profilesField:
		l.negatable = true
	default:
		l.repeats = o.Network == nil
	}
	for _, name := range defaults {
		l.inherited[name] = ""
	}
	profiles := profilesOf(o)
	if path == profilesField { // a profile that is negated still adds its own profiles
		profiles = slices.DeleteFunc(slices.Clone(profiles), isNegation)
	}
	for _, profile := range e.state.ProfileOrder(profiles) {
		for _, item := range fleet.SplitList(e.profileValue(profile, path)) {
			l.inherited[item] = profile
		}
	}
	return l
}

func isNegation(item string) bool { return strings.HasPrefix(item, "~") }

// add returns the own items with which the object has item once.
func (l list) add(item string) ([]string, error) {
	if l.repeats {
		return append(slices.Clone(l.own), item), nil
	}
	if profile, negated := l.inherited["~"+item]; negated {
		return nil, fmt.Errorf("%w item %s: profile %s removes it from all that use the profile; "+
			"remove ~%[2]s there first", fleet.ErrInvalid, item, profile)
	}
	items := without(l.own, "~"+item)
	if _, inherited := l.inherited[item]; inherited || slices.Contains(items, item) {
		return items, nil
	}
	return append(items, item), nil
}

// remove returns the own items with which the object lacks item: they negate it if it is inherited.
func (l list) remove(item string) ([]string, error) {
	items := without(l.own, item)
	profile, inherited := l.inherited[item]
	_, negated := l.inherited["~"+item]
	switch {
	case !inherited || negated || slices.Contains(items, "~"+item):
		return items, nil
	case l.negatable && !isNegation(item):
		return append(items, "~"+item), nil
	case len(items) < len(l.own):
		return items, nil
	}
	return nil, fmt.Errorf("%w item %s: it comes from profile %s; remove it there", fleet.ErrInvalid, item, profile)
}

func without(items []string, item string) []string {
	return slices.DeleteFunc(slices.Clone(items), func(other string) bool { return other == item })
}

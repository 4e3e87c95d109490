package patch

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// The fields that need more than the rules of all lists.
const (
	profilesField = "profiles"
	groupField    = "group"
	groupsField   = "groups"
)

const maxItems = fleet.MaxKernelArgs // the limit of the longest list of words

// editLists removes items from lists and then adds items. The list of profiles comes first, since it decides what the
// other lists inherit.
func (e *editor) editLists() error {
	for _, profiles := range []bool{true, false} {
		for at, v := range slices.Concat(e.Remove, e.Add) {
			removes := at < len(e.Remove)
			isWord := !isLines(v.Field) && !e.isResource(v.Field)
			if !isWord || removes && v.Value == "" || (v.Field == profilesField) != profiles {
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
	if !e.isList(v.Field) {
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
		if v.Field == groupsField && valueOf(o, groupField) == v.Value { // it is in that group by the other field
			if !removes {
				continue
			}
			changed = true
			if err := e.set(o, groupField, ""); err != nil {
				return err
			}
		}
		l := e.listOf(o, v.Field)
		if len(l.own) > 2*maxItems { // the exact limit of each list is checked with the whole object
			err := fmt.Errorf("%w list: too many items, no list has more than %d; add fewer", fleet.ErrInvalid, maxItems)
			return &fleet.Refusal{Object: o.Ref(), Field: v.Field, Err: err}
		}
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
		if err := e.set(o, v.Field, strings.Join(items, " ")); err != nil {
			return err
		}
	}
	if len(inherit) > 0 {
		e.warnf("%s %s: %s is inherited, and is not added to %s a second time",
			e.Kind, fleet.FoldNames(inherit), v.Value, v.Field)
	}
	if changed || !removes {
		return nil
	}
	return e.errNoItem(v)
}

// isList reports whether the objects have a list of words at a path.
func (e *editor) isList(path string) bool {
	switch e.Kind {
	case fleet.ObjectNetwork:
		return path == "dns"
	case fleet.ObjectCluster:
		return path == "dns.forward"
	}
	f, _ := fleet.FieldByPath(path)
	return f.Kind == fleet.KindList
}

// errNoItem returns the error for an item that none of the objects has.
func (e *editor) errNoItem(v FieldValue) error {
	if len(e.objects) > 1 {
		err := fmt.Errorf("%s: %w on any of %d %ss", v.Value, fleet.ErrNotFound, len(e.objects), e.Kind)
		return &fleet.Refusal{Field: v.Field, Err: err}
	}
	o := e.objects[0]
	show := strings.TrimSpace("samara " + e.Kind + " show " + o.Ref().Name)
	err := fmt.Errorf("%s: %w; %s lists the items", v.Value, fleet.ErrNotFound, show)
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
	case groupsField:
		l.negatable = true
		if group, profile := e.resolvedValue(o, groupField); profile != "" {
			l.inherited[group] = profile
		}
	default:
		l.repeats = strings.HasPrefix(path, "filesystems.")
	}
	for _, name := range defaults {
		l.inherited[name] = ""
	}
	profiles := o.Profiles()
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

// warnOfLeftGroups names the nodes that leave a group because their field group gets a new value.
func (e *editor) warnOfLeftGroups(next string) {
	left := map[string][]string{}
	for _, o := range e.objects {
		if n, _ := e.resolve(o.Node.Name); n.Group != "" && n.Group != next && !slices.Contains(n.Groups, n.Group) {
			left[n.Group] = append(left[n.Group], n.Name)
		}
	}
	for _, group := range slices.Sorted(maps.Keys(left)) {
		e.warnf("this takes %s out of @%s; to be in both groups, use --add-group %s in place of --group",
			fleet.FoldNames(left[group]), group, next)
	}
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

package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A fieldVisitor is called for a field that is set, with its path, its value as text, and the items of a list.
type fieldVisitor func(f *Field, path, value string, items []string)

// visit calls do for each field that is set in v, a struct with these fields. path is that of v, with a dot behind it.
// zeros are those of the Settings that v is a part of.
func (fields structFields) visit(v reflect.Value, path string, zeros []string, do fieldVisitor) {
	for i := range fields {
		f := &fields[i]
		v := v.FieldByIndex(f.index)
		if v.IsZero() && !f.isSetToZero(v, path, zeros) || v.Kind() == reflect.Slice && v.Len() == 0 {
			continue
		}
		switch path := path + f.name; {
		case v.Kind() == reflect.Map:
			f.visitMap(v, path+".", do)
		case f.group == nil:
			value, items := formatValue(v, f.lines)
			do(&f.Field, path, value, items)
		case v.Kind() == reflect.Struct:
			f.group.visit(v, path+".", zeros, do)
		default:
			for _, item := range sortedByName(v) {
				f.group.visit(item, path+"."+pathKey(item.Field(0).String())+".", zeros, do)
			}
		}
	}
}

func (f *structField) visitMap(v reflect.Value, path string, do fieldVisitor) {
	switch m := v.Interface().(type) {
	case map[string]string:
		for _, key := range sortedKeys(m) {
			do(&f.Field, path+pathKey(key), m[key], nil)
		}
	case map[string]Resource:
		for _, key := range sortedKeys(m) {
			m[key].visit(&f.Field, path+pathKey(key), do)
		}
	}
}

// sortedKeys is slices.Sorted(maps.Keys(m)) with one allocation.
func sortedKeys[V any](m map[string]V) []string {
	keys := slices.AppendSeq(make([]string, 0, len(m)), maps.Keys(m))
	slices.Sort(keys)
	return keys
}

// sortedByName returns the structs in a list by their first fields.
func sortedByName(list reflect.Value) []reflect.Value {
	items := make([]reflect.Value, list.Len())
	for i := range items {
		items[i] = list.Index(i)
	}
	slices.SortStableFunc(items, func(a, b reflect.Value) int { return strings.Compare(a.Field(0).String(), b.Field(0).String()) })
	return items
}

// formatValue returns a value as text, and the items of a list.
func formatValue(v reflect.Value, lines bool) (string, []string) {
	var items []string
	switch v := v.Interface().(type) {
	case string:
		return v, nil
	case *bool:
		return strconv.FormatBool(*v), nil
	case time.Time:
		return stamp(v), nil
	case []string:
		items = v
	case []netip.Addr:
		for _, a := range v {
			items = append(items, a.String())
		}
	case fmt.Stringer:
		return v.String(), nil
	default:
		return fmt.Sprint(v), nil
	}
	if lines {
		return strings.Join(items, "\n"), items
	}
	return strings.Join(items, " "), items
}

// values yields the paths of the fields that are set in v, and their values as text. v is a struct with these fields,
// or a pointer to one.
func (fields structFields) values(v any) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		more := true
		var zeros []string
		if s, ok := v.(interface{ zeros() []string }); ok {
			zeros = s.zeros()
		}
		fields.visit(reflect.Indirect(reflect.ValueOf(v)), "", zeros, func(_ *Field, path, value string, _ []string) {
			more = more && yield(path, value)
		})
	}
}

// Values yields the paths of all fields that are set in n itself, in the order of Fields, and their values as text. A list
// is one value. Secrets are not shown.
func (n Node) Values() iter.Seq2[string, string] { return nodeFields.values(n) }

// Value returns what Values yields for one path, and false if that field is not set. It is much faster than Values.
func (n Node) Value(path string) (string, bool) {
	name, _, _ := strings.Cut(path, ".")
	i := slices.IndexFunc(nodeFields, func(f structField) bool { return f.name == name })
	if i < 0 {
		return "", false
	}
	for at, value := range nodeFields[i : i+1].values(n) {
		if at == path {
			return value, true
		}
	}
	return "", false
}

// Values yields the fields that are set in p, as Node.Values does.
func (p Profile) Values() iter.Seq2[string, string] { return profileFields.values(p) }

// errNoField means that a path leads to nothing that can be set.
var errNoField = errors.New("no such field")

// Set sets a field of n to a value given as text: path and value have the form that Values has. "" unsets the field, so that
// the profiles' value applies; "0" overrides it. A path that ends earlier, such as "interfaces.ib0", "tags" or "bmc",
// stands for all fields below it, which can be unset together. An unset password also removes the present one. Memory
// that n shares is not modified. The error is a *Refusal and wraps ErrInvalid.
func (n *Node) Set(path, value string) error { return nodeFields.setPath(new(Setter), n, path, value) }

// Set sets a field of p, as Node.Set does.
func (p *Profile) Set(path, value string) error { return p.set(new(Setter), path, value) }

func (p *Profile) set(s *Setter, path, value string) error {
	if f, ok := FieldByPath(path); ok && f.NodeOnly {
		return &Refusal{Field: path, Err: fmt.Errorf("%w field of a profile: it is each node's own; set it on the nodes", ErrInvalid)}
	}
	return profileFields.setPath(s, p, path, value)
}

// setPath sets the field with a path in the struct that to points to. The error is a *Refusal.
func (fields structFields) setPath(s *Setter, to any, path, value string) error {
	names := splitPath(path)
	var err error
	for at, name := range names {
		if strings.HasPrefix(name, `"`) && err == nil {
			if names[at], err = strconv.Unquote(name); err != nil {
				err = fmt.Errorf("%w field: want names in quotes as Go has them", ErrInvalid)
			}
		}
	}
	if err == nil {
		err = fields.set(s, reflect.ValueOf(to).Elem(), names, value)
	}
	switch {
	case err == nil:
		if settings, ok := to.(interface{ trackZero([]string, string) }); ok {
			settings.trackZero(names, value)
		}
		return nil
	case errors.Is(err, errNoField):
		err = fmt.Errorf("%w field: there is none of that name that can be set", ErrInvalid)
	}
	return &Refusal{Field: path, Err: err}
}

// set sets the field with a path in v, a struct with these fields.
func (fields structFields) set(s *Setter, v reflect.Value, path []string, text string) error {
	i := slices.IndexFunc(fields, func(f structField) bool {
		return f.name == path[0] || f.Alias != "" && f.Alias == path[0]
	})
	if i < 0 || fields[i].Kind == KindTime { // SetDiscoverable sets the only time
		return errNoField
	}
	f := &fields[i]
	v, path = v.FieldByIndex(f.index), path[1:]
	switch {
	case len(path) == 0 && text == "":
		f.unset(v)
		return nil
	case f.group == nil && v.Kind() != reflect.Map:
		if len(path) > 0 {
			return errNoField
		}
		return f.parseValue(v, text)
	case len(path) == 0:
		return errNoField
	case v.Kind() == reflect.Map:
		return f.setKey(s, v, path, text)
	case v.Kind() == reflect.Struct:
		return f.group.set(s, v, path, text)
	}
	return f.setItem(s, v, path, text)
}

// unset clears v. Secrets become empty, not nil, which in an Edit would keep the present ones.
func (f *structField) unset(v reflect.Value) {
	v.SetZero()
	if f.Secret {
		v.Set(reflect.ValueOf(Secret{}))
	}
	if v.Kind() == reflect.Struct {
		for i := range f.group {
			f.group[i].unset(v.FieldByIndex(f.group[i].index))
		}
	}
}

// setKey sets or deletes a key in a copy of the map v, or in v itself if s has made it.
func (f *structField) setKey(s *Setter, v reflect.Value, path []string, text string) error {
	if len(path) > 1 {
		return errNoField
	}
	var value reflect.Value // the zero Value deletes
	if text != "" {
		value = reflect.New(v.Type().Elem()).Elem()
		if err := cmp.Or(f.parseValue(value, text), f.checkGrowth(v.Len())); err != nil {
			return err
		}
	}
	if !s.copies[v.UnsafePointer()] {
		v.Set(cloneMap(v))
		if s.copies == nil {
			s.copies = map[any]bool{}
		}
		s.copies[v.UnsafePointer()] = true
	}
	v.SetMapIndex(reflect.ValueOf(path[0]), value)
	return nil
}

// checkGrowth refuses more items for a map or a list of structs that has more than twice its limit, which leaves room
// to set new items before the old ones are unset. The exact limit is checked with the whole object.
func (f *structField) checkGrowth(items int) error {
	if limit := cmp.Or(f.maxItems, MaxBaseline); items > 2*limit {
		return fmt.Errorf("%w %s: too many, at most %d; set fewer", ErrInvalid, f.name, limit)
	}
	return nil
}

// setItem sets a field of the item named path[0] in a copy of the list v, and adds the item if there is none. Without a
// field it removes the item.
func (f *structField) setItem(s *Setter, v reflect.Value, path []string, text string) error {
	if len(path) == 1 && text != "" {
		return errNoField
	}
	all := reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()+1), v)
	at := 0
	for at < all.Len() && all.Index(at).Field(0).String() != path[0] {
		at++
	}
	found := at < all.Len()
	if !found {
		if err := f.checkGrowth(at); err != nil && text != "" {
			return err
		}
		item := reflect.New(v.Type().Elem()).Elem()
		item.Field(0).SetString(path[0])
		all = reflect.Append(all, item)
	}
	if len(path) == 1 {
		all = reflect.AppendSlice(all.Slice(0, at), all.Slice(at+1, all.Len()))
	} else if err := f.group.set(s, all.Index(at), path[1:], text); err != nil {
		return err
	}
	if found || text != "" {
		v.Set(all)
	}
	return nil
}

// CopyField gives o the value that an object of the same kind has at a path of Values, secrets included, or none. Of a resource, it
// copies all. If from lacks the interface, disk or filesystem that the path leads to, o has none afterwards.
func (o Object) CopyField(from Object, path string) {
	switch {
	case o.Node != nil:
		nodeFields.copy(reflect.ValueOf(o.Node).Elem(), reflect.ValueOf(from.Node).Elem(), splitPath(path))
		o.Node.markZero(path, slices.Contains(from.Node.Zeros, path))
	case o.Profile != nil:
		profileFields.copy(reflect.ValueOf(o.Profile).Elem(), reflect.ValueOf(from.Profile).Elem(), splitPath(path))
		o.Profile.markZero(path, slices.Contains(from.Profile.Zeros, path))
	}
}

// copy copies the field with a path between structs with these fields. Memory that to shares is not modified.
func (fields structFields) copy(to, from reflect.Value, path []string) {
	f := fields.named(path[0])
	to, from = to.FieldByIndex(f.index), from.FieldByIndex(f.index)
	if f.group == nil && to.Kind() != reflect.Map {
		to.Set(from)
		return
	} else if to.Kind() == reflect.Struct {
		f.group.copy(to, from, path[1:])
		return
	}
	name := path[1]
	if unquoted, err := strconv.Unquote(name); err == nil {
		name = unquoted
	}
	if to.Kind() == reflect.Map {
		all := cloneMap(to)
		all.SetMapIndex(reflect.ValueOf(name), from.MapIndex(reflect.ValueOf(name))) // which deletes what from lacks
		to.Set(all)
		return
	}
	all, item := reflect.MakeSlice(to.Type(), 0, to.Len()+1), reflect.New(to.Type().Elem()).Elem()
	item.Field(0).SetString(name)
	for i := range to.Len() {
		if to.Index(i).Field(0).String() == name {
			item.Set(to.Index(i))
		} else {
			all = reflect.Append(all, to.Index(i))
		}
	}
	for i := range from.Len() {
		if from.Index(i).Field(0).String() == name {
			f.group.copy(item, from.Index(i), path[2:])
			all = reflect.Append(all, item)
		}
	}
	to.Set(all)
}

// cloneMap returns a shallow copy of a map. The copy is never nil.
func cloneMap(m reflect.Value) reflect.Value {
	if texts, _ := m.Interface().(map[string]string); texts != nil { // this is faster, and a BIOS has thousands of keys
		return reflect.ValueOf(maps.Clone(texts))
	}
	all := reflect.MakeMap(m.Type())
	for key, value := range m.Seq2() {
		all.SetMapIndex(key, value)
	}
	return all
}

// unshare replaces all pointers, lists and maps in v, a struct with these fields, with copies.
func (fields structFields) unshare(v reflect.Value) {
	for i := range fields {
		f := &fields[i]
		switch v := v.FieldByIndex(f.index); {
		case v.Kind() == reflect.Struct:
			f.group.unshare(v)
		case v.Kind() == reflect.Pointer && !v.IsNil():
			v.Set(reflect.ValueOf(new(v.Elem().Bool()))) // kindOf knows no other pointer
		case v.Kind() == reflect.Map && !v.IsNil():
			v.Set(cloneMap(v))
		case v.Kind() == reflect.Slice && !v.IsNil():
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
			for at := range v.Len() {
				f.group.unshare(v.Index(at))
			}
		}
	}
}

// parseValue sets v to the value that text, which is not empty, stands for. On error v is as before.
func (f *structField) parseValue(v reflect.Value, text string) error {
	parsed := reflect.New(v.Type())
	var err error
	switch to := parsed.Interface().(type) {
	case *Secret:
		*to = Secret(text)
	case *Resource:
		*to, err = ParseResource([]byte(text))
	case **bool:
		*to, err = parseBool(text)
	case *bool:
		var is *bool
		if is, err = parseBool(text); err == nil {
			*to = *is
		}
	case *[]string:
		if *to = SplitList(text); f.lines {
			*to = strings.Split(text, "\n")
		}
	case *netip.Addr:
		*to, err = ParseAddress(f.Path, text)
	case *[]netip.Addr:
		for word := range strings.FieldsSeq(text) {
			a, wrong := ParseAddress(f.Path, word)
			*to, err = append(*to, a), errors.Join(err, wrong)
		}
	case *netip.Prefix:
		if *to, err = netip.ParsePrefix(text); err != nil {
			err = fmt.Errorf("%w subnet %.60q: want a prefix such as 10.1.0.0/16 or fd00:1::/64", ErrInvalid, text)
		}
	case *Netmask:
		*to, err = ParseNetmask(text)
	case *RootMode:
		*to, err = ParseRootMode(text)
	case *ImageHash:
		*to, err = ParseImageHash(text)
	case *Rate:
		*to, err = ParseRate(text)
	case interface{ UnmarshalText([]byte) error }: // a MAC, an ImageRef or a Range
		err = to.UnmarshalText([]byte(text))
	default:
		if v.Kind() == reflect.String {
			parsed.Elem().SetString(text)
			break
		}
		n, wrong := strconv.ParseInt(text, 10, 64)
		if wrong != nil || v.OverflowInt(n) {
			return fmt.Errorf("%w number %.40q: want decimal digits", ErrInvalid, text)
		}
		parsed.Elem().SetInt(n)
	}
	if err == nil {
		v.Set(parsed.Elem())
	}
	return err
}

func parseBool(s string) (*bool, error) {
	var is bool
	switch strings.ToLower(s) {
	case "true", "yes", "on", "1":
		is = true
	case "false", "no", "off", "0":
	default:
		return nil, fmt.Errorf("%w value %.40q: want true or false", ErrInvalid, s)
	}
	return &is, nil
}

// normalize gives v, a struct with these fields, the one form that all structs with the same values have: lists of structs
// are sorted by name, and empty lists and maps are nil. Secrets stay as they are, since an empty one has a meaning.
func (fields structFields) normalize(v reflect.Value) {
	for i := range fields {
		f := &fields[i]
		v := v.FieldByIndex(f.index)
		switch kind := v.Kind(); {
		case f.Secret:
		case (kind == reflect.Slice || kind == reflect.Map) && v.Len() == 0:
			v.SetZero()
		case f.group == nil:
		case kind == reflect.Struct:
			f.group.normalize(v)
		default:
			if v.Len() > 1 {
				v.Set(reflect.Append(reflect.MakeSlice(v.Type(), 0, v.Len()), sortedByName(v)...))
			}
			for at := range v.Len() {
				f.group.normalize(v.Index(at))
			}
		}
	}
}

// normalize gives s the one form that all settings with the same values have. Memory that s shares is modified.
func (s *Settings) normalize() {
	settingFields.normalize(reflect.ValueOf(s).Elem())
	s.normalizeZeros()
}

// same reports whether two normalized nodes have the same values, whenever they were written and whether or not they are
// discoverable.
func (n *Node) same(other *Node) bool {
	return n.Comment == other.Comment && slices.Equal(n.Profiles, other.Profiles) && n.AssetKey == other.AssetKey &&
		n.UUID == other.UUID && reflect.DeepEqual(&n.Settings, &other.Settings)
}

// same reports whether two normalized profiles have the same values, whenever they were written.
func (p *Profile) same(other *Profile) bool {
	return p.Comment == other.Comment && slices.Equal(p.Profiles, other.Profiles) && reflect.DeepEqual(&p.Settings, &other.Settings)
}

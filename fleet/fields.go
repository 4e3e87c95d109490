package fleet

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Field is one setting of a node or profile. Fields is the one source of their names: those of YAML, flags, columns,
// differences and messages.
//
// Fields are defined by the tags of Node, Settings and the structs within. A list of structs is keyed by the first
// field of these.
//
//	json      the field's name
//	warewulf  its name in Warewulf's nodes.conf
//	doc       its documentation
//	since     the format that brought it; see Format
//	needs     refresh or reboot
//	applied   the test that observes its effect
//	field     what is special: node-only, negatable, lines for a list of lines, or - for what is no setting
//	values    the only valid words, separated by commas
//	check     the rule for any other value: name, label, word, path, text, command, count, port or duration=LONGEST
//	max       the most items of a list or map
//	suggest   words that completion and the dashboard offer, if it has no tag "values"
//	default   a value with the same effect as none, so that a change between the two needs no reboot
//	heading   its section in the help and the reference: a key of fieldHeadings in cmd/samara
//	redact    for free text: command if support bundles must hide it, or none if it may be published
type Field struct {
	Path     string    // in JSON, with "*" for a name that users choose: "bmc.user", "interfaces.*.mac", "tags.*"
	Warewulf string    // the same in Warewulf's nodes.conf; "" if that has no such field
	Alias    string    // another name that is accepted for Path and shown nowhere; "" for none
	Kind     FieldKind // the type of its value
	Needs    Needs     // what makes a change effective on a running node
	Applied  string    // the function in our tests that observes its effect
	Secret   bool      // it can be written and not read
	NodeOnly bool      // a profile cannot have it
	Doc      string    // one line without a full stop

	negatable bool // "~word" removes a word that profiles have
	lines     bool // the list's items are lines, not words
}

// A FieldKind is the type of a field's value.
type FieldKind string

// The kinds, and how their values are written as text.
const (
	KindText    FieldKind = "text"    // as it is
	KindNumber  FieldKind = "number"  // decimal
	KindBool    FieldKind = "bool"    // true or false
	KindList    FieldKind = "list"    // words separated by blanks; see SplitList
	KindAddress FieldKind = "address" // as net/netip writes it
	KindNetmask FieldKind = "netmask" // 255.255.255.0
	KindRate    FieldKind = "rate"    // 100MB
	KindMAC     FieldKind = "mac"     // 52:54:00:12:34:56
	KindImage   FieldKind = "image"   // NAME or NAME:VERSION
	KindTime    FieldKind = "time"    // RFC 3339
	KindValue   FieldKind = "value"   // JSON
)

// Needs is what makes a change effective on a running node.
type Needs int

// The needs, in ascending order.
const (
	NeedsNothing Needs = iota // effective at once
	NeedsRefresh              // the node refreshes its runtime overlays
	NeedsReboot               // the node reboots
)

// String returns "nothing", "refresh" or "reboot".
func (n Needs) String() string {
	switch n {
	case NeedsRefresh:
		return "refresh"
	case NeedsReboot:
		return "reboot"
	}
	return "nothing"
}

// MarshalText writes the form of String.
func (n Needs) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// UnmarshalText reads what MarshalText writes.
func (n *Needs) UnmarshalText(b []byte) error {
	for _, one := range []Needs{NeedsNothing, NeedsRefresh, NeedsReboot} {
		if one.String() == string(b) {
			*n = one
			return nil
		}
	}
	return fmt.Errorf("%w need %.20q", ErrInvalid, b)
}

// A structField is a struct field that holds a Field, or a group of fields.
type structField struct {
	Field              // the Kind of a group is ""
	index []int        // for reflect.Value.FieldByIndex
	name  string       // in JSON
	group structFields // of a struct, or of the structs in a list

	words    []string // the tag "values"
	rule     string   // the tag "check"
	maxItems int      // the tag "max"
}

type structFields []structField

// named returns the field with a name in JSON, or nil.
func (fields structFields) named(name string) *structField {
	for i := range fields {
		if fields[i].name == name {
			return &fields[i]
		}
	}
	return nil
}

var (
	nodeFields    = fieldsOf(reflect.TypeFor[Node](), Field{})
	profileFields = fieldsOf(reflect.TypeFor[Profile](), Field{})
	networkFields = fieldsOf(reflect.TypeFor[Network](), Field{})
	clusterFields = fieldsOf(reflect.TypeFor[ClusterSettings](), Field{})
	overlayFields = fieldsOf(reflect.TypeFor[Overlay](), Field{})
	settingFields = fieldsOf(reflect.TypeFor[Settings](), Field{})
)

// fieldAliases are the names that fields had before the first release, by path.
var fieldAliases = map[string]string{"seed_after_boot": "reseed"}

// fieldsOf returns the fields of a struct type, which stand below above.
func fieldsOf(t reflect.Type, above Field) structFields {
	below := func(path, name string) string {
		if path == "" || name == "" {
			return name
		}
		return path + "." + name
	}
	var all structFields
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		kind, doc := kindOf(f.Type), f.Tag.Get("doc")
		if f.Anonymous || kind != "" && doc == "" || f.Tag.Get("field") == "-" { // such as names and revisions
			continue
		}
		s := structField{index: f.Index, name: name, Field: Field{
			Path: below(above.Path, name), Warewulf: below(above.Warewulf, f.Tag.Get("warewulf")), Kind: kind, Doc: doc, Applied: f.Tag.Get("applied"), Secret: f.Type == reflect.TypeFor[Secret](),
		}}
		s.Alias = fieldAliases[s.Path]
		s.words = strings.FieldsFunc(f.Tag.Get("values"), func(r rune) bool { return r == ',' })
		s.rule = f.Tag.Get("check")
		s.maxItems, _ = strconv.Atoi(f.Tag.Get("max")) // 0 without the tag
		switch f.Tag.Get("needs") {
		case "refresh":
			s.Needs = NeedsRefresh
		case "reboot":
			s.Needs = NeedsReboot
		}
		special := strings.Split(f.Tag.Get("field"), ",")
		s.NodeOnly, s.negatable, s.lines = slices.Contains(special, "node-only"), slices.Contains(special, "negatable"), slices.Contains(special, "lines")
		if f.Type.Kind() == reflect.Map || f.Type.Kind() == reflect.Slice && kind == "" {
			s.Path += ".*"
			if s.Warewulf != "" {
				s.Warewulf += ".*"
			}
		}
		if kind == "" {
			if f.Type.Kind() == reflect.Slice {
				f.Type = f.Type.Elem()
			}
			s.group = fieldsOf(f.Type, s.Field)
		}
		all = append(all, s)
	}
	return all
}

// kindOf returns the kind of values of a type, or "" if it is a group of fields.
func kindOf(t reflect.Type) FieldKind {
	switch t {
	case reflect.TypeFor[netip.Addr]():
		return KindAddress
	case reflect.TypeFor[Netmask]():
		return KindNetmask
	case reflect.TypeFor[Rate]():
		return KindRate
	case reflect.TypeFor[MAC]():
		return KindMAC
	case reflect.TypeFor[ImageRef]():
		return KindImage
	case reflect.TypeFor[time.Time]():
		return KindTime
	case reflect.TypeFor[*bool](), reflect.TypeFor[bool]():
		return KindBool
	case reflect.TypeFor[[]string](), reflect.TypeFor[[]netip.Addr]():
		return KindList
	case reflect.TypeFor[map[string]Resource]():
		return KindValue
	case reflect.TypeFor[map[string]string](), reflect.TypeFor[Secret](), reflect.TypeFor[netip.Prefix](), reflect.TypeFor[Range](), reflect.TypeFor[Digest](), reflect.TypeFor[Permissions]():
		return KindText
	}
	switch t.Kind() {
	case reflect.String:
		return KindText
	case reflect.Int, reflect.Int64, reflect.Uint64:
		return KindNumber
	}
	return ""
}

// Fields returns the fields of nodes and profiles, in the order in which they are shown.
func Fields() []Field {
	var all []Field
	var add func(structFields)
	add = func(fields structFields) {
		for _, f := range fields {
			if f.group == nil {
				all = append(all, f.Field)
			}
			add(f.group)
		}
	}
	add(nodeFields)
	return all
}

// FieldByPath returns the field with a path that Values, Explain or FieldPath returned; false if there is none.
func FieldByPath(path string) (Field, bool) {
	names := splitPath(path)
	fields := nodeFields
	for at := 0; at < len(names); at++ {
		f := fields.named(names[at])
		if f == nil {
			break
		}
		keyed := strings.HasSuffix(f.Path, "*")
		if keyed {
			at++ // the name that a user chose
		}
		if f.group == nil {
			return f.Field, at == len(names)-1 || keyed && f.Kind == KindValue && at < len(names)
		}
		fields = f.group
	}
	return Field{}, false
}

// NotApplied is how messages describe what is stored without an effect, if nothing switches it on. No field of this
// release is like that.
const NotApplied = "stored, not applied by this release"

// UnappliedPart returns the part of a node with a field that waits to be switched on, or that another DHCP server
// decides: the field's path, such as "bmc.vlan", or "disks", of which nothing is applied; "" if the field is applied.
// n has the settings of its profiles, or is a profile's. The path is one that Values yields.
func (s State) UnappliedPart(n Settings, path string) string {
	f, _ := FieldByPath(path)
	names := splitPath(path)
	switch {
	case !s.DisksEnabled() && awaitsDisks(f.Path, n):
		if names[0] == "filesystems" { // which are mounted in any case
			return path
		}
		return names[0]
	case f.Path == "bmc.write" && isOn(n.BMC.Write) && !s.WritesBMCs(),
		(f.Path == "bmc.vlan" || f.Path == "bmc.channel") && !s.WritesBMC(n),
		f.Path == "switch_port" && s.SwitchPorts() == SwitchPortsOff:
		return path
	case f.Path != "interfaces.*.netmask" && f.Path != "interfaces.*.gateway" && f.Path != "interfaces.*.mtu":
		return ""
	}
	boot := s.BootInterfaces(n) // which the agent configures by DHCP; overlays configure the others
	if at := slices.IndexFunc(boot, func(i Interface) bool { return pathKey(i.Name) == names[1] }); at >= 0 {
		if network, _ := s.NetworkOfInterface(boot[at]); network.DHCP == DHCPProxy && !network.IsIPv6() {
			return path // another server sends these three
		}
	}
	return ""
}

// InterfacePath returns the path of a field with the name of an interface in the place of that of its kernel device, since people
// use both. A path that names an interface, or neither, stays as it is.
func (s Settings) InterfacePath(path string) string {
	names := splitPath(path)
	if len(names) < 2 || names[0] != "interfaces" || slices.ContainsFunc(s.Interfaces, func(i Interface) bool { return pathKey(i.Name) == names[1] }) {
		return path
	}
	for _, i := range s.Interfaces {
		if i.Device != "" && pathKey(i.Device) == names[1] {
			names[1] = pathKey(i.Name)
		}
	}
	return strings.Join(names, ".")
}

// FieldPath returns the path of a field with names in the place of "*", in order.
func FieldPath(f Field, names ...string) string {
	path := f.Path
	var b strings.Builder
	for _, name := range names {
		before, after, found := strings.Cut(path, "*")
		if !found {
			break
		}
		b.WriteString(before + pathKey(name))
		path = after
	}
	return b.String() + path
}

// pathKey returns a name as it stands in the path of a field: in quotes if it could be taken for something else.
func pathKey(name string) string {
	if name == "" || strings.ContainsAny(name, ". \"") {
		return strconv.Quote(name)
	}
	return name
}

// splitPath splits a path at its dots, but for those in quotes.
func splitPath(path string) []string {
	var names []string
	quoted := false
	from := 0
	for at := 0; at < len(path); at++ {
		switch {
		case quoted && path[at] == '\\':
			at++
		case path[at] == '"':
			quoted = !quoted
		case path[at] == '.' && !quoted:
			names = append(names, path[from:at])
			from = at + 1
		}
	}
	return append(names, path[from:])
}

package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// Encode writes d as one document that Parse reads back, with objects and names sorted. In the place of a secret it writes a
// comment. Equal Documents give equal bytes.
//
// It writes lines itself, since nodes of the YAML library would take many times the memory of a large cluster's text, and since
// quote keeps text from being read as something else by any version of YAML.
func Encode(w io.Writer, d Documents) error {
	s, err := newSchema()
	if err != nil {
		return err
	}
	d.Nodes, d.Profiles, d.Networks = slices.Clone(d.Nodes), slices.Clone(d.Profiles), slices.Clone(d.Networks)
	d.sort()
	e := &encoder{}
	e.below("nodeprofiles:", func() {
		for i := range d.Profiles {
			e.zeros = d.Profiles[i].Zeros
			e.object(d.Profiles[i].Name, s.profile, reflect.ValueOf(&d.Profiles[i]).Elem())
		}
	})
	e.below("nodes:", func() {
		for i := range d.Nodes {
			e.zeros = d.Nodes[i].Zeros
			e.object(d.Nodes[i].Name, s.node, reflect.ValueOf(&d.Nodes[i]).Elem())
		}
	})
	e.zeros = nil
	e.below("networks:", func() {
		for i := range d.Networks {
			e.object(d.Networks[i].Name, s.network, reflect.ValueOf(&d.Networks[i]).Elem())
		}
	})
	if d.Cluster != nil {
		e.object("cluster", s.cluster, reflect.ValueOf(d.Cluster).Elem())
	}
	if e.Len() == 0 {
		e.line("nodes: {}")
	}
	_, err = w.Write(e.Bytes())
	return err
}

// An encoder writes lines of YAML.
type encoder struct {
	bytes.Buffer
	depth int
	zeros []string // of the object that is written: see fleet.Settings
	names []string // of the interface, disk and so on that is written, from the outermost on
}

// isSetToZero reports whether a field of the object that is written is set to 0.
func (e *encoder) isSetToZero(f *fieldSchema) bool {
	return len(e.zeros) > 0 && slices.Contains(e.zeros, fleet.FieldPath(fleet.Field{Path: f.path}, e.names...))
}

func (e *encoder) line(text string) {
	for range e.depth {
		e.WriteString("  ")
	}
	e.WriteString(text)
	e.WriteByte('\n')
}

// object writes an object, be it empty, with its name as the key.
func (e *encoder) object(name string, g *mappingSchema, object reflect.Value) {
	if !e.below(quote(name)+":", func() { e.mapping(g, object) }) {
		e.line(quote(name) + ": {}")
	}
}

// below writes a line, and indented below it what write writes. If that is nothing, it writes neither and returns false.
func (e *encoder) below(line string, write func()) bool {
	before := e.Len()
	e.line(line)
	body := e.Len()
	e.depth++
	write()
	e.depth--
	if e.Len() == body {
		e.Truncate(before)
		return false
	}
	return true
}

// mapping writes the keys of m that are set in object.
func (e *encoder) mapping(m *mappingSchema, object reflect.Value) {
	for _, k := range m.keys {
		if k.mapping != nil {
			e.below(quote(k.name)+":", func() { e.mapping(k.mapping, object) })
		}
		if k.field != nil {
			e.field(k, object.FieldByIndex(k.field.index))
		}
	}
	if m.named != nil {
		e.named(m.named, object.FieldByIndex(m.named.index))
	}
}

func (e *encoder) field(k *keySchema, v reflect.Value) {
	key := quote(k.name) + ":"
	c := k.field.codec
	switch {
	case v.IsZero() && !e.isSetToZero(k.field):
	case c.list != nil:
		e.below(key, func() {
			for _, item := range c.list(v) {
				e.line("- " + item)
			}
		})
	case c.secret && v.Len() > 0:
		e.line(fmt.Sprintf("# %s is set; it is not shown", k.name))
	default:
		e.line(key + " " + c.text(v))
	}
}

// named writes values with names that users chose.
func (e *encoder) named(s *namedSchema, v reflect.Value) {
	if s.item != nil {
		for _, item := range sortedItems(v) {
			e.names = append(e.names, nameOf(item))
			e.object(nameOf(item), s.mapping, item)
			e.names = e.names[:len(e.names)-1]
		}
		return
	}
	if resources, ok := v.Interface().(map[string]fleet.Resource); ok {
		for _, name := range slices.Sorted(maps.Keys(resources)) {
			e.value(quote(name)+":", decodeJSON(string(resources[name])))
		}
		return
	}
	names := v.MapKeys()
	slices.SortFunc(names, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
	for _, name := range names {
		e.line(quote(name.String()) + ": " + s.field.codec.text(v.MapIndex(name)))
	}
}

// value writes a value of JSON after lead, which is a key with its colon or the dash of an item.
func (e *encoder) value(lead string, v any) {
	switch v := v.(type) {
	case map[string]any:
		if len(v) == 0 {
			e.line(lead + " {}")
			return
		}
		e.nested(lead, func() {
			for _, key := range slices.Sorted(maps.Keys(v)) {
				e.value(quote(key)+":", v[key])
			}
		})
	case []any:
		if len(v) == 0 {
			e.line(lead + " []")
			return
		}
		e.nested(lead, func() {
			for _, item := range v {
				e.value("-", item)
			}
		})
	case string:
		e.line(lead + " " + quote(v))
	case nil:
		e.line(lead + " null")
	default:
		e.line(fmt.Sprintf("%s %v", lead, v)) // a bool or a json.Number
	}
}

// nested writes the lines of a collection below lead. The first line of a list's item stands behind its dash.
func (e *encoder) nested(lead string, write func()) {
	before := e.Len()
	e.below(lead, write)
	if lead == "-" {
		_, body, _ := strings.Cut(string(e.Bytes()[before:]), "\n")
		e.Truncate(before + 2*e.depth)
		e.WriteString("- " + body[2*(e.depth+1):])
	}
}

// decodeJSON returns the value of a resource, its numbers as they are written.
func decodeJSON(text string) any {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		return nil // there is no such Resource but a conversion from a string
	}
	return v
}

// quote returns s as a scalar that is text in both YAML 1.1 and 1.2: as it is if that is safe, else in double quotes.
func quote(s string) string {
	if isPlain(s) {
		return s
	}
	var b strings.Builder
	b.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteByte('\\')
			b.WriteRune(r)
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		case r < ' ' || r >= 0x7f && r <= 0xa0:
			fmt.Fprintf(&b, `\x%02x`, r)
		case r == 0x2028 || r == 0x2029 || r == 0xfeff || r == 0xfffe || r == 0xffff:
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
	}
	b.WriteByte('"')
	return b.String()
}

// isPlain reports whether s can stand without quotes.
func isPlain(s string) bool {
	if s == "" || len(s) > 200 {
		return false
	}
	for i := range len(s) {
		c := s[i]
		if !isLetter(c) && !isDigit(c) && strings.IndexByte("_-./+=,@:~%() ", c) < 0 {
			return false
		}
		if (c == ':' || c == ' ') && (i+1 == len(s) || s[i+1] == ' ') {
			return false
		}
	}
	switch c := s[0]; {
	case isLetter(c):
		return !isWord(strings.ToLower(s))
	case c == '/', c == '_':
		return len(s) > 1
	case c == '~':
		return len(s) > 1 && isLetter(s[1])
	case isDigit(c):
		return strings.Count(s, ".") > 1 && !strings.Contains(s, ":")
	}
	return false
}

// isWord reports whether s is a null or a bool in some version of YAML.
func isWord(s string) bool {
	switch s {
	case "null", "true", "false", "yes", "no", "on", "off", "y", "n":
		return true
	}
	return false
}

func isLetter(c byte) bool { return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' }

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

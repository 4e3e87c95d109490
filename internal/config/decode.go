package config

import (
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
)

// pairs yields the keys of a mapping and their values: first its own, then those of "<<" that it does not have itself. Two keys
// with the same canonical form are an error.
func (p *parser) pairs(n *yaml.Node, canonical func(key string) string) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(key, value *yaml.Node) bool) {
		seen := make(map[string]*yaml.Node, len(n.Content)/2)
		mappings := []*yaml.Node{n}
		for len(mappings) > 0 {
			m := mappings[0]
			mappings = mappings[1:]
			var merged []*yaml.Node
			for i := 0; i < len(m.Content); i += 2 {
				key, value := m.Content[i], m.Content[i+1]
				if IsMerge(key) {
					merged = append(merged, p.mergedMappings(value)...)
					continue
				}
				name := canonical(key.Value)
				if first, again := seen[name]; again {
					if m == n {
						p.addError(key, fmt.Sprintf("key %s repeats %s in line %d; keep one", describe(key), describe(first), first.Line), "")
					}
					continue
				}
				seen[name] = key
				if !yield(key, value) {
					return
				}
			}
			mappings = append(merged, mappings...)
		}
	}
}

// sameKey is the canonical form of keys that users choose.
func sameKey(key string) string { return key }

// mergedMappings returns the mappings in a value of "<<".
func (p *parser) mergedMappings(value *yaml.Node) []*yaml.Node {
	mappings := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		mappings = slices.Clone(value.Content)
	}
	for _, n := range mappings {
		if n.Kind != yaml.MappingNode {
			p.addError(n, fmt.Sprintf("%s where << wants a mapping, or a list of mappings", describe(n)), "")
			return nil
		}
	}
	return mappings
}

// wantMapping reports whether n is a mapping, and adds an error if it is neither that nor null.
func (p *parser) wantMapping(n *yaml.Node) bool {
	if n.Kind != yaml.MappingNode && !isNull(n) {
		p.addError(n, fmt.Sprintf("%s where a mapping is wanted", describe(n)), "")
	}
	return n.Kind == yaml.MappingNode
}

// readMapping reads a mapping into object.
func (p *parser) readMapping(m *mappingSchema, n *yaml.Node, object reflect.Value) {
	if !p.wantMapping(n) {
		return
	}
	for key, value := range p.pairs(n, m.canonical) {
		if p.errors.full() {
			return
		}
		k, known := m.byKey[normalKey(key.Value)]
		switch {
		case known:
			p.readKey(k, key, value, object)
		case m.named != nil:
			p.readNamed(m.named, key, value, object)
		case normalKey(key.Value) == "ipxe_template" && value.Value == "localdisk": // an image could erase that disk
			p.addError(key, "Samara has no template localdisk; write local_boot: true in its place", "")
		case normalKey(key.Value) == "ipxe_template":
			p.addWarning(key, describe(key)+" has no effect: Samara writes boot scripts itself")
		default:
			p.addError(key, fmt.Sprintf("unknown key %s", describe(key)), p.schema.suggest(p.keyPath[0], m, key.Value))
		}
	}
	if m.named != nil && m.named.item != nil {
		if list := object.FieldByIndex(m.named.index); list.Len() > 1 {
			list.Set(reflect.Append(reflect.MakeSlice(list.Type(), 0, list.Len()), sortedItems(list)...))
		}
	}
}

func (p *parser) readKey(k *keySchema, key, value *yaml.Node, object reflect.Value) {
	defer p.enter(key.Value)()
	switch {
	case k.mapping != nil:
		p.readMapping(k.mapping, value, object)
	case k.field == nil:
		p.addError(key, "a profile cannot have it, each node has its own", "")
	case k.field.path == "discover" && slices.Contains([]string{"true", "yes"}, strings.ToLower(value.Value)): // as Warewulf has it
		p.addWarning(key, "no effect: nodes wait for unknown machines for a limited time; samara node discover NODES")
	default:
		p.readField(k.field, key, value, object.FieldByIndex(k.field.index))
	}
}

func (p *parser) readField(f *fieldSchema, key, value *yaml.Node, v reflect.Value) {
	if !v.IsZero() { // such as by kernel_version and by kernel: {version: …}
		p.addError(key, "another key sets this already; keep one", "")
		return
	}
	p.recordPosition(f.path, key)
	if isNull(value) || value.Kind == yaml.ScalarNode && value.Value == "" && !f.codec.secret {
		return
	}
	if err := f.codec.read(value, v); err != nil {
		p.addError(value, err.Error(), "")
	} else if v.CanInt() && v.Int() == 0 {
		p.zeros = append(p.zeros, fleet.FieldPath(fleet.Field{Path: f.path}, p.names...))
	}
	if f.path == "raid.*.level" && (v.String() == "0" || v.String() == "1") { // as mdadm takes it
		v.SetString("raid" + v.String())
	}
}

// readNamed reads a value with a name that a user chose.
func (p *parser) readNamed(s *namedSchema, key, value *yaml.Node, object reflect.Value) {
	defer p.enter(key.Value)()
	p.names = append(p.names, key.Value)
	defer func() { p.names = p.names[:len(p.names)-1] }()
	if key.Value == "" {
		p.addError(key, "a name is wanted here", "")
		return
	}
	at := object.FieldByIndex(s.index)
	if s.item != nil {
		item := reflect.New(s.item).Elem()
		item.Field(0).SetString(key.Value)
		p.readMapping(s.mapping, value, item)
		at.Set(reflect.Append(at, item))
		return
	}
	if at.IsNil() {
		at.Set(reflect.MakeMap(at.Type()))
	}
	p.recordPosition(s.field.path, key)
	v := reflect.New(at.Type().Elem()).Elem()
	if err := s.field.codec.read(value, v); err != nil {
		p.addError(value, err.Error(), "")
		return
	}
	at.SetMapIndex(reflect.ValueOf(key.Value), v)
}

// recordPosition records where a field of the present object is defined. Its path has "*" for each of p.names.
func (p *parser) recordPosition(path string, key *yaml.Node) {
	if p.quiet {
		return
	}
	f := fieldPosition{pattern: path, line: int32(key.Line), column: int32(key.Column)}
	copy(f.names[:], p.names)
	p.location.fields = append(p.location.fields, f)
}

// sortedItems returns the structs in a list, sorted by name.
func sortedItems(list reflect.Value) []reflect.Value {
	items := make([]reflect.Value, list.Len())
	for i := range items {
		items[i] = list.Index(i)
	}
	slices.SortStableFunc(items, func(a, b reflect.Value) int { return strings.Compare(nameOf(a), nameOf(b)) })
	return items
}

func nameOf(item reflect.Value) string { return item.Field(0).String() }

package warewulf

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

// A value is a scalar of a file, or a list of them joined by commas. The zero value is a key that is not there.
type value struct {
	text string
	line int
}

// isTrue reports whether v is a word for true in YAML 1.1 or in Warewulf's commands.
func (v value) isTrue() bool {
	return slices.Contains([]string{"true", "yes", "y", "on", "1"}, strings.ToLower(v.text))
}

// isFalse reports whether v is set, and to something else than true.
func (v value) isFalse() bool { return v.text != "" && !v.isTrue() }

// A dropper is a struct of a file with keys that have no counterpart in Samara. Each of them becomes a finding, as does
// every key that is neither here nor a field of the struct. So no key of a file is passed over in silence.
type dropper interface {
	// dropped returns the reason for each key. A key that is also a field is read, too.
	dropped() map[string]string
}

// A decoder reads a YAML file into the structs of this package. What it cannot read becomes a finding.
type decoder struct {
	file string
	*migrate.Report
	of           fleet.Ref // the node or profile that is being read, with its name in the file
	older, newer bool      // whether the file has spellings of former releases, or present ones where these differ

	dropped  map[string][]fileKey // outside nodes and profiles, by reason
	document *yaml.Node           // nil if the file is empty
}

// readFile decodes d.file. The error names the file.
func (d *decoder) readFile(to any) error {
	text, err := textfile.Load(d.file, config.MaxSize)
	if err != nil {
		return err
	}
	if text.Note != "" {
		d.Add(migrate.Changed, d.file, 0, fleet.Ref{}, "", text.Note)
	}
	return d.decode([]byte(text.Content), to)
}

// decode reads a file of one document. The error says where its syntax is wrong.
func (d *decoder) decode(data []byte, to any) error {
	docs, err := config.ParseYAML(data)
	switch {
	case err != nil:
		return fmt.Errorf("%s:%w", d.file, err) // a config.SyntaxError begins with its line
	case len(docs) == 0:
		return nil
	}
	d.document, d.dropped = docs[0], map[string][]fileKey{}
	d.read(docs[0], reflect.ValueOf(to).Elem(), "")
	for _, doc := range docs[1:] {
		if doc.Tag != "!!null" {
			d.note(doc.Line, "", "a further YAML document, which Warewulf does not read either")
		}
	}
	for reason, keys := range d.dropped {
		slices.SortFunc(keys, func(a, b fileKey) int { return cmp.Or(a.line-b.line, cmp.Compare(a.path, b.path)) })
		paths := make([]string, len(keys))
		for i, key := range keys {
			paths[i] = key.path
		}
		d.note(keys[0].line, strings.Join(paths, ", "), reason)
	}
	return nil
}

// read sets what to does not have yet: newer spellings are read first. path is that of n in the file.
func (d *decoder) read(n *yaml.Node, to reflect.Value, path string) {
	isNull := n.Kind == yaml.ScalarNode && n.Tag == "!!null"
	switch v := to.Addr().Interface().(type) {
	case **yaml.Node:
		*v = n
		return
	case *value:
		switch {
		case v.line != 0:
			if !isNull && n.Value != v.text {
				d.note(n.Line, path, shadowed)
			}
		case n.Kind == yaml.ScalarNode && !isNull:
			*v = value{n.Value, n.Line}
		case n.Kind == yaml.SequenceNode:
			var items []value
			d.read(n, reflect.ValueOf(&items).Elem(), path)
			*v = value{joinValues(items, ","), n.Line}
		default:
			*v = value{line: n.Line}
			if !isNull {
				d.unreadable(n, path, "text")
			}
		}
		return
	}
	switch kind := to.Kind(); {
	case isNull && kind != reflect.Pointer:
	case kind == reflect.Pointer:
		if to.IsNil() {
			to.Set(reflect.New(to.Type().Elem()))
		}
		d.read(n, to.Elem(), path)
	case kind == reflect.Slice && n.Kind == yaml.ScalarNode: // as older releases write lists
		d.older = true
		d.read(&yaml.Node{Kind: yaml.SequenceNode, Line: n.Line, Content: []*yaml.Node{n}}, to, path)
	case kind == reflect.Slice && n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			to.Set(reflect.Append(to, reflect.Zero(to.Type().Elem())))
			d.read(item, to.Index(to.Len()-1), path)
		}
	case kind == reflect.Map && n.Kind == yaml.MappingNode:
		d.readMap(n, to, path)
	case kind == reflect.Struct && n.Kind == yaml.MappingNode:
		d.readStruct(n, to, path)
	case kind == reflect.Slice:
		d.unreadable(n, path, "a list")
	default:
		d.unreadable(n, path, "a mapping")
	}
}

const shadowed = "the file also has it in a newer spelling, which counts"

func (d *decoder) unreadable(n *yaml.Node, path, want string) {
	d.note(n.Line, path, "want "+want+" here")
}

func (d *decoder) note(line int, path, text string) {
	d.Add(migrate.NotTaken, d.file, line, d.of, path, text)
}

func (d *decoder) readMap(n *yaml.Node, to reflect.Value, path string) {
	if to.IsNil() {
		to.Set(reflect.MakeMap(to.Type()))
	}
	for name, e := range d.entries(n, path) {
		key := reflect.ValueOf(name)
		if to.MapIndex(key).IsValid() {
			d.note(e.line, join(path, name), shadowed)
			continue
		}
		item := reflect.New(to.Type().Elem()).Elem()
		if below := join(path, name); item.Type() == reflect.TypeFor[*node]() {
			d.of = fleet.Ref{Kind: fleet.ObjectNode, Name: name}
			if path == "nodeprofiles" {
				d.of.Kind = fleet.ObjectProfile
			}
			d.read(e.value, item, "")
			d.of = fleet.Ref{}
		} else {
			d.read(e.value, item, below)
		}
		if item.Kind() == reflect.Pointer && item.Elem().Kind() == reflect.Struct {
			if line := item.Elem().FieldByName("Line"); line.IsValid() {
				line.SetInt(int64(e.line))
			}
		}
		to.SetMapIndex(key, item)
	}
}

func (d *decoder) readStruct(n *yaml.Node, to reflect.Value, path string) {
	entries := d.entries(n, path)
	sections := map[string]reflect.Value{}
	known := d.drop(entries, to, path)
	dropped := len(known)
	for i := range to.NumField() {
		tag := to.Type().Field(i).Tag
		present, former := tag.Get("yaml"), strings.Split(tag.Get("former"), ",")
		for _, key := range append([]string{present}, former...) {
			if key == "" {
				continue
			}
			sections[key] = to.Field(i)
			known = append(known, key)
			if e, ok := entries[key]; ok {
				d.older = d.older || key != present
				d.newer = d.newer || key == present && former[0] != ""
				d.read(e.value, to.Field(i), join(path, key))
				delete(entries, key)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		e := entries[key]
		if slices.Contains(known[:dropped], key) {
			continue
		}
		// Release 4.2 has "ipmi netmask" for netmask in the section ipmi.
		section, name, inline := strings.Cut(key, " ")
		if to := sections[section]; inline && to.IsValid() && to.Kind() == reflect.Struct {
			d.older = true
			d.read(&yaml.Node{Kind: yaml.MappingNode, Line: e.line, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: name, Line: e.line}, e.value}}, to, join(path, section))
			continue
		}
		d.note(e.line, join(path, key), "Warewulf has no such key"+phrase.Hint(key, known))
	}
}

// drop notes those entries that the struct to drops. It returns all keys that it would drop.
func (d *decoder) drop(entries map[string]entry, to reflect.Value, path string) []string {
	s, ok := to.Interface().(dropper)
	if !ok {
		return nil
	}
	reasons := s.dropped()
	for key, reason := range reasons {
		switch e, ok := entries[key]; {
		case !ok:
		case d.of != fleet.Ref{}: // the report folds these over nodes
			d.note(e.line, join(path, key), reason)
		default:
			d.dropped[reason] = append(d.dropped[reason], fileKey{join(path, key), e.line})
		}
	}
	return slices.Sorted(maps.Keys(reasons))
}

func join(path, name string) string { return strings.TrimPrefix(path+"."+name, ".") }

// An entry is a key of a mapping, whose line it has, and its value.
type entry struct {
	line  int
	value *yaml.Node
}

// entries returns the keys of a mapping, and those of "<<" that it does not have itself.
func (d *decoder) entries(n *yaml.Node, path string) map[string]entry {
	all := make(map[string]entry, len(n.Content)/2)
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, v := n.Content[i], n.Content[i+1]
		if _, again := all[key.Value]; again {
			d.note(key.Line, join(path, key.Value), "the key is there twice; the first one counts")
			continue
		}
		switch {
		case !config.IsMerge(key):
			all[key.Value] = entry{key.Line, v}
		case v.Kind == yaml.SequenceNode:
			merged = append(merged, v.Content...)
		default:
			merged = append(merged, v)
		}
	}
	for _, m := range merged {
		if m.Kind != yaml.MappingNode {
			d.unreadable(m, join(path, "<<"), "a mapping")
			continue
		}
		for key, e := range d.entries(m, path) {
			if _, exists := all[key]; !exists {
				all[key] = e
			}
		}
	}
	return all
}

// words splits values at any of the separators.
func words(values []value, separators string) []value {
	var all []value
	for _, v := range values {
		if isUnset(v.text) {
			continue
		}
		for _, word := range strings.FieldsFunc(v.text, func(r rune) bool { return strings.ContainsRune(separators, r) }) {
			all = append(all, value{word, v.line})
		}
	}
	return all
}

func joinValues(values []value, separator string) string {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = v.text
	}
	return strings.Join(texts, separator)
}

// isUnset reports whether a text clears a field: Warewulf's commands wrote these words into files.
func isUnset(text string) bool {
	return slices.Contains([]string{"", "UNSET", "UNDEF", "DELETE", "undef", "nil", "0.0.0.0"}, text)
}

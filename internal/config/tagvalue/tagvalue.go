// Package tagvalue reads typed values from tags and resources, and collects what is wrong with them.
package tagvalue

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Fault is a wrong or missing value.
type Fault struct {
	Field  string // its path, as fleet.Node.Set takes it
	Reason string // quotes the value, and says what is wanted
}

func (f Fault) Error() string { return f.Field + ": " + f.Reason }

// Faults are what a parser has found, in the order of its input. With any, its other results are incomplete.
type Faults []Fault

// Err returns the first fault, or nil.
func (f Faults) Err() error {
	if len(f) == 0 {
		return nil
	}
	return f[0]
}

// A Reader collects the faults of one field.
type Reader struct {
	Field   string
	Version int // of the overlays that write the value
	Faults  Faults
}

// Fail adds a fault.
func (r *Reader) Fail(format string, args ...any) {
	r.Faults = append(r.Faults, Fault{r.Field, fmt.Sprintf(format, args...)})
}

// FailAtVersion1 adds a fault if the overlay version is 1, whose templates write values as they come. It is for a form
// that later versions convert or escape.
func (r *Reader) FailAtVersion1(format string, args ...any) {
	if r.Version == 1 {
		r.Fail("%s, or switch to the overlays that take it as it is: samara overlay upgrade", fmt.Sprintf(format, args...))
	}
}

// A Record is one item of a resource, such as a mount or a user. Its methods report faults to the Reader that made it.
type Record struct {
	Key string // in the resource, if that is a map

	reader *Reader
	noun   string
	values map[string]any
}

// Records returns the items of a resource that is a list, or a map by name, which several profiles can add to. noun
// is what faults call an item, and example is a correct one.
func (r *Reader) Records(resource fleet.Resource, noun, example string) []Record {
	var all []Record
	switch v := resource.Value().(type) {
	case nil:
	case []any:
		for _, item := range v {
			if values, ok := item.(map[string]any); ok {
				all = append(all, Record{"", r, noun, values})
			} else {
				r.Fail("%s is no %s; want one such as %s", Quote(item), noun, example)
			}
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			values, ok := v[key].(map[string]any)
			if !ok {
				r.Fail("%s is no list; want a list such as [%s]", Quote(v), example)
				return nil
			}
			all = append(all, Record{key, r, noun, values})
		}
	default:
		r.Fail("%s is no list; want a list such as [%s]", Quote(v), example)
	}
	return all
}

// Fail adds a fault that begins with the record.
func (r Record) Fail(format string, args ...any) {
	r.reader.Fail("the %s %s %s", r.noun, Quote(r.values), fmt.Sprintf(format, args...))
}

// FailAtVersion1 is the Reader's method for a fault that begins with the record.
func (r Record) FailAtVersion1(format string, args ...any) {
	if r.reader.Version == 1 {
		r.reader.FailAtVersion1("the %s %s %s", r.noun, Quote(r.values), fmt.Sprintf(format, args...))
	}
}

// Keys are the keys that the records of a resource have.
type Keys struct {
	Required, Optional []string
	Synonyms           map[string]string // what other programs call a key, and the key
}

// Check reports whether a record has the required keys, and none that is a misspelling or a synonym of a key that it
// lacks. Other keys are no fault: a site's own templates may read them.
func (r Record) Check(keys Keys) bool {
	known := slices.Concat(keys.Required, keys.Optional)
	var others []string
	for key := range r.values {
		if !slices.Contains(known, key) {
			others = append(others, key)
		}
	}
	slices.Sort(others)
	absent := slices.DeleteFunc(known, r.Has)
	for _, key := range others {
		meant := keys.Synonyms[key]
		if meant == "" {
			meant = phrase.Nearest(key, absent)
		}
		// "id" and "sid" are as near to "gid" as any misspelling.
		near := len(key) > 3 || strings.EqualFold(key, meant) || slices.Contains(keys.Required, meant)
		if near && slices.Contains(absent, meant) {
			r.Fail("has the unknown key %.80q; did you mean %q?", key, meant)
			return false
		}
	}
	for _, key := range keys.Required {
		if !r.Has(key) {
			r.Fail("lacks %q", key)
			return false
		}
	}
	return true
}

// Has reports whether a key has a value other than null and "".
func (r Record) Has(key string) bool { return r.values[key] != nil && r.values[key] != "" }

// Value returns the value of a key as fleet.Resource.Value does.
func (r Record) Value(key string) any { return r.values[key] }

// Text returns a value that is one line of text, or a number; "" if there is none.
func (r Record) Text(key string) string {
	if _, isText := r.values[key].(string); !isText && IsScalar(r.values[key]) {
		r.FailAtVersion1("has no text as %q; put the value in quotes", key)
	}
	return r.text(key, r.values[key])
}

func (r Record) text(key string, v any) string {
	text := Scalar(v)
	switch {
	case v != nil && !IsScalar(v):
		r.Fail("has %s as %q; want a text", Quote(v), key)
	case HasControl(text):
		r.Fail("has a newline or another control character in %q; want one line of text", key)
	default:
		return text
	}
	return ""
}

// List returns the texts of a value that is a list, or one text.
func (r Record) List(key string) []string {
	items, isList := r.values[key].([]any)
	if !isList {
		items = []any{r.values[key]}
	}
	var all []string
	for _, item := range items {
		if text := r.text(key, item); text != "" {
			all = append(all, text)
		}
	}
	return all
}

// Number returns a whole number from 0 to most, which may be written as text; 0 if there is none.
func (r Record) Number(key string, most uint32) uint32 {
	if !r.Has(key) {
		return 0
	}
	v := r.values[key]
	n, err := strconv.ParseUint(Scalar(v), 10, 32)
	if err != nil || n > uint64(most) {
		r.Fail("has %s as %q; want a whole number from 0 to %d", Quote(v), key, most)
		return 0
	}
	if _, plain := v.(int64); !plain && v != strconv.FormatUint(n, 10) {
		r.FailAtVersion1("has %s as %q; write %d", Quote(v), key, n)
	}
	return uint32(n)
}

// IsScalar reports whether a value of a resource is a text, a number, true or false.
func IsScalar(v any) bool {
	switch v.(type) {
	case nil, []any, map[string]any:
		return false
	}
	return true
}

// Scalar returns a text as it is, a number without an exponent, "true" or "false"; "" for any other value.
func Scalar(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	case json.Number:
		if f, err := v.Float64(); err == nil && math.Abs(f) < 1<<53 {
			return Scalar(f)
		}
	}
	if !IsScalar(v) {
		return ""
	}
	return fmt.Sprint(v)
}

// HasControl reports whether a text has a newline, a tab, a NUL or another control character.
func HasControl(s string) bool { return strings.ContainsFunc(s, unicode.IsControl) }

// Quote returns a value of a resource as JSON, cut to a length that fits a message.
func Quote(v any) string {
	const most = 200
	r, _ := fleet.NewResource(v) // it came from JSON
	return phrase.Abbreviate(string(r), most, "…")
}

// Words returns the items of a tag that commas or blanks separate.
func Words(tag string) []string {
	return strings.FieldsFunc(tag, func(r rune) bool { return r == ',' || r == ' ' })
}

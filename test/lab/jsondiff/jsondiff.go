// Package jsondiff compares what a release wrote as JSON with what this version writes, which may have more fields.
package jsondiff

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// Differences compares two decoded JSON values: what a release wrote, and what this version makes of it. got may have
// fields that the release never wrote at such a place: a later release has added them.
func Differences(want, got any) []string {
	c := comparison{known: map[string]bool{}}
	c.learn("", want)
	c.compare("", "", want, got)
	return c.found
}

type comparison struct {
	known map[string]bool // paths of the release's fields, without the indexes of lists
	found []string
}

func (c *comparison) learn(field string, v any) {
	c.known[field] = true
	switch v := v.(type) {
	case map[string]any:
		for key, value := range v {
			c.learn(field+"."+key, value)
		}
	case []any:
		for _, item := range v {
			c.learn(field, item)
		}
	}
}

func (c *comparison) compare(path, field string, want, got any) {
	wantObject, _ := want.(map[string]any)
	gotObject, _ := got.(map[string]any)
	wantList, _ := want.([]any)
	gotList, _ := got.([]any)
	switch {
	case wantObject != nil && gotObject != nil:
		all := maps.Clone(gotObject)
		maps.Copy(all, wantObject)
		for _, key := range slices.Sorted(maps.Keys(all)) {
			if c.known[field+"."+key] {
				c.compare(path+"."+key, field+"."+key, wantObject[key], gotObject[key])
			}
		}
	case wantList != nil && gotList != nil:
		if len(gotList) != len(wantList) {
			c.found = append(c.found, fmt.Sprintf("%s: got %q, want %q", path, labels(gotList), labels(wantList)))
			return
		}
		for i, label := range labels(wantList) {
			c.compare(path+"["+label+"]", field, wantList[i], gotList[i])
		}
	case Encode(got) != Encode(want):
		c.found = append(c.found, fmt.Sprintf("%s: got %.2000s, want %.2000s", path, Encode(got), Encode(want)))
	}
}

// labels names the items of a list for a message.
func labels(list []any) []string {
	all := make([]string, len(list))
	for i, item := range list {
		all[i] = fmt.Sprint(i)
		object, _ := item.(map[string]any)
		for _, key := range []string{"mac", "node", "name", "path"} {
			if label, ok := object[key].(string); ok {
				all[i] = label
			}
		}
	}
	return all
}

// Encode returns plain data as JSON.
func Encode(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // of plain data
	}
	return string(b)
}

// Decode returns the JSON values in a text, such as the lines of a snapshot. Numbers keep all their digits.
func Decode(text []byte) ([]any, error) {
	var all []any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	for d.More() {
		var v any
		if err := d.Decode(&v); err != nil {
			return nil, err
		}
		all = append(all, v)
	}
	return all, nil
}

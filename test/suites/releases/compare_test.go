package releases

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// differences compares two decoded JSON values: what a release wrote, and what this version makes of it. got may have
// fields that the release never wrote at such a place: a later release has added them.
func differences(want, got any) []string {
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
	case encode(got) != encode(want):
		c.found = append(c.found, fmt.Sprintf("%s: got %.2000s, want %.2000s", path, encode(got), encode(want)))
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

func encode(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // of plain data
	}
	return string(b)
}

// decodeAll returns the JSON values in a text, such as the lines of a snapshot.
func decodeAll(t *testing.T, text []byte) []any {
	t.Helper()
	var all []any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	for d.More() {
		var v any
		must(t, d.Decode(&v))
		all = append(all, v)
	}
	return all
}

// generic returns a value as it is after encoding and decoding.
func generic(t *testing.T, v any) any { return decodeAll(t, []byte(encode(v)))[0] }

func wantSame(t *testing.T, what string, want, got any) {
	t.Helper()
	if found := differences(want, got); len(found) > 0 {
		t.Errorf("%s: %d differences from what the release wrote:\n%s",
			what, len(found), strings.Join(found[:min(len(found), 20)], "\n"))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestComparisonAcceptsOnlyAddedFields(t *testing.T) {
	const release = `[{"path":"/a","owner":"munge"},{"path":"/b"}]`
	for name, c := range map[string]struct {
		got  string
		want int
	}{
		"the same":                  {release, 0},
		"a new field":               {`[{"path":"/a","owner":"munge","label":"x"},{"path":"/b"}]`, 0},
		"a lost field":              {`[{"path":"/a"},{"path":"/b"}]`, 1},
		"a changed field":           {`[{"path":"/a","owner":"root"},{"path":"/b"}]`, 1},
		"another type":              {`[{"path":"/a","owner":["munge"]},{"path":"/b"}]`, 1},
		"a value where it had none": {`[{"path":"/a","owner":"munge"},{"path":"/b","owner":"munge"}]`, 1},
		"a lost item":               {`[{"path":"/a","owner":"munge"}]`, 1},
		"a new item":                {`[{"path":"/a","owner":"munge"},{"path":"/b"},{"path":"/c"}]`, 1},
	} {
		if got := differences(decodeAll(t, []byte(release)), decodeAll(t, []byte(c.got))); len(got) != c.want {
			t.Errorf("%s: got %q, want %d differences", name, got, c.want)
		}
	}
}

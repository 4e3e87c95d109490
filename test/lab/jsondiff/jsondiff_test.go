package jsondiff

import "testing"

func decode(t *testing.T, text string) []any {
	t.Helper()
	all, err := Decode([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return all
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
		if got := Differences(decode(t, release), decode(t, c.got)); len(got) != c.want {
			t.Errorf("%s: got %q, want %d differences", name, got, c.want)
		}
	}
}

package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestParseProcessor(t *testing.T) {
	got := parseProcessor("model name\t: Xeon @ 2.00GHz\nflags\t\t: fpu avx2 sse sha_ni\n\nmodel name\t: other\n")
	if got.Name != "Xeon @ 2.00GHz" || !slices.Equal(got.HashFlags, []string{"avx2", "sha_ni"}) {
		t.Errorf("got %+v, want the Xeon with avx2 and sha_ni", got)
	}
}

func TestCompareFiles(t *testing.T) {
	file := func(data []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, data, 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	const size = 512 << 10
	blob := file(make([]byte, size))
	for name, tc := range map[string]struct {
		data  []byte
		equal bool
	}{
		"the same":          {make([]byte, size), true},
		"shorter":           {make([]byte, size/2), false},
		"longer":            {make([]byte, size+1), false},
		"another last byte": {append(make([]byte, size-1), 1), false},
	} {
		if err := compareFiles(file(tc.data), blob); (err == nil) != tc.equal {
			t.Errorf("%s: got %v, want equal %v", name, err, tc.equal)
		}
	}
}

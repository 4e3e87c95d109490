package drift

import (
	"fmt"
	"strings"
	"testing"
)

func differences(n int, text string) (all []Difference) {
	for i := range n {
		all = append(all, Difference{Path: fmt.Sprint("/etc/", i), Kind: Drifted, What: []string{"missing"}, Diff: text})
	}
	return all
}

func TestAResultIsTrimmedToItsLimit(t *testing.T) {
	for name, tc := range map[string]struct {
		files      int
		text       string
		incomplete bool
	}{
		"long texts that grow in JSON": {100, strings.Repeat("<", 60_000), false},
		"many files":                   {20_000, "", true},
	} {
		r := Result{ID: "i", Serial: 1 << 40, Differences: differences(tc.files, tc.text)}
		r.Trim()
		if size := len(encode(r)); size > MaxResult || r.Incomplete != tc.incomplete || r.Differences[0].Diff != tc.text {
			t.Errorf("%s: got %d bytes, %d files, incomplete %t", name, size, len(r.Differences), r.Incomplete)
		}
	}
}

// Package upgrade builds earlier versions of samara from the git history. It moves running clusters to this version,
// and compares what scripts get from each.
package upgrade

import "testing"

// A release is a version that clusters are upgraded from.
type release struct {
	commit string
	format int // of the clusters that it creates
}

// releases has all releases, the oldest first.
var releases = []release{
	{commit: "29ba863", format: 1},
	{commit: "9c2192fe", format: 9},
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

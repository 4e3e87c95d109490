package fieldtag

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
)

func TestPathsAreThoseOfTheFields(t *testing.T) {
	want := map[string]string{}
	for _, f := range fleet.Fields() {
		want[f.Path] = f.Doc
	}
	if diff := cmp.Diff(want, ByPath("doc")); diff != "" {
		t.Errorf("the tags doc (-want +got):\n%s", diff)
	}
}

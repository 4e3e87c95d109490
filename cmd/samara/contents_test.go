package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
)

func TestContentsStandInPlaceOfDigests(t *testing.T) {
	fields := []api.Field{
		{Name: "files./a.digest", Is: "1f"},
		{Name: "files./a.mode", Is: "0644"},
		{Name: "files./a.size", Is: "2"},
		{Name: "files./b.mode", Was: "0644", Is: "0600"},
	}
	overlay := func(name string, files ...difference.FileDifference) api.Difference {
		return api.Difference{Kind: "overlay", Name: name, Action: "set", Fields: fields, Files: files}
	}
	got := formatDifferences([]api.Difference{
		overlay("one", difference.FileDifference{Path: "/a", Action: "add", Diff: "@@ -0,0 +1,1 @@\n+x\n"}),
		overlay("two", difference.FileDifference{Path: "/a", Action: "add", Omitted: "hidden"}),
		overlay("of-an-older-controller"),
	}, nil, true)
	const want = `set overlay one: files./b.mode 0644 -> 0600
    @@ -0,0 +1,1 @@
    +x
set overlay two: files./b.mode 0644 -> 0600
    add /a: hidden
set overlay of-an-older-controller
    files./a.digest  1f
    files./a.mode    0644
    files./a.size    2
    files./b.mode    0644 -> 0600
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestManyOmittedFilesAreCounted(t *testing.T) {
	var files []difference.FileDifference
	for i := range maxOmitted + 3 {
		files = append(files, difference.FileDifference{Path: fmt.Sprint("/", i), Action: "add", Omitted: "too large"})
	}
	var b strings.Builder
	writeContents(&b, append(files, difference.FileDifference{Path: "/x", Action: "set", Omitted: "missing"}))
	const end = "    and 3 more files, which -o json lists: too large\n    set /x: missing\n"
	if got := b.String(); !strings.HasSuffix(got, end) || strings.Count(got, "\n") != maxOmitted+2 {
		t.Errorf("got\n%s\nwant %d lines and then\n%s", got, maxOmitted, end)
	}
}

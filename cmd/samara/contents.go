package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
)

// fieldsBesideContents returns the fields of an object that add something to its Files: no digests and sizes, and not
// the usual mode of files that are added or deleted.
func fieldsBesideContents(d api.Difference) []api.Field {
	if len(d.Files) == 0 {
		return d.Fields
	}
	return slices.DeleteFunc(slices.Clone(d.Fields), func(f api.Field) bool {
		attribute := f.Name[strings.LastIndexByte(f.Name, '.')+1:]
		return strings.HasPrefix(f.Name, "files.") &&
			(attribute == "digest" || attribute == "size" || attribute == "mode" && f.Was+f.Is == "0644")
	})
}

// maxOmitted is how many files of an overlay are named whose contents are not shown for the same reason.
const maxOmitted = 20

// writeContents writes the text differences of an overlay's files, and then the files that have none, with the reason.
func writeContents(b *strings.Builder, files []difference.FileDifference) {
	for _, f := range files {
		for line := range strings.Lines(f.Diff) {
			b.WriteString("    " + line)
		}
	}
	omitted := slices.DeleteFunc(slices.Clone(files), func(f difference.FileDifference) bool { return f.Omitted == "" })
	for _, all := range groupBy(omitted, func(f difference.FileDifference) string { return f.Omitted }) {
		reason := all[0].Omitted
		for _, f := range all[:min(len(all), maxOmitted)] {
			fmt.Fprintf(b, "    %s\n", printable(f.Action+" "+f.Path+": "+reason))
		}
		if more := len(all) - maxOmitted; more > 0 {
			fmt.Fprintf(b, "    and %s, which -o json lists: %s\n", count(more, "more file"), printable(reason))
		}
	}
}

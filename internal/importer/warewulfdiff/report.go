package warewulfdiff

import (
	"fmt"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// String returns the result for people. What needs their attention comes last, above the summary.
func (r Result) String() string {
	var b strings.Builder
	for _, part := range []struct {
		title    string
		expected bool
	}{
		{"Expected: files that come with Warewulf or Samara, directories of the image, and build stamps", true},
		{"Files of the site that differ", false},
	} {
		title := part.title + ":\n"
		for _, d := range r.Differences {
			if d.Expected != part.expected {
				continue
			}
			fmt.Fprintf(&b, "%s  %s: node %s: %s\n", title, d.Path, d.Nodes, d.describe())
			title = ""
			for line := range strings.Lines(d.Diff) {
				b.WriteString("      " + line)
			}
		}
	}
	if len(r.Failures) > 0 {
		b.WriteString("Not compared:\n")
	}
	for _, f := range r.Failures {
		fmt.Fprintf(&b, "  node %s: %s\n", f.Nodes, f.Reason)
	}
	fmt.Fprintf(&b, "\ncompared %s of %s: %d the same, %d with expected differences, %d with others\n",
		phrase.Count(r.Same+r.Expected+r.Unexpected, "file"), phrase.Count(r.Nodes, "node"),
		r.Same, r.Expected, r.Unexpected)
	return b.String()
}

func (d Difference) describe() string {
	switch {
	case d.Kind == Missing:
		return "missing: only Warewulf has this " + d.Warewulf
	case d.Kind == Extra:
		return "extra: only Samara has this " + d.Samara
	case d.Kind == Stamp:
		return "only the time and place of the build differ"
	case d.Secret:
		return "the content differs, and is secret"
	case d.Kind == Content:
		return "the content differs"
	}
	return fmt.Sprintf("%s: %s in Warewulf, %s in Samara", d.Kind, d.Warewulf, d.Samara)
}

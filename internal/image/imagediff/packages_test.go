package imagediff

import (
	"cmp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/image/pkgdb"
)

// parse reads packages of rpm as "NAME/VERSION/ARCH ...".
func parse(text string) (all []pkgdb.Package) {
	for word := range strings.FieldsSeq(text) {
		parts := strings.Split(word, "/")
		all = append(all, pkgdb.Package{Manager: pkgdb.RPM, Name: parts[0], Version: parts[1], Arch: parts[2]})
	}
	return all
}

func TestPackages(t *testing.T) {
	for name, c := range map[string]struct{ a, b, want string }{
		"another order":        {"a/1-1/x b/1-1/x", "b/1-1/x a/1-1/x", ""},
		"other packages":       {"b/1-1/x", "a/2-1/x", "added 2-1, removed 1-1"},
		"an upgrade":           {"a/9-1/x", "a/10-1/x", "upgraded 10-1"},
		"a lost epoch":         {"a/1:1-1/x", "a/2-1/x", "downgraded 2-1"},
		"another architecture": {"a/1-1/noarch", "a/1-1/x", "changed 1-1"},
		"two architectures":    {"a/1-1/x a/1-1/y", "a/2-1/x", "upgraded 2-1, removed 1-1"},
		"a second kernel":      {"k/1-1/x", "k/2-1/x k/1-1/x", "added 2-1"},
		"several kernels":      {"k/1-1/x k/2-1/x", "k/2-1/x k/3-1/x", "removed 1-1, added 3-1"},
	} {
		var got []string
		for _, p := range Packages(parse(c.a), parse(c.b)) {
			got = append(got, p.Action+" "+cmp.Or(p.Is, p.Was).Version)
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

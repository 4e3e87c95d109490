package main

import (
	"strings"
	"testing"
)

func TestAffectedPackages(t *testing.T) {
	all := map[string]pkg{
		"internal/lib/retry":     {},
		"internal/importer/xcat": {Deps: []string{module + "internal/lib/retry"}},
		"internal/node":          {TestImports: []string{module + "test/fakes"}},
		"test/fakes":             {Deps: []string{module + "internal/lib/retry"}},
		"test/suites/docs":       {},
		"test/suites/head":       {},
		"test/suites/linear":     {},
	}
	for dir, p := range all {
		p.ImportPath = module + dir
		all[dir] = p
	}
	const everything = "internal/importer/xcat internal/lib/retry internal/node test/fakes " +
		"test/suites/docs test/suites/head test/suites/linear"
	for file, want := range map[string]string{
		"internal/lib/retry/retry_test.go":      "internal/lib/retry",
		"internal/importer/xcat/testdata/a.txt": "internal/importer/xcat",
		"internal/importer/xcat/perl.go":        "internal/importer/xcat test/suites/head",
		"test/fakes/fake.go":                    "internal/node test/fakes",
		"test/suites/linear/model_test.go":      "test/suites/linear",
		"README.md":                             "test/suites/docs",
		"internal/lib/retry/retry.go":           everything,
		"go.mod":                                everything,
	} {
		if got := strings.Join(affected(all, []string{file}), " "); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}

func TestReadersNamePackagesThatExist(t *testing.T) {
	t.Chdir("../..")
	all, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range readers() {
		for pattern := range strings.FieldsSeq(r.packages) {
			found := false
			for dir := range all {
				found = found || matches(dir, pattern)
			}
			if !found {
				t.Errorf("the row for %q names %s, which is no package", r.prefix, pattern)
			}
		}
	}
}

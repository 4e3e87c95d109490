package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestMutationsOfAFunction(t *testing.T) {
	const before, after = "package p\n\nconst size = 1 + 2\n\nfunc f() { ", " }"
	for body, want := range map[string][]string{
		"return a < b":       {"return ((a) <= (b))"},
		"return a - b":       {"return ((a) + (b))"},
		`return "a" + b + c`: nil,
		"a := 1; a = 2":      {"a := 1; if false { a = 2 }"},
		"return a || b":      {"return ((a) && (b))", "return (false && (a)) || b", "return a || (false && (b))"},
		"return a && b":      {"return ((a) || (b))", "return (true || (a)) && b", "return a && (true || (b))"},
		"if a {}":            {"if false && (a) {}", "if !(a) {}"},
		"if !a {}":           {"if false && (!a) {}", "if a {}"},
		"if a == b {}":       {"if false && (a == b) {}", "if ((a) != (b)) {}"},
		"switch { case a: }": {"switch { case false && (a): }", "switch { case !(a): }"},

		"switch a { case b: g() }": {"switch a { case b: if false { g() } }"},
	} {
		source := []byte(before + body + after)
		all, err := mutationsOf("p.go", source)
		var got []string
		for _, m := range all {
			got = append(got, strings.TrimSuffix(strings.TrimPrefix(string(m.apply(source)), before), after))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v, want %q", body, got, err, want)
		}
	}
}

// enterModule changes to a module with one test, which fails if a condition holds.
func enterModule(t *testing.T, code, condition string) {
	t.Chdir(t.TempDir())
	const test = "package p\nimport \"testing\"\nfunc Test(t *testing.T) { if %s { t.Fail() } }"
	for name, content := range map[string]string{
		"go.mod": "module p\n", "p.go": code, "p_test.go": fmt.Sprintf(test, condition),
	} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSurvivorsAreListedAndInvalidMutantsAreNotCounted(t *testing.T) {
	const code = `package p
func sum(a, b int) int { return a + b }
func less(a, b int) bool { return a < b }
func join(a, b string) string { return a + b }`
	enterModule(t, code, "sum(1, 2) != 3 || !less(1, 2)")
	var out strings.Builder
	const want = "seed 7: trying up to 9 of 3 mutations\n" +
		"p.go:3: use <= for < before `b`: survived\n" +
		"seed 7: 1 of 2 mutations were killed (50.0%)\n"
	if err := run(t.Context(), &out, []string{"."}, 7, 9); err != nil || out.String() != want {
		t.Errorf("got %q, %v, want %q", &out, err, want)
	}
	if got, err := os.ReadFile("p.go"); err != nil || string(got) != code {
		t.Errorf("got the file %q, %v, want it unchanged", got, err)
	}
}

func TestFailingTestsKillNothing(t *testing.T) {
	enterModule(t, "package p\nfunc sum(a, b int) int { return a + b }", "true")
	err := run(t.Context(), new(strings.Builder), []string{"."}, 1, 1)
	if err == nil || !strings.Contains(err.Error(), "fail without a mutation") {
		t.Errorf("got %v, want an error about the tests", err)
	}
}

//go:build system && long

package simulation

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strconv"
	"testing"
)

// TestAThousandSeedsHaveEveryKindOfEvent also fails if a change has made a fault, an order or an operation so rare that
// the checks say nothing about it.
func TestAThousandSeedsHaveEveryKindOfEvent(t *testing.T) {
	from := firstSeed(t)
	injected, happened := review(t, from, simulateAll(t, from, 1000, nil))
	faults := constantsOf(t, "faults_test.go", "fault")
	for _, one := range whims() {
		faults = append(faults, string(one.name))
	}
	for _, name := range faults {
		if injected[fault(name)] == 0 {
			t.Errorf("no seed has: %s", name)
		}
	}
	kinds := append(constantsOf(t, "../../../fleet/operation.go", "Purpose"), "rollout", "bios", "firmware")
	for _, kind := range kinds {
		for _, what := range []string{"done", "aborted", "nodes done", "nodes skipped"} {
			if happened[happening{kind, what}] == 0 {
				t.Errorf("no operation of the kind %s has: %s", kind, what)
			}
		}
	}
}

// constantsOf returns the values of the constants of a string type in a file.
func constantsOf(t *testing.T, name, typeName string) (values []string) {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		spec, _ := node.(*ast.ValueSpec)
		if spec == nil || len(spec.Values) != 1 {
			continue
		}
		if of, _ := spec.Type.(*ast.Ident); of != nil && of.Name == typeName {
			value, _ := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
			values = append(values, value)
		}
	}
	if len(values) == 0 {
		t.Fatalf("%s has no constant of the type %s", name, typeName)
	}
	return values
}

package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab/record"
)

// describeRoutes returns the document of routes. It fails the test if a schema has no name of its own.
func describeRoutes(t *testing.T, routes []Route) document {
	t.Helper()
	d := describe(routes)
	if d.err != nil {
		t.Fatal(d.err)
	}
	return d
}

// TestRecordHasSchemaNames records the name of the schema for each body and field that refers to one. That fixes the
// meaning of each name, because json.txt records the fields at those places.
func TestRecordHasSchemaNames(t *testing.T) {
	d := describeRoutes(t, allRoutes())
	names := record.Names{}
	for path, methods := range d.Paths {
		for method, op := range methods {
			name := strings.ToUpper(method) + " " + path
			if op.RequestBody != nil {
				for _, body := range op.RequestBody.Content {
					addSchemaName(names, name+" request", body.Schema)
				}
			}
			for _, body := range op.Responses["200"].Content {
				addSchemaName(names, name+" answer", body.Schema)
			}
		}
	}
	for name, s := range d.Components.Schemas {
		for field, property := range s.Properties {
			addSchemaName(names, name+"."+field, property)
		}
	}
	record.Check(t, "schemas.txt", names)
	if t.Failed() {
		t.Log("if you have renamed a Go type, add its old name to schemaNames in schema.go")
	}
}

// addSchemaName adds the name of the schema that s or its elements refer to, if there is one.
func addSchemaName(names record.Names, place string, s *schema) {
	switch {
	case s.Ref != "":
		names[place] = strings.TrimPrefix(s.Ref, schemaPath)
	case s.Items != nil:
		addSchemaName(names, place+"[]", s.Items)
	case s.AdditionalProperties != nil:
		addSchemaName(names, place+".*", s.AdditionalProperties)
	}
}

func TestEveryReferenceResolvesToAPlainName(t *testing.T) {
	answer := askPlainly(t, newRig(t).local(t), http.MethodGet, "/v1/openapi.json", "")
	var d served
	if err := json.Unmarshal([]byte(answer.body), &d); err != nil {
		t.Fatal(err)
	}
	// OpenAPI 3.1 allows these names for components. None of them needs escaping in a JSON pointer.
	plainName := regexp.MustCompile(`^[a-zA-Z0-9._-]+$`)
	pointers := map[string]bool{}
	for name := range d.Components.Schemas {
		if !plainName.MatchString(name) {
			t.Errorf("the schema name %q does not match %s; add another to schemaNames", name, plainName)
		}
		pointers["#/components/schemas/"+name] = true
	}
	references := regexp.MustCompile(`"\$ref":"([^"]*)"`).FindAllStringSubmatch(answer.body, -1)
	if len(references) == 0 {
		t.Fatalf("no references in the answer: %s %.200s", answer.Status, answer.body)
	}
	for _, reference := range references {
		if !pointers[reference[1]] {
			t.Errorf("%s does not resolve", reference[1])
		}
	}
}

func TestSchemasDoNotDependOnTheOrderOfRoutes(t *testing.T) {
	routes := slices.Clone(allRoutes())
	want := describeRoutes(t, routes)
	slices.Reverse(routes)
	got := describeRoutes(t, routes)
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(document{})); diff != "" {
		t.Errorf("the document changes if the routes are reversed (-before +after):\n%s", diff)
	}
}

func TestAStructWithoutANameOfItsOwnIsAnError(t *testing.T) {
	type node struct{ Other fleet.Node }
	type page[T any] struct{ Items []T }
	for name, test := range map[string]struct {
		given reflect.Type
		want  string
	}{
		"two types with one name": {reflect.TypeFor[node](), "api.node and fleet.Node share the schema name Node"},
		"an anonymous struct":     {reflect.TypeFor[struct{ A int }](), "struct { A int } has no name"},
		"a generic struct":        {reflect.TypeFor[page[fleet.Node]](), "fleet.Node] has no name"},
	} {
		r := allRoutes()[0]
		r.response = test.given
		got := fmt.Sprint(describe([]Route{r}).err)
		if !strings.Contains(got, test.want) || !strings.Contains(got, "schemaNames") {
			t.Errorf("%s: got %q, want %q and the advice to edit schemaNames", name, got, test.want)
		}
	}
}

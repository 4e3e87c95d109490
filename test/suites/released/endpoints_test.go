package released

import (
	"go/ast"
	"go/types"
	"os"
	"slices"
	"strings"
	"testing"
)

// bodies are the types of the request and the answer of an endpoint.
type bodies struct{ request, answer types.Type }

// endpoints returns all endpoints that package api declares, by their routes.
func endpoints(t *testing.T) map[string]bodies {
	t.Helper()
	api := product(t)["internal/api"]
	named := func(name string) types.Type { return api.Scope().Lookup(name).Type() }
	all := map[string]bodies{}
	for _, file := range api.files {
		for n := range ast.Preorder(file) {
			literal, ok := n.(*ast.CompositeLit)
			if !ok {
				continue
			}
			e, ok := api.info.TypeOf(literal).(*types.Named)
			if !ok || !types.Identical(e.Underlying(), named("endpoint")) {
				continue
			}
			route, args := api.text(api.elements(literal)["route"]), slices.Collect(e.TypeArgs().Types())
			switch kind := e.Obj().Name(); kind {
			case "Endpoint":
				all[route] = bodies{args[0], args[1]}
			case "ProgressEndpoint":
				line, _ := types.Instantiate(nil, named("ProgressLine"), args[1:], false) // only validation can fail
				all[route] = bodies{args[0], line}
			case "RawEndpoint":
				all[route] = bodies{named("None"), args[0]}
			case "StreamEndpoint":
				all[route] = bodies{named("None"), named("Stream")}
			default:
				t.Fatalf("%s is a %s; add that kind of endpoint here", route, kind)
			}
		}
	}
	return all
}

// The record of routes comes from the server of api's tests, so every route in it has a row in the table of rights.
// The suite head checks that a real controller has the same routes.
func TestEveryEndpointIsBound(t *testing.T) {
	recorded, err := os.ReadFile("routes.txt")
	if err != nil {
		t.Fatal(err)
	}
	for route := range endpoints(t) {
		if !strings.Contains(string(recorded), "\n"+route+" answer ") {
			t.Errorf("%s is not in routes.txt; add it to the Routes of its handler, and run make record", route)
		}
	}
}

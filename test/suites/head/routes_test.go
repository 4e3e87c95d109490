//go:build system

package head

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/client"
)

// servesAllRoutes finds a handler that the tests of package api have, and that the controller was not given.
func (h *head) servesAllRoutes(t *testing.T) {
	c := h.Client()
	defer c.Close()
	var described struct{ Paths map[string]map[string]any }
	request := client.Request{Method: http.MethodGet, Path: "/v1/openapi.json"}
	if err := c.Call(t.Context(), request, &described); err != nil {
		t.Fatal(err)
	}
	recorded, err := os.ReadFile("../released/routes.txt")
	routes := regexp.MustCompile(`(?m)^([A-Z]+) (\S+): `).FindAllStringSubmatch(string(recorded), -1)
	if len(routes) == 0 {
		t.Fatalf("the record has no routes: %v", err)
	}
	for _, r := range routes {
		if method, path := r[1], r[2]; described.Paths[path][strings.ToLower(method)] == nil {
			t.Errorf("the controller lacks %s %s; add its handler in internal/controller/api.go", method, path)
		}
	}
}

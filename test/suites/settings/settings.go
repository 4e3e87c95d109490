// Package settings holds the table of the settings that this release applies, the "applied" tags of package fleet, against the tests
// that observe them.
package settings

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// Observe reports an error unless got, what a test saw of a node, is the value of the field with that path. n is the node as it is
// configured; got has the form of fleet.Node.Values. The path must be a string literal, and the function that calls Observe must
// be the one that the field's "applied" tag names.
func Observe(t testing.TB, n fleet.Node, path, got string) {
	t.Helper()
	if path == "bmc.password" && string(n.BMC.Password) == got { // Values has no secrets
		return
	}
	for p, want := range n.Values() {
		if p == path {
			if got != want {
				t.Errorf("%s of node %s is %q, and the node has %q", path, n.Name, want, got)
			}
			return
		}
	}
	t.Errorf("%s of node %s is not set: its effect cannot be observed", path, n.Name)
}

package overlay

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestHostFilesHaveTheKeysOfTheNamedNodes(t *testing.T) {
	state, err := fleet.Draft(nil, fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}))
	if err != nil {
		t.Fatal(err)
	}
	for keysOf, want := range map[string]string{"": "[]", "n2 gone": "[n2 n2]", "n1 n2": "[n1 n1 n2 n2]"} {
		site := &Site{State: state, HostKeySeed: []byte("seed")}
		_, known, err := HostFiles(t.Context(), site, strings.Fields(keysOf), nil, func(int, int) {})
		var nodes []string
		for line := range strings.Lines(known) {
			nodes = append(nodes, strings.Fields(line)[0])
		}
		if got := fmt.Sprint(nodes); err != nil || got != want {
			t.Errorf("keys of %q: got %s, %v; want %s", keysOf, got, err, want)
		}
	}
}

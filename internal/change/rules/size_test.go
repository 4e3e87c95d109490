package rules

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// putNodes returns an edit that puts the nodes with numbers from first to last.
func putNodes(first, last int, settings fleet.Settings) fleet.Edit {
	var nodes []fleet.Node
	for i := first; i <= last; i++ {
		nodes = append(nodes, fleet.Node{Name: fmt.Sprint("n", i), Settings: settings})
	}
	return fleet.Put(nodes...)
}

func TestClustersDoNotGrowAboveTheLimit(t *testing.T) {
	var none fleet.Settings
	above, err := fleet.Draft(nil, putNodes(1, MaxNodes+2, none)) // as an earlier release may have stored it
	if err != nil {
		t.Fatal(err)
	}
	replace := putNodes(0, 0, none)
	replace.Deletes = fleet.Delete(fleet.ObjectNode, "n1").Deletes
	large := fleet.Settings{Tags: map[string]string{"a": strings.Repeat("x", fleet.MaxTag)}}
	for phrase, c := range map[string]struct {
		state fleet.State
		edit  fleet.Edit
		want  error
	}{
		"up to the limit":             {fleet.State{}, putNodes(1, MaxNodes, none), nil},
		"one more":                    {fleet.State{}, putNodes(0, MaxNodes, none), fleet.ErrInvalid},
		"a large value for all nodes": {fleet.State{}, putNodes(1, MaxNodes, large), fleet.ErrInvalid},
		"a large value for a few":     {fleet.State{}, putNodes(1, 100, large), nil},
		"a larger cluster changes":    {above, putNodes(1, MaxNodes+2, none), nil},
		"it replaces a node":          {above, replace, nil},
		"it shrinks":                  {above, fleet.Delete(fleet.ObjectNode, "n1"), nil},
		"it grows":                    {above, putNodes(0, 0, none), fleet.ErrInvalid},
	} {
		if err := CheckSize(c.state, c.edit); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", phrase, err, c.want)
		}
	}
}

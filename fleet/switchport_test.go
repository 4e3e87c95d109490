package fleet

import (
	"slices"
	"testing"
)

func TestNodesAreFoundByTheirPort(t *testing.T) {
	wired := func(name, port string, profiles ...string) Node {
		return Node{Name: name, Profiles: profiles, Settings: Settings{SwitchPort: port}}
	}
	first := mustApply(t, start(t),
		Put(Profile{Name: "chassis", Settings: Settings{SwitchPort: "sw1:9"}}),
		Put(wired("a", "sw1:Gi1/0/1"), wired("b", "sw1:Gi1/0/10"), wired("c", "sw1:3"), wired("d", "SW1:3")),
		Put(wired("e", "", "chassis"), wired("f", "sw1:4", "chassis")))
	changed := mustApply(t, first, Put(wired("a", "sw2:1"), wired("b", "")), Delete(ObjectNode, "d"))
	earlier, err := changed.At(first.Revision())
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		state State
		port  string
		want  []string
	}{
		"in any case, and not by a prefix": {first, "SW1:gi1/0/1", []string{"a"}},
		"two nodes":                        {first, "sw1:3", []string{"c", "d"}},
		"of a profile, unless overridden":  {first, "sw1:9", []string{"e"}},
		"no port":                          {first, "", nil},
		"the former port":                  {changed, "sw1:Gi1/0/1", nil},
		"the new port":                     {changed, "sw2:1", []string{"a"}},
		"unset":                            {changed, "sw1:Gi1/0/10", nil},
		"one of two deleted":               {changed, "sw1:3", []string{"c"}},
		"from a snapshot":                  {reread(t, changed), "sw2:1", []string{"a"}},
		"at an earlier revision":           {earlier, "sw1:3", []string{"c", "d"}},
		"not yet at an earlier revision":   {earlier, "sw2:1", nil},
	} {
		if got := c.state.NodesAtPort(c.port); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q: got %q, want %q", name, c.port, got, c.want)
		}
	}
}

package nodestate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestTagsPlaceNodesInTheirRack(t *testing.T) {
	// Each node is UNIT/HEIGHT/SLOT. Their names are n0, n1 and so on.
	for name, test := range map[string]struct {
		nodes []string
		want  string
	}{
		"the top comes first":    {[]string{"1//", "U10/2U/"}, "[{10 2 [n1] []} {1 1 [n0] []}]"},
		"slots order a chassis":  {[]string{"3/2/10", "3//9", "3//"}, "[{3 2 [n2 n1 n0] [ 9 10]}]"},
		"an overlap is cut":      {[]string{"1/4/", "3/64/"}, "[{3 62 [n1] []} {1 2 [n0] []}]"},
		"bad units place none":   {[]string{"0//", "-1//", "65//", "top//", "1.5//", "/2/1"}, "[]"},
		"a bad height is 1":      {[]string{"1/0/", "2/x/", "3/999/"}, "[{3 1 [n2] []} {2 1 [n1] []} {1 1 [n0] []}]"},
		"a long slot is ignored": {[]string{"1//" + strings.Repeat("x", maxSlot+1)}, "[{1 1 [n0] []}]"},
		"a crowd has no place":   {slices.Repeat([]string{"1//"}, maxNodesPerUnit+1), "[]"},
	} {
		var nodes []fleet.Node
		for i, place := range test.nodes {
			values := strings.Split(place, "/")
			tags := map[string]string{"unit": values[0], "height": values[1], "slot": values[2]}
			nodes = append(nodes, fleet.Node{Name: fmt.Sprint("n", i), Settings: fleet.Settings{Rack: "r1", Tags: tags}})
		}
		rack := Racks(nodes)[0]
		if got := fmt.Sprint(rack.Chassis); got != test.want || len(rack.Nodes) != len(nodes) {
			t.Errorf("%s: got %s and the nodes %q, want %s and all nodes", name, got, rack.Nodes, test.want)
		}
	}
}

func TestRacksAndTheirNodesAreInNaturalOrder(t *testing.T) {
	node := func(name, rack string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack, Tags: map[string]string{"unit": "64"}}}
	}
	got := fmt.Sprint(Racks([]fleet.Node{node("n1", ""), node("n10", "r10"), node("n9", "r10"), node("n2", "r2")}))
	if want := "[{r2 [n2] [{64 1 [n2] []}]} {r10 [n9 n10] [{64 1 [n9 n10] []}]} { [n1] []}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestChassisMayBeFull(t *testing.T) {
	tags := map[string]string{"unit": "1", "height": "2", "slot": strings.Repeat("x", maxSlot)}
	nodes := slices.Repeat([]fleet.Node{{Settings: fleet.Settings{Rack: "r1", Tags: tags}}}, 2*maxNodesPerUnit)
	if got := Racks(nodes)[0].Chassis; len(got) != 1 || len(got[0].Slots) != len(nodes) {
		t.Errorf("got %v, want one chassis with all nodes in slots", got)
	}
}

package patch

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestItemsOfOnePatchAreAppliedInOrder(t *testing.T) {
	const ada, bob, newAda = `{"name":"ada","uid":1}`, `{"name":"bob","uid":2}`, `{"name":"ada","uid":3}`
	for name, c := range map[string]struct {
		resource, inherited, own string
		remove, add              []string
		want                     string // the resource, or a part of the error
	}{
		"a name keeps its place": {
			resource: "localusers", own: "[" + ada + "," + bob + "]", add: []string{newAda},
			want: "[" + newAda + "," + bob + "]",
		},
		"the last of one name wins": {resource: "localusers", add: []string{ada, newAda}, want: "[" + newAda + "]"},
		"a removed item comes back last": {
			resource: "localusers", own: "[" + ada + "," + bob + "]", remove: []string{"ada"}, add: []string{ada},
			want: "[" + bob + "," + ada + "]",
		},
		"a name replaces another key": {
			resource: "localusers", own: `{"first":` + ada + "}", add: []string{newAda}, want: `{"ada":` + newAda + "}",
		},
		"a name removes another key": {
			resource: "localusers", own: `{"first":` + ada + `,"bob":` + bob + "}", remove: []string{"ada"},
			want: `{"bob":` + bob + "}",
		},
		"equal items are added once": {
			resource: "r", own: `[{"a":1,"b":2}]`, add: []string{`{"b": 2, "a": 1}`, "7", "7"},
			want: `[{"a":1,"b":2},7]`,
		},
		"an item is removed however it is written": {
			resource: "r", own: `["x","y",{"a":1,"b":2},[1],"x",7]`, remove: []string{"x", `"y"`, `{"b": 2, "a": 1}`, "[1]"},
			want: "[7]",
		},
		"texts and numbers stay as they are": {
			resource: "r", own: `["<&>",1.50]`, add: []string{"123456789012345678901234567890"},
			want: `["<&>",1.50,123456789012345678901234567890]`,
		},
		"the last item unsets the resource": {resource: "r", own: `{"a":1}`, remove: []string{"a"}},
		"an inherited item is not added":    {resource: "r", inherited: "[1]", add: []string{"1", "2"}, want: "[2]"},
		"an inherited map makes a map":      {resource: "r", inherited: `{"a":1}`, add: []string{`{"b":2}`}, want: `{"b":2}`},
		"a map stays one without its last key": {
			resource: "r", own: `{"a":1}`, remove: []string{"a"}, add: []string{`{"b":2}`}, want: `{"b":2}`,
		},
		"a list stays one without its last item": {
			resource: "r", own: "[1]", remove: []string{"1"}, add: []string{`{"b":2}`}, want: `[{"b":2}]`,
		},

		"one of the items is malformed": {resource: "r", add: []string{"1", `{"a":1,}`}, want: ` in {"a":1,}; want`},
		"the items are too large": {
			resource: "r", add: []string{`"` + strings.Repeat("x", fleet.MaxResource) + `"`}, want: "add fewer items",
		},
		"one of the items is absent":    {resource: "r", own: "[1]", remove: []string{"1", "2"}, want: "2: not found"},
		"one of the items is inherited": {resource: "r", inherited: "[2]", remove: []string{"2"}, want: "from profile p"},
		"a number takes no items":       {resource: "r", own: "1", add: []string{"2"}, want: "neither a list nor a map"},
	} {
		path := resourcePath(c.resource)
		profile := fleet.Object{Profile: &fleet.Profile{Name: "p"}}
		node := fleet.Object{Node: &fleet.Node{Name: "n1", Profiles: []string{"p"}}}
		if profile.Set(path, c.inherited) != nil || node.Set(path, c.own) != nil {
			t.Fatalf("%s: a resource of the case is invalid", name)
		}
		state := statetest.Cluster(t, fleet.Edit{Puts: []fleet.Object{profile, node}})
		p := Patch{Kind: fleet.ObjectNode, Select: "n1"}
		for _, text := range c.remove {
			p.Remove = append(p.Remove, FieldValue{path, text})
		}
		for _, text := range c.add {
			p.Add = append(p.Add, FieldValue{path, text})
		}
		result, err := p.Apply(t.Context(), state, nil)
		if err != nil {
			if c.want == "" || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %s", name, err, c.want)
			}
		} else if got := result.Edit.Puts[0].Node.Resources[c.resource]; string(got) != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestInheritedItemsShareAWarning(t *testing.T) {
	profile := fleet.Profile{Name: "p", Settings: fleet.Settings{Resources: map[string]fleet.Resource{"r": "[1,2,3]"}}}
	node := fleet.Node{Name: "n1", Profiles: []string{"p"}}
	state := statetest.Cluster(t, fleet.Edit{Puts: []fleet.Object{{Profile: &profile}, {Node: &node}}})
	p := Patch{Kind: fleet.ObjectNode, Select: "n1", Add: []FieldValue{{"resources.r", "1"}, {"resources.r", "2"}}}
	result, err := p.Apply(t.Context(), state, nil)
	want := "node n1: 2 items are inherited, and are not added to resources.r a second time"
	if got := strings.Join(result.Warnings, "\n"); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

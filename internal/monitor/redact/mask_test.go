package redact

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAMaskHidesValuesInEveryFormOfAnAnswer(t *testing.T) {
	m := NewMask(statetest.Cluster(t,
		fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{
			Drain: `drain -w "plugh" <x`, Undrain: "PW=plugh go",
		}}),
		fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{
			Checks: map[string]string{"a": "nhc -a", "b": "nhc -a -w plugh", "c": "/bin/true"},
			BIOS:   map[string]string{"Key": "1"},
		}})), nil)
	differs := inventory.Difference{Setting: inventory.SettingBIOS, Name: "Key", Want: "plugh", Have: "x"}
	for _, c := range [][2]string{
		{`["nhc -a","nhc -a -w plugh"]`, `["nhc (hidden)","nhc (hidden)"]`},
		{`["/bin/true","PW=plugh go"]`, `["/bin/true","(hidden)"]`},
		{`"nhc -a -w plug"`, `"nhc (hidden) -w plug"`}, // a guess tells nothing about the longer command
		{`"` + inJSON(`command "drain -w \"plugh\" <x" failed`) + `"`, `"command \"drain (hidden)\" failed"`},
		{`{"bios":{"Key":"1"},"rack":"1"}`, `{"bios":{"Key":"(hidden)"},"rack":"1"}`},
		{`{"field":"bios.Key","more":[{"value":"2"}]}`, `{"field":"bios.Key","more":[{"value":"(hidden)"}]}`},
		{`{"usual":"2","what":"BIOS setting Key"}`, `{"usual":"(hidden)","what":"BIOS setting Key"}`},
		{`{"name":"Other","want":"2"}`, `{"name":"Other","want":"2"}`},
		{`"n1: ` + differs.String() + `"`, `"n1: BIOS setting Key is (hidden)"`},
		{`"BIOS setting Key changed from a to b"`, `"BIOS setting Key changed from (hidden)"`},
		{`"` + inventory.DescribePending(map[string]string{"Key": "plugh"}) + `"`, `"Key=(hidden)"`},
	} {
		answer, want := c[0], c[1]
		if got, err := m.JSON([]byte(answer)); err != nil || string(got) != want {
			t.Errorf("%s: got %s, %v; want %s", answer, got, err, want)
		}
	}
	files := []File{{"a.json", `{"bios":{"Key":"plugh"}}`}, {"a.log", "Key"}}
	if m.Files(files); strings.Contains(files[0].Content, "plugh") || files[1].Content != "Key" {
		t.Errorf("the bundle has %v, want no value of the setting", files)
	}
}

func TestAMaskKnowsEverySettingThatIsACommand(t *testing.T) {
	for field := range reflect.TypeFor[fleet.Settings]().Fields() {
		if field.Tag.Get("redact") != "command" {
			continue
		}
		var p fleet.Profile
		path, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if v := reflect.ValueOf(&p.Settings).Elem().FieldByName(field.Name); v.Kind() == reflect.String {
			v.SetString("a b")
		} else {
			v.Set(reflect.ValueOf(map[string]string{"x": "a b"}))
		}
		if !slices.Contains(commandsOf(fleet.Object{Profile: &p}), "a b") || new(Mask).Value(path, "a b") == "a b" {
			t.Errorf("%s is a command; add it to commandsOf and Mask.Value", path)
		}
	}
}

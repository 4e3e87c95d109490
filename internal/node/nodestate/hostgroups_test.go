package nodestate

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func inventoryOf(t *testing.T, views ...NodeView) HostGroups {
	profiles := []fleet.Profile{{Name: "gpu"}, {Name: "idle"}, {Name: "a-b"}, {Name: "a.b"}}
	return NewHostGroups(statetest.Cluster(t, fleet.Put(profiles...)), views)
}

func TestNodeIsInTheGroupsOfItsSettingsAndItsState(t *testing.T) {
	settings := fleet.Settings{Rack: "r-1", Group: "chem"}
	inv := inventoryOf(t,
		NodeView{Node: fleet.Node{Name: "n10", Profiles: []string{"gpu", "a-b"}, Settings: settings}, State: "ready",
			Next: debian1},
		NodeView{Node: fleet.Node{Name: "n2"}, State: "first-byte"})
	for node, want := range map[string]string{
		"n10": "all group_chem image_debian profile_gpu rack_r_1 state_ready", "n2": "all state_first_byte", "gone": "",
	} {
		if got := strings.Join(inv.GroupsOf(node), " "); got != want {
			t.Errorf("%s: got %q, want %q", node, got, want)
		}
	}
	if got := inv.Groups[AllGroup]; !slices.Equal(got, []string{"n2", "n10"}) {
		t.Errorf("got the nodes %q, want them in natural order", got)
	}
	if len(inv.Warnings) != 1 || !strings.Contains(inv.Warnings[0], "the profiles a-b and a.b would share it") {
		t.Errorf("got the warnings %q", inv.Warnings)
	}
}

func TestEmptyGroupsExist(t *testing.T) {
	names := inventoryOf(t).GroupNames()
	for _, want := range []string{"all", "image_debian", "profile_idle", "state_failing", "state_ready"} {
		if !slices.Contains(names, want) {
			t.Errorf("%q lacks %s", names, want)
		}
	}
}

func TestAnsibleGetsNoTemplateAndNoReservedName(t *testing.T) {
	inv := HostGroups{
		Hosts: []InventoryHost{{Name: "all"}, {Name: "ungrouped"},
			{Name: "n1", Tags: map[string]string{"a": "{{ b }}"}}},
		Groups: map[string][]string{"rack_r1": {"all", "n1"}},
	}
	list, warnings := inv.Ansible()
	const want = `{"_meta":{"hostvars":{"n1":{"samara_rack":"","samara_group":"","samara_image":"","samara_state":"",` +
		`"samara_profiles":[],"samara_tags":{"a":{"__ansible_unsafe":"{{ b }}"}}}}},"rack_r1":{"hosts":["n1"]}}`
	if got, err := json.Marshal(list); err != nil || string(got) != want || len(warnings) != 2 {
		t.Errorf("got %s, %v and the warnings %q, want %s and two", got, err, warnings, want)
	}
}

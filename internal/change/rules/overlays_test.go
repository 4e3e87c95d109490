package rules

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestListsNameOverlaysThatExist(t *testing.T) {
	lists := func(names ...string) fleet.Settings { return fleet.Settings{RuntimeOverlays: names} }
	node := func(names ...string) fleet.Edit { return fleet.Put(fleet.Node{Name: "n2", Settings: lists(names...)}) }
	join := func(a, b fleet.Edit) fleet.Edit {
		return fleet.Edit{Puts: append(a.Puts, b.Puts...), Deletes: append(a.Deletes, b.Deletes...)}
	}
	before, err := fleet.Draft(nil, join(
		join(fleet.Put(fleet.Overlay{Name: "site"}, fleet.Overlay{Name: "hosts"}), fleet.Put(
			fleet.Profile{Name: "old", Settings: lists("gone")}, fleet.Profile{Name: "unused", Settings: lists("lost")})),
		fleet.Put(fleet.Node{Name: "n1", Profiles: []string{"old"}, Settings: lists("site")}),
	))
	if err != nil {
		t.Fatal(err)
	}
	if got := Violations(before); len(got) != 1 || !strings.HasPrefix(got[0].String(), `profile old: runtime_overlays`) {
		t.Errorf("violations %q, want the name in the profile old", got)
	}
	imported := node("stie")
	imported.Import = true
	deleteSite := fleet.Delete(fleet.ObjectOverlay, "site")
	for name, c := range map[string]struct {
		edit             fleet.Edit
		refusal, warning string // parts of them
	}{
		"of the site and of Samara": {edit: node("site", "munge", "~hosts")},
		"misspelt":                  {edit: node("~site", "stie"), refusal: "did you mean site?"},
		"misspelt behind a tilde":   {edit: node("~NetworkManger"), refusal: "did you mean NetworkManager?"},
		"in an unused profile":      {edit: fleet.Put(fleet.Profile{Name: "p", Settings: lists("stie")}), refusal: "stie"},
		"with its overlay":          {edit: join(node("new"), fleet.Put(fleet.Overlay{Name: "new"}))},
		"a stored name":             {edit: node("gone")},
		"a stored name removed":     {edit: node("~gone")},
		"of Warewulf":               {edit: node("ignition"), warning: "overlay ignition has no effect"},
		"in an import":              {edit: imported, warning: `there is no overlay "stie"`},
		"deleted in use":            {edit: deleteSite, refusal: "overlay site: in use by node n1"},
		"deleted with its use":      {edit: join(deleteSite, fleet.Put(fleet.Node{Name: "n1"}))},
		"the site's part deleted":   {edit: fleet.Delete(fleet.ObjectOverlay, "hosts")},
		"by a profile that had no node": {
			edit: fleet.Put(fleet.Node{Name: "n2", Profiles: []string{"unused"}}), refusal: "profile unused: runtime_overlays",
		},
		"a wrong mount in an unused profile": {
			edit: fleet.Put(fleet.Profile{Name: "p", Settings: withMounts(noFile)}), warning: "profile p: resources.fstab",
		},
	} {
		warnings, err := check(t, before, c.edit)
		refusal := ""
		if err != nil {
			refusal = err.Error()
		}
		for _, pair := range [][2]string{{refusal, c.refusal}, {strings.Join(warnings, "\n"), c.warning}} {
			if got, want := pair[0], pair[1]; !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s: %q, want %q", name, got, want)
			}
		}
	}
}

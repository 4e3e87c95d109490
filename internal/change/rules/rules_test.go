package rules

import (
	"errors"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

const (
	good   fleet.Resource = `[{"file":"/home","spec":"nfs1:/home"}]`
	noFile fleet.Resource = `[{"path":"/home","spec":"nfs1:/home"}]`
	other  fleet.Resource = `[{"file":"/data"}]`
	noList fleet.Resource = `{"file":"/home","spec":"nfs1:/home"}`
)

func withMounts(r fleet.Resource) fleet.Settings {
	return fleet.Settings{Resources: map[string]fleet.Resource{"fstab": r}}
}

// stored returns a state in which an earlier release has given the nodes old1 and old2 a mount without a mount point.
func stored(t *testing.T) fleet.State {
	t.Helper()
	edit := fleet.Put(fleet.Profile{Name: "old", Settings: withMounts(noFile)}, fleet.Profile{Name: "empty"})
	edit.Puts = append(edit.Puts, fleet.Put(
		fleet.Node{Name: "old1", Profiles: []string{"old"}},
		fleet.Node{Name: "old2", Profiles: []string{"old"}},
		fleet.Node{Name: "n1", Profiles: []string{"empty"}},
	).Puts...)
	s, err := fleet.Draft(nil, edit)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// check returns what Check says about an edit that the log accepts.
func check(t *testing.T, before fleet.State, edit fleet.Edit) (warnings []string, err error) {
	t.Helper()
	change, err := NewChange(before, fleet.Entry{Command: edit})
	if err != nil {
		t.Fatalf("the log must accept the edit: %v", err)
	}
	return Check(change)
}

func TestStoredValuesAreListed(t *testing.T) {
	got := Violations(stored(t))
	if len(got) != 1 || !strings.HasPrefix(got[0].String(), `profile old: resources.fstab: the mount {"path":"/home"`) {
		t.Errorf("violations %q, want the mount of the profile old", got)
	}
}

func TestStoredValuesAreFailuresOfTheirNodes(t *testing.T) {
	s := stored(t)
	v := Violations(s)[0]
	fatal := &overlay.Failure{Node: "old1", Overlay: "fstab", Reason: v.Field + ": " + v.Reason}
	got := Join([]*overlay.Failure{fatal}, Failures(s, []string{"n1", "old1", "old2"}))
	want := overlay.Failure{Node: "old2", Reason: v.String(), Level: overlay.Wrong}
	if len(got) != 2 || *got[1] != want {
		t.Errorf("failures %v, want that of old1 and %v", got, want)
	}
}

func TestOnlyNewViolationsAreRefused(t *testing.T) {
	node := func(s fleet.Settings) fleet.Edit { return fleet.Put(fleet.Node{Name: "n2", Settings: s}) }
	profile := func(name string, r fleet.Resource) fleet.Edit {
		return fleet.Put(fleet.Profile{Name: name, Settings: withMounts(r)})
	}
	unused := withMounts(noList)
	unused.RuntimeOverlays = []string{"~fstab"}
	replaced := node(withMounts(noList))
	replaced.Puts = append(replaced.Puts,
		fleet.Put(fleet.Overlay{Name: "fstab", Files: []fleet.OverlayFile{{Path: "/etc/fstab.ww"}}}).Puts...)
	old := []string{"old"}
	for name, c := range map[string]struct {
		edit fleet.Edit
		want string // in the refusal; "" is none
	}{
		"a good value":              {node(withMounts(good)), ""},
		"mounts by name":            {node(withMounts(`{"home":` + noList + `}`)), ""},
		"one mount without a list":  {node(withMounts(noList)), "is no list"},
		"a mount without a device":  {node(withMounts(other)), `node n2: resources.fstab: invalid value: the mount {"file"`},
		"without the overlay":       {node(unused), ""},
		"with the site's template":  {replaced, ""},
		"by a profile":              {profile("empty", noList), "profile empty"},
		"a stored value for more":   {fleet.Put(fleet.Node{Name: "n1", Profiles: old}), ""},
		"a stored value copied":     {node(withMounts(noFile)), ""},
		"a good one beside it":      {profile("old", good[:len(good)-1]+","+noFile[1:]), ""},
		"another wrong one with it": {profile("old", noFile[:len(noFile)-1]+","+other[1:]), "/data"},
		"a map over a list": {
			fleet.Put(fleet.Node{Name: "n2", Profiles: old, Settings: withMounts(`{"home":` + noList + `}`)}),
			"node n2: resources.fstab: invalid value: this map replaces the list of profile old",
		},
		"a stored value corrected": {profile("old", good), ""},
		"a node with one deleted":  {fleet.Delete(fleet.ObjectNode, "old1"), ""},
	} {
		_, err := check(t, stored(t), c.edit)
		if c.want == "" && err != nil {
			t.Errorf("%s: %v, want no error", name, err)
		}
		if c.want != "" && (!errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, want ErrInvalid and %q", name, err, c.want)
		}
	}
}

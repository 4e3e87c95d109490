package inventory

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// withKey returns a reading with a value of the setting Key, and with its type in the registry. Either may be "".
func withKey(value, kind string) (h hwinventory.Hardware) {
	if value != "" {
		h.Settings, h.Pending = map[string]string{"Key": value}, map[string]string{"Key": value + "2"}
	}
	if kind != "" {
		h.Registry = bios.Registry{"Key": {Type: kind}}
	}
	return h
}

func saved(t *testing.T, s *Store) string {
	t.Helper()
	var file bytes.Buffer
	if err := s.Save(&file, "c"); err != nil {
		t.Fatal(err)
	}
	return file.String()
}

func TestNoReadingKeepsAPasswordThatAnyRegistryHasNamed(t *testing.T) {
	type reading struct{ node, value, kind string }
	for what, readings := range map[string][]reading{
		"the name is known first":      {{"n1", "", "Password"}, {"n2", "sesame", ""}},
		"the value is read first":      {{"n2", "sesame", ""}, {"n1", "", "Password"}},
		"the BMC loses its registry":   {{"n1", "", "Password"}, {"n1", "sesame", ""}, {"n1", "sesame3", ""}},
		"the registry appears later":   {{"n1", "sesame", ""}, {"n1", "", "Password"}},
		"the value changes afterwards": {{"n2", "sesame", ""}, {"n1", "", "Password"}, {"n2", "sesame3", ""}},
	} {
		s := newSite(t, 2)
		peer := s.anotherStore()
		var changes []Change
		var cursor uint64
		for _, r := range readings {
			changes = append(changes, s.bmcAnswers(r.node, withKey(r.value, r.kind), nil)...)
			var batch Batch
			batch, cursor = s.Since(cursor)
			peer.Merge(batch)
		}
		if all := fmt.Sprint(changes, saved(t, s.Store), saved(t, peer)); strings.Contains(all, "sesame") {
			t.Errorf("%s: the events and the files of two controllers have the password: %s", what, all)
		}
	}
}

func TestNameOfAPasswordOutlastsItsMachine(t *testing.T) {
	s := newSite(t, 2)
	s.bmcAnswers("n1", withKey("", "Password"), nil)
	s.agentFinds("n2", same)
	s.state = statetest.Apply(t, s.state, fleet.Edit{Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n1"}}})
	s.Follow()
	restarted, joined := s.anotherStore(), s.anotherStore()
	if err := restarted.Load(strings.NewReader(saved(t, s.Store)), "c"); err != nil {
		t.Fatal(err)
	}
	batch, _ := s.Since(0)
	joined.Merge(batch)
	for what, store := range map[string]*Store{"same": s.Store, "restarted": restarted, "joined": joined} {
		if !store.HidesField(fleet.Ref{Kind: fleet.ObjectProfile, Name: "compute"}, "bios.Key") {
			t.Errorf("the %s controller shows the password", what)
		}
	}
}

func TestAnotherModelKeepsASettingOfTheSameName(t *testing.T) {
	s := newSite(t, 3)
	n2, _ := s.state.Node("n2")
	n2.Profiles = []string{"other"}
	other := fleet.Profile{Name: "other", Settings: fleet.Settings{BIOS: map[string]string{"Key": "F2"}}}
	s.state = statetest.Apply(t, s.state, fleet.Put(other), fleet.Put(n2))
	s.bmcAnswers("n1", withKey("", "Password"), nil)
	s.bmcAnswers("n2", withKey("F2", "Enumeration"), nil)
	s.bmcAnswers("n3", withKey("F2", "Enumeration"), nil)
	if got := s.Assess().StatusOf("n2"); got != Matches {
		t.Errorf("n2 is %s, want that it matches its baseline", got)
	}
	for profile, isRefused := range map[string]bool{"other": false, "compute": true, "unused": true} {
		edit := fleet.Put(fleet.Profile{Name: profile, Settings: fleet.Settings{BIOS: map[string]string{"Key": "F1"}}})
		if _, _, err := s.CheckEdit(s.state, edit, EditOrigin{ReadsSecrets: true}); (err != nil) != isRefused {
			t.Errorf("profile %s: got %v, want a refusal: %t", profile, err, isRefused)
		}
	}
}

func TestNamesOfPasswordsAreBounded(t *testing.T) {
	s := newSite(t, 1)
	s.bmcAnswers("n1", withKey("", "Password"), nil)
	var flood Batch
	for i := range 2 * maxPasswords {
		flood.Passwords = append(flood.Passwords, fmt.Sprint("A", i))
	}
	s.Merge(flood)
	if got := len(s.knownPasswords()); got != maxPasswords || !s.Machine("n2").HidesField("bios.Key") {
		t.Errorf("got %d names, want %d with the first one among them", got, maxPasswords)
	}
}

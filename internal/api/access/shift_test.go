package access

import (
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestChangeWarnsOfWhatTechniciansGainAndLose(t *testing.T) {
	user := func(name string, g fleet.Grant) fleet.Command {
		return fleet.AddCertificate{
			Name: name, Role: g.Role, Nodes: g.Nodes, Serial: "1", Expires: time.Now().Add(time.Hour),
		}
	}
	inRack := func(name, rack string) fleet.Edit {
		return fleet.Put(fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack}})
	}
	provider := fleet.SSOProvider{Issuer: "i", ClientID: "c", NameClaim: "n", GroupsClaim: "g", Life: time.Hour}
	before := statetest.Apply(t, newSite(t, fleet.Services{}),
		user("tom", technician("@r1")), user("ann", technician(AllNodes)),
		user("mia", fleet.Grant{Role: fleet.UserAdmin}),
		fleet.SetSSO{Provider: provider}, fleet.MapSSOGroup{Group: "lab", Grant: technician("&rack!=r1")})
	rename := inRack("n9", "")
	rename.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n2"}}
	nodes := func(names ...string) []fleet.Ref { return fleet.Delete(fleet.ObjectNode, names...).Deletes }
	const tom, lab = "user tom, a technician of @r1, ", "sso group lab, a technician of &rack!=r1, "
	for name, c := range map[string]struct {
		change  fleet.Command
		changed []fleet.Ref
		want    []string
	}{
		"a move": {
			inRack("n1", "r2"), nodes("n1"),
			[]string{lab + "gains the rights to node n1", tom + "loses the rights to node n1"},
		},
		"a move of a profile": {
			fleet.Put(fleet.Profile{Name: "storage", Settings: fleet.Settings{Rack: "r1"}}),
			[]fleet.Ref{{Kind: fleet.ObjectProfile, Name: "storage"}},
			[]string{lab + "loses the rights to node stor1", tom + "gains the rights to node stor1"},
		},
		"a new node":              {inRack("n3", ""), nodes("n3"), []string{lab + "gains the rights to node n3"}},
		"a move within the limit": {inRack("n2", "r3"), nodes("n2"), nil},
		"a deleted node":          {fleet.Delete(fleet.ObjectNode, "n1"), nodes("n1"), nil},
		"a new name":              {rename, nodes("n2", "n9"), nil},
		"a new technician":        {user("eve", technician("@r2")), nil, nil},
		"a narrower grant": {
			fleet.SetUserNodes{Name: "tom", Nodes: "g1"}, nil,
			[]string{"user tom, a technician of g1, loses the rights to node n1"},
		},
		"a first limit": {
			fleet.SetUserNodes{Name: "ann", Nodes: "@all,!n2"}, nil,
			[]string{"user ann, a technician of @all,!n2, loses the rights to node n2"},
		},
		"the end of a limit": {
			fleet.MapSSOGroup{Group: "lab", Grant: technician(AllNodes)}, nil,
			[]string{"sso group lab, a technician of @all, gains the rights to " +
				fleet.NodeRange([]string{"g1", "n1"})},
		},
		"another role": {fleet.MapSSOGroup{Group: "lab", Grant: fleet.Grant{Role: fleet.UserViewer}}, nil, nil},
	} {
		if got := ShiftWarnings(before, statetest.Apply(t, before, c.change), c.changed); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

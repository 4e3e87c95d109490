package difference

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestARenameTakesAMaintenanceAlong(t *testing.T) {
	mac, err := fleet.ParseMAC("02:00:00:00:00:01")
	if err != nil {
		t.Fatal(err)
	}
	n := fleet.Node{Name: "old"}
	n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: mac}}
	s := applied(t, applied(t, draft(t), fleet.Put(n)), fleet.StartRollout{Rollout: fleet.Rollout{
		Purpose: fleet.PurposeMaintenanceStart, Stages: []fleet.Stage{fleet.StageDrain}, Waves: [][]string{{"old"}},
		Why: "fan", Timeout: time.Hour,
	}})
	n.Name = "new"
	rename := fleet.Edit{Puts: fleet.Put(n).Puts, Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: "old"}}}
	if s = applied(t, s, FollowRenames(s, rename, time.Now())); !s.InMaintenance("new") {
		t.Error("the rename has ended the maintenance")
	}
}

func TestRenameKnowsMachinesByTheirIPv6Addresses(t *testing.T) {
	node := func(name string, mac byte, address string) fleet.Object {
		n := &fleet.Node{Name: name}
		n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: fleet.MAC{2, 5: mac}, IP6: netip.MustParseAddr(address)}}
		return fleet.Object{Node: n}
	}
	swap := func(addressOfA, addressOfB string) []Rename {
		return renamesIn(fleet.Record{Changed: []fleet.Change{
			{Name: "a", Before: node("a", 1, "fd77::1"), After: node("a", 2, addressOfA)},
			{Name: "b", Before: node("b", 2, "fd77::2"), After: node("b", 1, addressOfB)},
		}})
	}
	got := swap("fd77::2", "fd77::1")
	if len(got) != 2 || !slices.Contains(got[0].Addresses, netip.MustParseAddr("fd77::1")) {
		t.Errorf("swapped names: got %+v, want two renames with the machines' addresses", got)
	}
	if got := swap("fd77::1", "fd77::2"); got != nil {
		t.Errorf("swapped MAC addresses: got %+v, want no rename", got)
	}
}

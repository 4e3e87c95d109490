package difference

import (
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

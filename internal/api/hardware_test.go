package api

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// readBMC gives the inventory a reading of a node's BMC, with a value of the BIOS setting SMT.
func (r *rig) readBMC(t *testing.T, node, smt string) {
	t.Helper()
	n, err := r.State().Resolve(node)
	if err != nil {
		t.Fatal(err)
	}
	r.parts.Inventory.RecordBMC(inventory.NewRequest(n, inventory.Machine{}, fleet.Boot{}, hwinventory.Everything),
		hwinventory.Hardware{
			Parts:    []fleet.Part{{Kind: fleet.PartSystem, Model: "R750", Serial: "S1"}},
			Settings: map[string]string{"SMT": smt},
			Registry: bios.Registry{"SMT": {}},
		}, nil)
}

func TestAnUpdateStartsOnlyAsItWasShown(t *testing.T) {
	rig, now := newRig(t), time.Now()
	n, _ := rig.State().Node("n1")
	n.Image, n.BIOS = fleet.ImageRef{Name: "debian"}, map[string]string{"SMT": "Off"}
	n.BMC.Driver, n.BMC.Address = fleet.BMCRedfish, netip.MustParseAddr("10.1.0.111")
	propose(t, rig.memory, fleet.Put(n))
	rig.latest["n1"] = fleet.Boot{
		ID: "b1", Node: "n1", LastSeen: now, Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: now}},
		UserProcesses: new(false),
	}
	c, q := rig.local(t), rollout.RolloutRequest{BIOS: true, Select: "n1"}
	allow := Patch{Kind: fleet.ObjectCluster, Set: []patch.FieldValue{{Field: "bios_write", Value: "true"}}}
	if _, err := PatchConfig.Send(t.Context(), c, allow, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	shown := func(smt string) rollout.RolloutRequest {
		rig.readBMC(t, "n1", smt)
		plan, err := StartRollout.Send(t.Context(), c, q, ChangeOptions{DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		return *plan.Description.Request
	}
	stale, fresh := shown("On"), shown("Auto")
	for _, try := range []struct {
		name    string
		request rollout.RolloutRequest
		want    error
	}{
		{"without shown", q, fleet.ErrInvalid},
		{"with that of other differences", stale, fleet.ErrConflict},
		{"with that of its dry run", fresh, nil},
	} {
		before := rig.State().Revision()
		_, err := StartRollout.Send(t.Context(), c, try.request, ChangeOptions{})
		if started := rig.State().Revision() != before; !errors.Is(err, try.want) || started != (try.want == nil) {
			t.Errorf("%s: got %v, started: %t; want %v", try.name, err, started, try.want)
		}
	}
}

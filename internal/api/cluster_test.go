package api

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// successors returns new keys for the cluster of a rig.
func successors(t testing.TB, rig *rig) func(fleet.Cluster) (fleet.RotateKeys, error) {
	t.Helper()
	return func(c fleet.Cluster) (fleet.RotateKeys, error) {
		ca, key, err := identity.NewAuthority(c.Name, time.Now())
		if err != nil {
			return fleet.RotateKeys{}, err
		}
		old, err := rig.authority.CrossSign(ca)
		return fleet.RotateKeys{CA: ca, OldCA: old, CAKey: key, MeshKey: fleet.Secret(canary)}, err
	}
}

// TestAConnectionDoesNotOutliveItsCA keeps the connections of two clients open while the keys are rotated.
func TestAConnectionDoesNotOutliveItsCA(t *testing.T) {
	rig := newRig(t)
	admin, mia := rig.remote(t, identity.ClusterAdmin()), letIn(t, rig, "mia", fleet.UserViewer)
	rotate := func(r KeyRequest) Keys {
		t.Helper()
		keys, err := RotateKeys.Send(t.Context(), rig.local(t), r, ChangeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return keys
	}
	first := rotate(KeyRequest{Finish: true}) // there is nothing to finish
	rig.latest["n1"] = fleet.Boot{ID: "b", Node: "n1", LastSeen: time.Now(), CA: "another"}
	keys := rotate(KeyRequest{})
	if first.Rotating || !keys.Rotating || !keys.Created.After(first.Created) || !slices.Contains(keys.Users, "mia") || !slices.Equal(keys.Nodes, []string{"n1"}) {
		t.Errorf("the keys were %+v, and are %+v; want new ones, and the old ones used by node n1 and user mia", first, keys)
	}
	if again := rotate(KeyRequest{}); !again.Created.Equal(keys.Created) {
		t.Errorf("a rotation in progress was started again: keys of %s, then of %s", keys.Created, again.Created)
	}
	for who, c := range map[string]*Client{"admin": admin, "mia": mia} {
		if _, err := c.Status(t.Context()); err != nil {
			t.Errorf("%s, while the old keys are accepted: %v", who, err)
		}
	}
	if _, err := RotateKeys.Send(t.Context(), rig.local(t), KeyRequest{Finish: true}, ChangeOptions{}); !errors.Is(err,
		fleet.ErrInUse) {
		t.Errorf("finished while a controller uses the old keys: %v, want fleet.ErrInUse", err)
	}
	propose(t, rig.memory, fleet.RemoveOldKeys{})
	for who, c := range map[string]*Client{"admin": admin, "mia": mia} {
		if _, err := c.Status(t.Context()); !errors.Is(err, fleet.ErrNotTrusted) {
			t.Errorf("%s, after the rotation: %v, want fleet.ErrNotTrusted", who, err)
		}
	}
}

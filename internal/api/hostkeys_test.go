package api

import (
	"context"
	"errors"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/hostkeys"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A controller of 0.4.0 with a damaged seal key starts such a rotation.
func TestARotationWithAnUnreadableSeedCanOnlyBeCanceled(t *testing.T) {
	rig := newRig(t)
	propose(t, rig.memory, fleet.RotateHostKeys{Step: fleet.HostKeysStart, Seed: fleet.Secret("unreadable")})
	h := ClusterHandler{Changer: rig.server.changer, HostKeys: hostkeys.Rotator{
		Latest: rig.Latest,
		FileIDs: func(context.Context, []overlay.NodeImage) (map[string]fleet.NodeFiles, error) {
			return nil, errors.Join(fleet.ErrInvalid, sealing.ErrSealed)
		},
	}}
	rig.server.rebind(RotateHostKeys.Bind(h.rotateHostKeys))
	take := func(step fleet.HostKeyStep) error {
		_, err := RotateHostKeys.Send(t.Context(), rig.local(t), HostKeyRequest{Step: step, Force: true}, ChangeOptions{})
		return err
	}
	if take(fleet.HostKeysSwitch) == nil {
		t.Error("nodes were switched to the unreadable seed")
	}
	err := take(fleet.HostKeysCancel)
	if cluster, _ := rig.State().Cluster(); err != nil || cluster.HostKeyRotation.Step != "" {
		t.Errorf("cancel: got the step %q and %v, want no rotation", cluster.HostKeyRotation.Step, err)
	}
}

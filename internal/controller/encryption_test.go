package controller

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAgentThatCannotEncryptGetsNoLayoutWithEncryption(t *testing.T) {
	t.Parallel()
	a, state, _ := newAgents(t)
	n, _ := state.Node("n2")
	n.Root, n.Cache = fleet.RootDisk, "nvme"
	a.State = func() fleet.State { return state }
	a.RequestedAddress = func(fleet.MAC, netip.Addr) bool { return true }
	for name, c := range map[string]struct {
		setting, agent bool
		want           error
	}{
		"an earlier agent":                    {true, false, fleet.ErrStaleBoot},
		"an earlier agent, and no encryption": {false, false, nil},
		"the present agent":                   {true, true, nil},
	} {
		n.EncryptDisks = &c.setting
		state = statetest.Apply(t, state, fleet.EnableDisks{Enabled: true}, fleet.Put(n))
		r := enrollRequest(t, n.Interfaces[0].MAC)
		r.Encrypts = c.agent
		got, err := a.Enroll(t.Context(), requestOf("", netip.MustParseAddrPort("10.0.0.10:700")), r)
		if !errors.Is(err, c.want) || got.Manifest.Disks.Encrypt != (c.setting && c.agent) {
			t.Errorf("%s: got %+v, %v; want the error %v", name, got.Manifest.Disks, err, c.want)
		}
	}
}

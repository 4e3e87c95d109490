package controller

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// withOperation returns a state in which the operation "op" has begun for n1. With a stage, the node has entered that.
func withOperation(t *testing.T, state fleet.State, one fleet.Rollout, stage fleet.Stage) fleet.State {
	t.Helper()
	one.Name, one.Waves, one.Timeout = "op", [][]string{{"n1"}}, time.Hour
	state = statetest.Apply(t, state,
		fleet.StartRollout{Rollout: one}, fleet.StepRollout{Name: "op", Begin: 1, Staged: stage != ""})
	if stage == "" {
		return state
	}
	return statetest.Apply(t, state, fleet.StepRollout{
		Name: "op", After: state.LastStep(),
		Stages: map[string]fleet.Stage{"n1": stage}, Boots: map[string]string{"n1": "b1"},
	})
}

func drainedNode() fleet.Node {
	port := fleet.Interface{Name: "default", IP: netip.MustParseAddr("10.0.0.9")}
	n := fleet.Node{Name: "n1"}
	n.Image, n.Drain, n.Interfaces = fleet.ImageRef{Name: "debian"}, "wait-for-jobs", []fleet.Interface{port}
	return n
}

func TestNoOperationActsAfterARestore(t *testing.T) {
	operation := func(p fleet.Purpose, stage fleet.Stage) fleet.Rollout {
		return fleet.Rollout{Purpose: p, Why: "fan", Stages: []fleet.Stage{fleet.StageDrain, stage, fleet.StageReturn}}
	}
	update := func(flash string) fleet.Rollout {
		changes := []fleet.UpdateChange{{Nodes: []string{"n1"}}}
		return fleet.Rollout{Method: fleet.MethodReboot, Update: &fleet.Update{Flash: flash, Changes: changes}}
	}
	image := fleet.Rollout{Target: fleet.Target{Image: fleet.ImageRef{Name: "debian", Version: 1}}}
	undoing := image
	undoing.Rollback = image.Target
	pause := []fleet.Command{fleet.SetRollout{Name: "op", State: fleet.RolloutPaused}}
	const waiting = fleet.StageWaiting
	for name, c := range map[string]struct {
		one         fleet.Rollout
		stage, want fleet.Stage
		then        []fleet.Command
	}{
		"a power-off that drains": {operation(fleet.PurposePowerOff, "off"), "drain", waiting, nil},
		"a paused power-off":      {operation(fleet.PurposePowerOff, "off"), "off", waiting, pause},
		"a maintenance":           {operation(fleet.PurposeMaintenanceStart, "shutdown"), "shutdown", waiting, nil},
		"a start":                 {operation(fleet.PurposeClusterStart, "start"), "start", waiting, nil},
		"a repair":                {operation(fleet.PurposeRepair, "cycle"), "cycle", waiting, nil},
		"a node that has booted":  {operation(fleet.PurposeReboot, "reset"), "return", "return", nil},
		"a paused rollout":        {image, "reboot", waiting, pause},
		"a wave without stages":   {image, "", "", nil},
		"one that rolls back":     {undoing, "reboot", waiting, nil},
		"BIOS settings":           {update(""), "bios", waiting, nil},
		"firmware":                {update("flash"), "flash", "flash", nil},
	} {
		t.Run(name, func(t *testing.T) {
			before := withOperation(t, statetest.Cluster(t, fleet.Put(drainedNode())), c.one, c.stage)
			before = statetest.Apply(t, before, c.then...)
			state, err := rollout.PauseForRestore(before, time.Now().Add(time.Hour), restoreAuthor)
			if err != nil {
				t.Fatal(err)
			}
			was, _ := before.Rollout("op")
			one, _ := state.Rollout("op")
			if got := one.Progress["n1"].Stage; one.State != fleet.RolloutPaused || got != c.want {
				t.Errorf("it is %s with the stage %q, want it paused with %q", one.State, got, c.want)
			}
			if c.want == c.stage && !one.Progress["n1"].Since.Equal(was.Progress["n1"].Since) {
				t.Error("the node's stage has begun again")
			}
			n, _ := state.Node("n1")
			if b := (fleet.Boot{Node: "n1", ID: "b1"}); state.DrainOf(n, b) != "" || state.FlashOrderOf(b) != nil {
				t.Error("the node still gets an order that reboots it")
			}
			statetest.Apply(t, state, fleet.SetRollout{Name: "op", State: fleet.RolloutRunning})
		})
	}
}

func TestAFinishedRolloutRebootsNoNodeThatHasBootedSince(t *testing.T) {
	image := fleet.Rollout{Target: fleet.Target{Image: fleet.ImageRef{Name: "debian", Version: 1}}}
	state := withOperation(t, statetest.Cluster(t, fleet.Put(drainedNode())), image, "")
	state = statetest.Apply(t, state, fleet.StepRollout{Name: "op", State: fleet.RolloutDone})
	one, _ := state.Rollout("op")
	n, _ := state.Node("n1")
	for booted, want := range map[time.Duration]string{-time.Hour: n.Drain, time.Hour: ""} {
		b := fleet.Boot{Node: "n1", Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: one.Begun.Add(booted)}}}
		if got := state.DrainOf(n, b); got != want {
			t.Errorf("a boot with another image %s after the wave: got the order %q, want %q", booted, got, want)
		}
	}
}

func TestThePlanOfARestoreNamesOpenOrders(t *testing.T) {
	t.Parallel()
	d, state, blobs := initialised(t)
	state = statetest.Apply(t, state, fleet.Put(drainedNode()))
	image := fleet.Rollout{Target: fleet.Target{Image: fleet.ImageRef{Name: "debian", Version: 1}}}
	running := withOperation(t, state, image, "")
	finished := func(p fleet.Purpose) fleet.State {
		one := fleet.Rollout{Purpose: p, Why: "fans", Stages: []fleet.Stage{fleet.StageDrain}}
		done := fleet.StepRollout{Name: "op", State: fleet.RolloutDone}
		return statetest.Apply(t, withOperation(t, state, one, fleet.StageDone), done)
	}
	wipe := fleet.NodeWipe{Node: "n1", Disks: []fleet.WipeDisk{{Serial: "s1"}}}
	provider := fleet.SSOProvider{Issuer: "a", ClientID: "x", NameClaim: "n", GroupsClaim: "g", Life: time.Hour}
	keys, _ := state.Cluster()
	rotation := fleet.RotateKeys{CA: keys.CA, CAKey: keys.CAKey, OldCA: keys.CA, MeshKey: newSecret()}
	for want, c := range map[string]struct {
		state  fleet.State
		paused []string
	}{
		"samara rollout resume op; to end it: samara rollout abort op": {running, []string{"op"}},
		"put node n1 into maintenance again":                           {finished(fleet.PurposeMaintenanceStart), nil},
		"since op had stopped the cluster":                             {finished(fleet.PurposeClusterStop), nil},
		"to end all logins: samara sso revoke": {
			statetest.Apply(t, state, fleet.SetSSO{Provider: provider}), nil,
		},
		"to go on: samara cluster rotate-host-keys": {
			statetest.Apply(t, state, fleet.RotateHostKeys{Step: fleet.HostKeysStart, Seed: fleet.Secret("new")}), nil,
		},
		"to reject them: samara cluster rotate-keys --finish": {statetest.Apply(t, state, rotation), nil},
		"pending wipe of node n1": {
			statetest.Apply(t, state, fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{wipe}}), nil,
		},
	} {
		plan, err := Restore(t.Context(), RestoreOptions{
			Dir: filepath.Join(t.TempDir(), "new"), File: backUp(t, d, c.state, blobs, false),
			ID: "head1", Address: loopback, Ports: fleet.DefaultPorts, DryRun: true,
		})
		steps := strings.Join(plan.Steps, "\n")
		if err != nil || !slices.Equal(plan.Paused, c.paused) || !strings.Contains(steps, want) ||
			strings.Contains(steps, "raise") {
			t.Errorf("got %q and the steps %q, %v; want %q and %q", plan.Paused, plan.Steps, err, c.paused, want)
		}
	}
}

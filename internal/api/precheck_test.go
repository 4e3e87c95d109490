package api

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestStricterRulesRefuseRequestsAndListWhatIsStored(t *testing.T) {
	rig := newRig(t)
	c, ctx := rig.local(t), t.Context()
	withMount := func(name string, mount fleet.Resource) fleet.Edit {
		resources := map[string]fleet.Resource{"fstab": mount}
		return putNodes(fleet.Node{Name: name, Settings: fleet.Settings{Resources: resources}})
	}
	listed := func() bool {
		status, err := c.Status(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(status.Problems, func(p Problem) bool {
			return strings.HasPrefix(p.What, "node old: resources.fstab: ") && p.Fix == "samara node edit old"
		})
	}
	const bad, good = `[{"spec":"nfs1:/home"}]`, `[{"file":"/home","spec":"nfs1:/home"}]`

	propose(t, rig.memory, withMount("old", bad)) // as an earlier release did
	if !listed() {
		t.Error("the status does not list the stored value")
	}
	stored := rig.State().Revision()
	for _, o := range []ChangeOptions{{DryRun: true}, {}} {
		if _, err := c.Edit(ctx, withMount("new", `[{"file":"/data"}]`), o); !errors.Is(err, fleet.ErrInvalid) {
			t.Errorf("such a value in a request with %+v: %v, want ErrInvalid", o, err)
		}
	}
	if _, err := c.Edit(ctx, withMount("old", good), ChangeOptions{}); err != nil || listed() {
		t.Errorf("the corrected value: %v, still listed: %t", err, listed())
	}
	if _, err := RollbackConfig.Send(ctx, c, RollbackRequest{Revision: stored}, ChangeOptions{}); err != nil || !listed() {
		t.Errorf("a rollback to the stored value: %v, listed: %t", err, listed())
	}
}

func TestAStoredNameThatIsRefusedTodayIsFixedByARename(t *testing.T) {
	rig := newRig(t)
	c, ctx := rig.local(t), t.Context()
	propose(t, rig.memory, putNodes(fleet.Node{Name: "localhost"}))
	problems, err := c.Problems(ctx, "setting-invalid", false)
	if err != nil || len(problems) != 1 {
		t.Fatalf("got %v, %v; want one problem", problems, err)
	}
	args, err := suggested.Command(problems[0].Fix, "samara node rename localhost NAME", "NAME=n2")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := PatchConfig.Send(ctx, c, Patch{Kind: args[0], Select: args[2], Rename: args[3]},
		ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if problems, err = c.Problems(ctx, "", false); err != nil || len(problems) > 0 {
		t.Errorf("after the rename: %v, %v; want none", problems, err)
	}
}

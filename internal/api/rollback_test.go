package api

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func TestARollbackNamesAndPausesTheRolloutsThatItUndoes(t *testing.T) {
	type step = func(*rig) []fleet.Command
	do := func(c ...fleet.Command) step { return func(*rig) []fleet.Command { return c } }
	start := func(name string, target fleet.Target) fleet.Command {
		one := fleet.Rollout{Name: name, Target: target, Waves: [][]string{{"n1"}, {"n2"}}, Timeout: time.Hour}
		return fleet.StartRollout{Rollout: one}
	}
	image := func(name string, version int) step {
		return do(start(name, fleet.Target{Image: fleet.ImageRef{Name: "debian", Version: version}}))
	}
	revision := func(r *rig) []fleet.Command {
		return []fleet.Command{start("a", fleet.Target{Config: r.State().LastEdit()})}
	}
	typo := func(node string) step {
		return func(r *rig) []fleet.Command {
			n, _ := r.State().Node(node)
			n.KernelArgs = []string{"qiuet"}
			return []fleet.Command{fleet.Put(n)}
		}
	}
	wave := func(name string) step { return do(fleet.StepRollout{Name: name, Begin: 1}) }
	end := func(name string, s fleet.RolloutState) step { return do(fleet.StepRollout{Name: name, State: s}) }
	const running, paused, done = fleet.RolloutRunning, fleet.RolloutPaused, fleet.RolloutDone
	for name, c := range map[string]struct {
		earlier, undone []step
		want            []string // the ends of the warnings
		state           fleet.RolloutState
	}{
		"running": {nil, []step{image("a", 2), wave("a")}, []string{
			"n1 back from debian:2, the target of rollout a, and pauses that rollout; " +
				"to end it: samara rollout abort a",
		}, paused},
		"paused": {nil, []step{image("a", 2), wave("a"), end("a", paused)},
			[]string{"rollout a, which is paused; to end it: samara rollout abort a"}, paused},
		"two that have ended": {nil,
			[]step{image("a", 2), wave("a"), end("a", done), image("b", 3), wave("b"), end("b", done)},
			[]string{"rollout a, which has ended", "rollout b, which has ended"}, done},
		"only its second wave": {
			[]step{image("a", 2), wave("a")}, []step{typo("n1"), do(fleet.StepRollout{Name: "a", Begin: 2})},
			[]string{"node n2 back from debian:2, the target of rollout a, and pauses that rollout; " +
				"to end it: samara rollout abort a"}, paused},
		"none of its waves":  {[]step{image("a", 2), wave("a")}, []step{typo("n1")}, nil, running},
		"before its waves":   {nil, []step{typo("n1"), image("a", 2)}, nil, running},
		"a revision to come": {nil, []step{typo("n2"), revision}, []string{"samara rollout abort a"}, paused},
		"a revision that is done": {nil, []step{typo("n1"), revision, wave("a"), end("a", done)},
			[]string{"rollout a, which has ended"}, done},
		"an earlier revision":     {[]step{revision, wave("a")}, []step{typo("n1")}, nil, running},
		"a change of other nodes": {nil, []step{typo("n3"), revision, wave("a")}, nil, running},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRollbackRig(t)
			for _, s := range c.earlier {
				propose(t, r.memory, s(r)...)
			}
			to := r.State().Revision()
			for _, s := range c.undone {
				propose(t, r.memory, s(r)...)
			}
			before := r.State().Revision()
			for _, dryRun := range []bool{true, false} {
				if r.State().Revision() != before {
					t.Error("the dry run has changed something")
				}
				got, err := RollbackConfig.Send(t.Context(), r.local(t), RollbackRequest{Revision: to}, ChangeOptions{
					DryRun: dryRun, If: []fleet.Condition{{Revision: before}},
				})
				isOther := func(w string) bool { return !strings.HasPrefix(w, "the rollback ") }
				own := slices.DeleteFunc(got.Warnings, isOther)
				if err != nil || !slices.EqualFunc(own, c.want, strings.HasSuffix) {
					t.Errorf("dry run %t: got %q, %v; want %q", dryRun, own, err, c.want)
				}
			}
			if one, _ := r.State().Rollout("a"); one.State != c.state || one.Revision >= r.State().LastEdit() {
				t.Errorf("it is %s since revision %d, want it %s before the edit", one.State, one.Revision, c.state)
			}
			checkUndoneTarget(t, r, "a")
		})
	}
}

// newRollbackRig has the nodes n1 to n3, which boot debian:1, and two later versions of that image.
func newRollbackRig(t *testing.T, edit ...func(*parts)) *rig {
	r := newRig(t, edit...)
	for i, ip := range []string{"10.1.0.11", "10.1.0.12", "10.1.0.13"} {
		n := nodeOfMachine("n"+ip[len(ip)-1:], byte(i+1), ip)
		n.Image = fleet.ImageRef{Name: "debian", Version: 1}
		propose(t, r.memory, fleet.Put(n))
	}
	for _, root := range []byte{5, 6} {
		v := fleet.ImageVersion{Root: blob(root), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64"}
		propose(t, r.memory, fleet.AddImageVersion{Image: "debian", Version: v, Holders: []string{"head"}})
	}
	return r
}

func TestARefusedRollbackPausesNothing(t *testing.T) {
	r := newRollbackRig(t)
	to := r.State().Revision()
	one := fleet.Rollout{Name: "a", Waves: [][]string{{"n1"}}, Timeout: time.Hour}
	one.Image = fleet.ImageRef{Name: "debian", Version: 2}
	propose(t, r.memory, fleet.StartRollout{Rollout: one}, fleet.StepRollout{Name: "a", Begin: 1})
	_, err := RollbackConfig.Send(t.Context(), r.local(t), RollbackRequest{Revision: to},
		ChangeOptions{If: []fleet.Condition{{Revision: to}}})
	if one, _ := r.State().Rollout("a"); !errors.Is(err, fleet.ErrConflict) || one.State != fleet.RolloutRunning {
		t.Errorf("got %v and a rollout that is %s, want a conflict and no pause", err, one.State)
	}
}

func TestARevertKeepsTheWavesOfAnImageAndPausesTheRolloutOfItsRevision(t *testing.T) {
	for name, c := range map[string]struct {
		target func(typo fleet.Revision) fleet.Target
		image  int
		state  fleet.RolloutState
	}{
		"an image": {func(fleet.Revision) fleet.Target {
			return fleet.Target{Image: fleet.ImageRef{Name: "debian", Version: 2}}
		}, 2, fleet.RolloutRunning},
		"the typo": {func(typo fleet.Revision) fleet.Target { return fleet.Target{Config: typo} }, 1, fleet.RolloutPaused},
	} {
		r := newRollbackRig(t)
		n, _ := r.State().Node("n1")
		n.KernelArgs = []string{"qiuet"}
		propose(t, r.memory, fleet.Put(n))
		typo := r.State().Revision()
		one := fleet.Rollout{Name: "a", Target: c.target(typo), Waves: [][]string{{"n1"}, {"n2"}}, Timeout: time.Hour}
		propose(t, r.memory, fleet.StartRollout{Rollout: one}, fleet.StepRollout{Name: "a", Begin: 1})
		got, err := RevertConfig.Send(t.Context(), r.local(t), RevertRequest{Revision: typo}, ChangeOptions{})
		n, _ = r.State().Node("n1")
		one, _ = r.State().Rollout("a")
		named := slices.ContainsFunc(got.Warnings, func(w string) bool { return strings.HasPrefix(w, "the revert undoes") })
		if err != nil || n.KernelArgs != nil || n.Image.Version != c.image || one.State != c.state ||
			named != (c.state == fleet.RolloutPaused) {
			t.Errorf("%s: got %v, %q, n1 with %s and %q, and a rollout that is %s",
				name, err, got.Warnings, n.Image, n.KernelArgs, one.State)
		}
		checkUndoneTarget(t, r, "a")
	}
}

// checkUndoneTarget checks the warning of a rollout that an undo has paused.
func checkUndoneTarget(t *testing.T, r *rig, name string) {
	t.Helper()
	one, _ := r.State().Rollout(name)
	if one.State != fleet.RolloutPaused {
		return
	}
	warns := func(text string) bool { return strings.Contains(text, "with a change that revision") }
	view := rollout.Cluster{State: r.State(), Now: time.Now()}.View(one)
	if got := slices.ContainsFunc(view.WarningLines(), warns); got != (one.Config != 0) {
		t.Errorf("the rollout of %s has the warnings %q", one.Describe(), view.Warnings)
	}
}

func TestOnlyAChangeThatConcernsAPlanChangesItsDigest(t *testing.T) {
	set := func(node, field, value string) Patch {
		return Patch{Kind: fleet.ObjectNode, Select: node, Set: []FieldValue{{Field: field, Value: value}}}
	}
	remove := Patch{Kind: fleet.ObjectNode, Select: "n1", Delete: true}
	for name, c := range map[string]struct {
		planned, other Patch
		same           bool
	}{
		"another node":               {set("n1", "rack", "a"), set("n2", "rack", "b"), true},
		"another field":              {set("n1", "rack", "a"), set("n1", "comment", "b"), true},
		"beside a deletion":          {remove, set("n2", "rack", "b"), true},
		"the same field":             {set("n1", "rack", "a"), set("n1", "rack", "b"), false},
		"a node that is to go":       {remove, set("n1", "rack", "b"), false},
		"a secret that is not shown": {set("n1", "bmc.password", "a"), set("n1", "bmc.password", "b"), false},
	} {
		client := newRollbackRig(t).local(t)
		var digests []string
		for _, p := range []Patch{set("n1", "bmc.password", "first"), c.other} {
			_, err := PatchConfig.Send(t.Context(), client, p, ChangeOptions{})
			plan, failed := planPatch.Call(t.Context(), client, c.planned)
			if err := errors.Join(err, failed); err != nil {
				t.Fatal(err)
			}
			digests = append(digests, plan.Digest)
		}
		if got := digests[0] == digests[1]; got != c.same {
			t.Errorf("%s: got the digests %q, want the same: %t", name, digests, c.same)
		}
	}
}

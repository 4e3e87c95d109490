package api

import (
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestANodeThatWasDeletedWhileItRanIsNamedWhenItReturns(t *testing.T) {
	type undo = func(*rig, fleet.Revision, ChangeOptions) (Change, error)
	rollback := func(r *rig, to fleet.Revision, o ChangeOptions) (Change, error) {
		return RollbackConfig.Send(t.Context(), r.local(t), RollbackRequest{Revision: to}, o)
	}
	revert := func(r *rig, before fleet.Revision, o ChangeOptions) (Change, error) {
		return RevertConfig.Send(t.Context(), r.local(t), RevertRequest{Revision: before + 1}, o)
	}
	add := func(n fleet.Node) undo {
		return func(r *rig, _ fleet.Revision, o ChangeOptions) (Change, error) {
			return r.local(t).Edit(t.Context(), fleet.Put(n), o)
		}
	}
	remove := func(name string, puts ...fleet.Node) fleet.Command {
		return fleet.Edit{Puts: fleet.Put(puts...).Puts, Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: name}}}
	}
	n2, renamed := nodeOfMachine("n2", 2, "10.1.0.12"), nodeOfMachine("login", 2, "10.1.0.12")
	scheduled := n2
	scheduled.Scheduler = fleet.SchedulerSlurm
	deleted := []fleet.Command{remove("n2")}
	for name, c := range map[string]struct {
		last    string // the state in its last event
		changes []fleet.Command
		undo    undo
		want    []string
	}{
		"a rollback":           {"ready", deleted, rollback, []string{"samara power cycle n2"}},
		"a revert":             {"ready", deleted, revert, []string{"samara power cycle n2"}},
		"an old export":        {"booting", deleted, add(n2), []string{"samara power cycle n2"}},
		"with a scheduler":     {"ready", deleted, add(scheduled), []string{"samara reboot n2 --drain"}},
		"under another name":   {"ready", deleted, add(renamed), []string{"samara power cycle login"}},
		"with another machine": {"ready", deleted, add(nodeOfMachine("n2", 9, "10.1.0.12")), nil},
		"it was off":           {"silent", deleted, rollback, nil},
		"a rename":             {"ready", []fleet.Command{remove("n2", renamed)}, rollback, nil},
		"a rename and a deletion": {"ready", []fleet.Command{remove("n2", renamed), remove("login")}, rollback,
			[]string{"samara power cycle n2"}},
	} {
		r := newRig(t)
		propose(t, r.memory, fleet.Put(n2))
		to := r.State().Revision()
		nodes := events.Fold([]string{"login", "n2"})
		r.server.view.Learn([]events.Event{{Kind: events.KindNode, Nodes: nodes, Code: c.last}}, "head")
		propose(t, r.memory, c.changes...)
		for _, dryRun := range []bool{true, false} {
			got, err := c.undo(r, to, ChangeOptions{DryRun: dryRun})
			own := slices.DeleteFunc(got.Warnings, func(w string) bool { return !strings.Contains(w, "revoked") })
			if err != nil || !slices.EqualFunc(own, c.want, strings.HasSuffix) {
				t.Errorf("%s, dry run %t: got %q, %v; want %q", name, dryRun, own, err, c.want)
			}
			if name == "with a scheduler" && !dryRun {
				tryDrainedReboot(t, r, own[0])
			}
		}
	}
}

func tryDrainedReboot(t *testing.T, r *rig, warning string) {
	args, err := suggested.Command(warning, "samara reboot n2 --drain")
	if err != nil {
		t.Fatal(err)
	}
	q := OperationRequest{Purpose: fleet.PurposeReboot, Select: args[len(args)-2]}
	if v, err := StartOperation.Send(t.Context(), r.local(t), q, ChangeOptions{}); err != nil || v.CountNodes() != 1 {
		t.Errorf("%q: got the nodes %q, %v; want n2", args, v.Waves, err)
	}
}

package rules

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func nodeIn(scheduler fleet.Scheduler, overlays ...string) fleet.Edit {
	return fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{
		Scheduler: scheduler, RuntimeOverlays: overlays, Tags: map[string]string{"kubernetes": "kubeadm"},
	}})
}

func TestRunningNodeMovesOnlyByARollout(t *testing.T) {
	slurm, kubernetes := nodeIn(fleet.SchedulerSlurm), nodeIn(fleet.SchedulerKubernetes)
	hold, unhold := fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, fleet.HoldNodes{Names: []string{"n1"}}
	for name, c := range map[string]struct {
		before []fleet.Command
		change fleet.Command
		runs   bool
		want   string
	}{
		"to Kubernetes":      {[]fleet.Command{slurm}, kubernetes, true, "n1: in use by slurm"},
		"to Slurm":           {[]fleet.Command{kubernetes}, slurm, true, "run samara node hold n1, repeat"},
		"the end of a hold":  {[]fleet.Command{slurm, hold, kubernetes}, unhold, true, "keep the hold, and run"},
		"a held node":        {[]fleet.Command{slurm, hold}, kubernetes, true, ""},
		"a node that is off": {[]fleet.Command{slurm}, kubernetes, false, ""},
		"a first scheduler":  {[]fleet.Command{nodeIn("")}, kubernetes, true, ""},
		"no scheduler":       {[]fleet.Command{kubernetes}, nodeIn(fleet.SchedulerNone), true, ""},
	} {
		change, err := NewChange(statetest.Cluster(t, c.before...), fleet.Entry{Command: c.change})
		if err != nil {
			t.Fatal(err)
		}
		change.Nodes = []string{"n1"}
		err = CheckMoves(change, func(string) bool { return c.runs })
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestRunningNodeThatLosesItsSchedulerIsWarnedOf(t *testing.T) {
	none, byCommand := nodeIn(fleet.SchedulerNone), nodeIn(fleet.SchedulerNone)
	byCommand.Puts[0].Node.Drain = "drain"
	for name, c := range map[string]struct {
		edit        fleet.Edit
		runs, warns bool
	}{
		"no scheduler":       {none, true, true},
		"a node that is off": {none, false, false},
		"a command":          {byCommand, true, false},
		"the same scheduler": {nodeIn(fleet.SchedulerKubernetes, fleet.KubernetesOverlay), true, false},
	} {
		change, err := NewChange(statetest.Cluster(t, nodeIn(fleet.SchedulerKubernetes)), fleet.Entry{Command: c.edit})
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(SchedulerWarnings(change, func(string) bool { return c.runs }), "\n")
		if strings.HasPrefix(got, "node n1: operations no longer wait for the jobs of kubernetes") != c.warns {
			t.Errorf("%s: got %q, want a warning: %v", name, got, c.warns)
		}
	}
}

func TestHazardsForWorkersAreWarnedOfOnce(t *testing.T) {
	server := fleet.SetKubernetes{Server: "https://api", CA: "ca", Sealed: fleet.Secret("token")}
	worker := nodeIn(fleet.SchedulerKubernetes, fleet.KubernetesOverlay)
	misspelt := nodeIn(fleet.SchedulerKubernetes, fleet.KubernetesOverlay)
	misspelt.Puts[0].Node.Tags["kubernetes-taints"] = "a:NoSchedule"
	renamed := fleet.Put(fleet.Node{Name: "n2"})
	renamed.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n1"}}
	for name, c := range map[string]struct {
		before fleet.Command
		edit   fleet.Edit
		want   string
	}{
		"no API server":     {nodeIn(""), worker, "node n1: no API server of Kubernetes is set"},
		"still none":        {nodeIn(fleet.SchedulerKubernetes), worker, ""},
		"no scheduler":      {server, nodeIn("", fleet.KubernetesOverlay), ""},
		"a misspelt tag":    {server, misspelt, "node n1: Samara does not read the tag kubernetes-taints; did you"},
		"another name":      {worker, renamed, "node n1: if Kubernetes has a Node of this name"},
		"a complete worker": {server, worker, ""},
	} {
		warnings, err := check(t, statetest.Cluster(t, c.before), c.edit)
		got := strings.Join(warnings, "\n")
		if err != nil || !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, c.want)
		}
	}
}

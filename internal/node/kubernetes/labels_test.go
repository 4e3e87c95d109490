package kubernetes

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestSamaraChangesOnlyItsOwnLabelsAndTaints(t *testing.T) {
	gpu := kubetags.Taint{Key: "gpu", Value: "new", Effect: "NoSchedule"}
	labeled, tainted := kubetags.Worker{Labels: map[string]string{"a": ""}},
		kubetags.Worker{Taints: []kubetags.Taint{gpu}}
	for name, c := range map[string]struct {
		worker          kubetags.Worker
		labels, taints  string // of the Node
		annotation, own string
		want            string // the labels and the taints in the patch
	}{
		"it has its label":     {labeled, `"a": "", "b": ""`, "", labelsAnnotation, "a", "<nil> <nil>"},
		"it has it by itself":  {labeled, `"a": ""`, "", labelsAnnotation, "", "map[] []"},
		"it lacks its label":   {labeled, "", "", labelsAnnotation, "a", "map[a:] []"},
		"it has another value": {labeled, `"a": "old"`, "", labelsAnnotation, "a", "map[a:] []"},
		"a label is removed":   {labeled, `"a": "", "b": ""`, "", labelsAnnotation, "a b", "map[b:<nil>] []"},
		"a taint was lifted":   {tainted, "", "", taintsAnnotation, gpu.String(), "<nil> <nil>"},
		"a taint is replaced": {
			tainted, "", `{"key": "gpu", "effect": "NoSchedule"}`, "", "", "map[] [gpu=new:NoSchedule]",
		},
		"another one is removed": {
			tainted, "",
			`{"key": "gpu", "value": "new", "effect": "NoSchedule"}, {"key": "old", "effect": "NoSchedule"}`,
			taintsAnnotation, gpu.String() + " old:NoSchedule", "map[] [gpu=new:NoSchedule]",
		},
	} {
		meta, spec := decode[node](t, fmt.Sprintf(`{"metadata": {"labels": {%s}, "annotations": {%q: %q}},
			"spec": {"taints": [%s]}}`, c.labels, c.annotation, c.own, c.taints)).planLabels(c.worker)
		if got := fmt.Sprint(meta["labels"], spec["taints"]); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestOnlyOutdatedNodesOfWorkersAreLabeled(t *testing.T) {
	const outdated = `"annotations": {"` + labelsAnnotation + `": "old"}`
	for name, c := range map[string]struct {
		metadata string
		requests int
	}{
		"an outdated worker": {`"name": "n1", ` + outdated, 3},
		"a current worker":   {`"name": "n1"`, 1},
		"no worker":          {`"name": "other", ` + outdated, 1},
		"the control plane":  {`"name": "n1", "labels": {"` + kubetags.ControlPlaneLabel + `": ""}, ` + outdated, 1},
	} {
		n := `{"metadata": {` + c.metadata + `}}`
		answers := script{listAll: {listOf(n)}, getN1: {"200 " + n}, patchN1: {"200 {}"}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			if err := cluster.Label(t.Context(), cluster.state()); err != nil || len(api.asked) != c.requests {
				t.Errorf("got %v after %q, want %d requests", err, api.asked, c.requests)
			}
		})
	}
}

func TestLabelsAreKeptEachMinuteAndAfterAChangeAndEachFailureIsLoggedOnce(t *testing.T) {
	answers := script{listAll: {"500 first", "500 first", listOf(), "500 first", "500 second"}}
	play(t, "rounds", answers, func(t *testing.T, c *Cluster, api *scriptedAPI) {
		var store statetest.Store
		store.Reset(c.state())
		c.state = store.State
		var log strings.Builder
		go c.KeepLabels(t.Context(), slog.New(slog.NewTextHandler(&log, nil)))
		expect := func(after time.Duration, rounds, warnings int) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			logged := log.String() // before the lock in requests, which orders this read and the next write
			if got := len(api.requests("GET")); got != rounds || strings.Count(logged, "\n") != warnings {
				t.Fatalf("got %d rounds, want %d and %d warnings in\n%s", got, rounds, warnings, logged)
			}
		}
		expect(labelInterval, 1, 1)
		expect(labelDelay, 2, 1)
		store.Reset(statetest.Apply(t, store.State(), fleet.Put(kubeadmWorker("n2"))))
		expect(labelDelay, 3, 1)
		expect(labelInterval, 4, 2)
		expect(labelInterval, 5, 3)
		store.Reset(statetest.Cluster(t))
		expect(labelInterval, 5, 3)
	})
}

func TestAHeldNodeGetsATaintThatEvictsOnlyWithoutJobs(t *testing.T) {
	for name, c := range map[string]struct {
		held   bool
		pod    string
		taints bool
	}{
		"held, with a job":     {true, podOf("Job", ""), false},
		"held, with a service": {true, podOf("ReplicaSet", ""), true},
		"after an edit":        {false, podOf("Job", ""), true},
	} {
		const n1 = `{"metadata": {"name": "n1"}}`
		answers := script{listAll: {listOf(n1)}, getN1: {"200 " + n1}, patchN1: {"200 {}"}, listPods: {listOf(c.pod)}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			worker := kubeadmWorker("n1")
			worker.Tags = map[string]string{"kubernetes_taints": "a:NoExecute b:NoSchedule"}
			change(t, cluster, fleet.Put(worker), fleet.HoldNodes{Names: []string{"n1"}, Hold: c.held})
			err := cluster.Label(t.Context(), cluster.state())
			got := strings.Join(api.requests("PATCH"), "")
			if err != nil || !strings.Contains(got, "NoSchedule") || strings.Contains(got, "NoExecute") != c.taints {
				t.Errorf("got %s, %v, want the taint: %v", got, err, c.taints)
			}
		})
	}
}

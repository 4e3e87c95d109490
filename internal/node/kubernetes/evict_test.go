package kubernetes

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/node/scheduler"
)

const listPods = "GET /api/v1/pods"

func evictionOf(pod string) string { return "POST /api/v1/namespaces/shop/pods/" + pod + "/eviction" }

// podNamed returns a pod in the namespace shop, with more of its metadata and more fields.
func podNamed(name, metadata, fields string) string {
	return fmt.Sprintf(`{"metadata": {"namespace": "shop", "name": %q, "uid": "uid-%[1]s"%s}%s}`, name, metadata,
		fields)
}

func listOf(items ...string) string { return `200 {"items": [` + strings.Join(items, ",") + "]}" }

// endingJobs returns the turn of n1 in an operation that may evict any pod.
func endingJobs() map[string]scheduler.Turn { return map[string]scheduler.Turn{"n1": {EndsJobs: true}} }

// evictAll is Evict in an operation that may evict any pod of some nodes.
func evictAll(ctx context.Context, c *Cluster, nodes map[string]scheduler.Node) (map[string]scheduler.Blocker, error) {
	turns := map[string]scheduler.Turn{}
	for name := range nodes {
		turns[name] = scheduler.Turn{EndsJobs: true}
	}
	return c.Evict(ctx, nodes, turns)
}

// podOf returns the pod a, with the kind of its controller and the fields of its spec.
func podOf(kind, spec string) string {
	owner := fmt.Sprintf(`, "ownerReferences": [{"kind": %q, "name": "x", "controller": %t}]`, kind, kind != "")
	return podNamed("a", owner, `, "spec": {`+spec+`}`)
}

func TestADrainWaitsForJobsUnlessItMayEndThem(t *testing.T) {
	const always, never = `"restartPolicy": "Always"`, `"restartPolicy": "Never"`
	const waits, evicts, leaves = "waits", "evicts", "leaves"
	static := podNamed("a", `, "annotations": {"kubernetes.io/config.mirror": "x"}`, "")
	for name, c := range map[string]struct{ pod, plain, ending string }{
		"of a Job, a CronJob or a JobSet": {podOf("Job", never), waits, evicts},
		"without a controller":            {podOf("", always), waits, evicts},
		"of an MPIJob":                    {podOf("MPIJob", never), waits, evicts},
		"of a PyTorchJob that restarts":   {podOf("PyTorchJob", always), waits, evicts},
		"of a RayCluster":                 {podOf("RayCluster", always), waits, evicts},
		"a step of a Workflow":            {podOf("Workflow", never), waits, evicts},
		"an executor of Spark":            {podOf("Pod", `"restartPolicy": "OnFailure"`), waits, evicts},
		"a job that tolerates the cordon": {podOf("Job", `"tolerations": [{"operator": "Exists"}]`), waits, leaves},
		"of a Deployment":                 {podOf("ReplicaSet", always), evicts, evicts},
		"of a StatefulSet":                {podOf("StatefulSet", always), evicts, evicts},
		"a service of an operator":        {podOf("StrimziPodSet", always), evicts, evicts},
		"of a DaemonSet":                  {podOf("DaemonSet", always), leaves, leaves},
		"a static one":                    {static, leaves, leaves},
		"a finished one":                  {podNamed("a", "", `, "status": {"phase": "Succeeded"}`), leaves, leaves},
	} {
		answers := script{listPods: {listOf(), listOf(c.pod)}, evictionOf("a"): {"201 {}"}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			for round, step := range []struct {
				turns map[string]scheduler.Turn
				want  string
			}{{nil, leaves}, {nil, c.plain}, {endingJobs(), c.ending}} {
				api.asked, api.bodies = nil, nil
				blockers, err := cluster.Evict(t.Context(), map[string]scheduler.Node{"n1": {}}, step.turns)
				b, isBusy := blockers["n1"]
				isNamed := strings.HasSuffix(scheduler.DescribeJobs(cluster.Jobs("n1")), "(not finished)")
				if err != nil || b.Refused || isBusy != (step.want != leaves) || isNamed != (step.want == waits) ||
					(len(api.requests("POST")) > 0) != (step.want == evicts) {
					t.Errorf("round %d: got %+v, %v and %q, want that it %s", round, b, err, api.asked, step.want)
				}
			}
		})
	}
}

func TestAStopOfTheClusterKeepsServicesForItsJobs(t *testing.T) {
	job := strings.Replace(podOf("Job", ""), `"name": "a"`, `"name": "train"`, 1)
	for name, c := range map[string]struct {
		turn      scheduler.Turn
		lost      bool
		evictions int
	}{
		"a rollout":             {scheduler.Turn{}, false, 1},
		"a stop":                {scheduler.Turn{EmptiesAll: true}, false, 0},
		"a job on a lost Node":  {scheduler.Turn{EmptiesAll: true}, true, 1},
		"a stop that ends jobs": {scheduler.Turn{EmptiesAll: true, EndsJobs: true}, false, 2},
	} {
		answers := script{listPods: {listOf(podOf("ReplicaSet", ""), job)}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			nodes := map[string]scheduler.Node{"n1": {Lost: c.lost}}
			blockers, err := cluster.Evict(t.Context(), nodes, map[string]scheduler.Turn{"n1": c.turn})
			if got := api.requests("POST"); err != nil || len(got) != c.evictions || blockers["n1"].Refused {
				t.Errorf("got %q, %+v, %v, want %d evictions", got, blockers, err, c.evictions)
			}
		})
	}
}

func TestWhichPodsADrainEvicts(t *testing.T) {
	owned := func(kind string, controller bool) string {
		return podNamed("a", fmt.Sprintf(`, "ownerReferences": [{"kind": %q, "controller": %t}]`, kind, controller), "")
	}
	tolerating := func(fields string) string { return podNamed("a", "", `, "spec": {"tolerations": [{`+fields+`}]}`) }
	const cordon = `"key": "node.kubernetes.io/unschedulable"`
	for name, c := range map[string]struct {
		pod          string
		first, later int // evictions, if it is there when the drain begins, and if it comes afterwards
	}{
		"a plain one":             {podNamed("a", "", ""), 1, 1},
		"a failed one":            {podNamed("a", "", `, "status": {"phase": "Failed"}`), 0, 0},
		"one that terminates":     {podNamed("a", `, "deletionTimestamp": "noon"`, ""), 0, 0},
		"of a ReplicaSet":         {owned("ReplicaSet", true), 1, 1},
		"of a DaemonSet":          {owned("DaemonSet", true), 0, 0},
		"beside a DaemonSet":      {owned("DaemonSet", false), 1, 1},
		"tolerates the cordon":    {tolerating(cordon + `, "effect": "NoSchedule"`), 1, 0},
		"tolerates everything":    {tolerating(`"operator": "Exists"`), 1, 0},
		"tolerates other taints":  {tolerating(`"key": "gpu", "operator": "Exists"`), 1, 1},
		"tolerates other effects": {tolerating(cordon + `, "effect": "NoExecute"`), 1, 1},
		"tolerates nothing":       {tolerating(""), 1, 1},
	} {
		answers := script{listPods: {listOf(), listOf(c.pod)}, evictionOf("a"): {"201 {}"}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			n1 := map[string]scheduler.Node{"n1": {}}
			// The first drain finds the node empty. The second one has two rounds.
			for round, step := range []struct {
				nodes map[string]scheduler.Node
				want  int
			}{{n1, 0}, {n1, c.later}, {nil, 0}, {n1, c.first}, {n1, c.first}} {
				api.asked, api.bodies = nil, nil
				_, err := cluster.Evict(t.Context(), step.nodes, endingJobs())
				got := api.requests("POST")
				if err != nil || len(got) != step.want ||
					strings.Count(fmt.Sprint(got), `{"uid":"uid-a"}`) != step.want {
					t.Errorf("round %d: got %q, %v, want %d evictions by UID", round, got, err, step.want)
				}
			}
		})
	}
}

func TestNodeIsHeldUpByThePodThatMattersMost(t *testing.T) {
	const evicted, ending = "201 {}", "termination is under way"
	const budget = `429 {"kind": "Status", "details": {"causes": [{"reason": "Other"}, ` +
		`{"reason": "DisruptionBudget", "message": "budget web"}, {"reason": "Other"}]}}`
	const twoBudgets = "500 more than one PodDisruptionBudget"
	for name, c := range map[string]struct {
		a, b              string // the answers to the evictions of two pods
		pod, cause        string
		refused, obstacle bool
	}{
		"both are evicted":       {evicted, evicted, "shop/a", ending, false, false},
		"one is gone":            {"404 gone", budget, "shop/a", ending, false, false},
		"one was replaced":       {"409 other", budget, "shop/a", ending, false, false},
		"the first is refused":   {budget, evicted, "shop/b", ending, false, false},
		"a budget refuses first": {budget, "403 no", "shop/a", "budget web", true, false},
		"a webhook refuses":      {"403 no", budget, "shop/a", "no", true, false},
		"one needs a person":     {budget, twoBudgets, "shop/b", twoBudgets[4:], true, true},
	} {
		pods := listOf(podNamed("a", `, "labels": {"app": "a"}`, ""), podNamed("b", "", ""))
		answers := script{listPods: {pods}, evictionOf("a"): {c.a}, evictionOf("b"): {c.b}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, _ *scriptedAPI) {
			blockers, err := cluster.Evict(t.Context(), map[string]scheduler.Node{"n1": {Mounts: true}}, endingJobs())
			if got := blockers["n1"]; err != nil || got.Pod != c.pod || got.Cause != c.cause ||
				got.Refused != c.refused || (got.Obstacle != "") != c.obstacle {
				t.Errorf("got %+v, %v, want %+v", got, err, c)
			}
		})
	}
}

func TestEvictionThatFailsIsNoRefusal(t *testing.T) {
	for answer, want := range map[string]string{
		"403 samara cannot create resource pods": "kubernetes manifest",
		"502 {}":                                 "status 502",
	} {
		answers := script{listPods: {listOf(podNamed("a", "", ""))}, evictionOf("a"): {answer}}
		play(t, answer, answers, func(t *testing.T, c *Cluster, _ *scriptedAPI) {
			_, err := c.Evict(t.Context(), map[string]scheduler.Node{"n1": {Lost: true}}, endingJobs())
			checkOutcome(t, err, want)
		})
	}
}

func TestRoundThatHasUsedItsTimeEvictsNoMore(t *testing.T) {
	e := evictions{until: time.Now().Add(-time.Second)}
	got, err := e.evict(t.Context(), decode[pod](t, podNamed("a", "", "")), false)
	if want := (scheduler.Blocker{Pod: "shop/a", Cause: "other pods are evicted first"}); err != nil || got != want {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestPodsThatAreLeftAreNamedWithTheirOwners(t *testing.T) {
	owned := func(name, kind string) string {
		return podNamed(name, `, "ownerReferences": [{"kind": "`+kind+`", "name": "web", "controller": true}]`, "")
	}
	answers := script{
		listPods:        {listOf(podNamed("a", "", ""), owned("b", "ReplicaSet"), owned("c", "DaemonSet")), listOf()},
		evictionOf("a"): {"201 {}"},
		evictionOf("b"): {"403 no"},
	}
	play(t, "two rounds", answers, func(t *testing.T, c *Cluster, _ *scriptedAPI) {
		for _, want := range []string{"pod shop/b of ReplicaSet web (eviction refused), pod shop/a", ""} {
			_, err := c.Evict(t.Context(), map[string]scheduler.Node{"n1": {}}, endingJobs())
			if got := scheduler.DescribeJobs(c.Jobs("n1")); err != nil || got != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}
	})
}

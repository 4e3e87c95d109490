package kubernetes

import (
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
				_, err := cluster.Evict(t.Context(), step.nodes)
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
			blockers, err := cluster.Evict(t.Context(), map[string]scheduler.Node{"n1": {Mounts: true}})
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
			_, err := c.Evict(t.Context(), map[string]scheduler.Node{"n1": {Lost: true}})
			checkOutcome(t, err, want)
		})
	}
}

func TestRoundThatHasUsedItsTimeEvictsNoMore(t *testing.T) {
	e := evictions{until: time.Now().Add(-time.Second)}
	got, err := e.evict(t.Context(), decode[pod](t, podNamed("a", "", "")))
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
			_, err := c.Evict(t.Context(), map[string]scheduler.Node{"n1": {}})
			if got := scheduler.DescribeJobs(c.Jobs("n1")); err != nil || got != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}
	})
}

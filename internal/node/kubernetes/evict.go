package kubernetes

// This file evicts the pods of cordoned Nodes. The API server checks the PodDisruptionBudgets, in
// pkg/registry/core/pod/storage/eviction.go of Kubernetes.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// evictionTime is how long one round begins further evictions. The next round goes on with the pods that are left.
const evictionTime = 15 * time.Second

// unfinishedJobs is the Blocker.Cause of a pod that is left to end by itself.
const unfinishedJobs = "jobs have not finished"

// A pod is the part of a Pod that this package reads.
type pod struct {
	Metadata struct {
		metadata
		DeletionTimestamp string
		OwnerReferences   []owner
	}
	Spec struct {
		RestartPolicy string
		Tolerations   []toleration
		Volumes       []volume
	}
	Status struct {
		Phase      string
		Conditions []condition
	}
}

type owner struct {
	Kind, Name string
	Controller bool
}

type toleration struct{ Key, Operator, Effect string }

type volume struct{ PersistentVolumeClaim, Ephemeral, ISCSI, FC *struct{} }

func (p pod) String() string { return p.Metadata.Namespace + "/" + p.Metadata.Name }

func (p pod) hasFinished() bool { return p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed" }

// mayAttach reports whether a pod has a volume of a kind that shows in the status of its Node.
func (p pod) mayAttach() bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v volume) bool { return v != volume{} })
}

// belongsToNode reports whether a drain leaves a pod alone, as kubectl drain does.
func (p pod) belongsToNode() bool {
	_, isStatic := p.Metadata.Annotations["kubernetes.io/config.mirror"]
	return isStatic || p.controller().Kind == "DaemonSet"
}

// isJob reports whether a pod's work is lost if it is evicted. That is so unless a controller keeps it running for
// ever, as a service. Some operators restart the workers of a job for ever too, so their kinds count as jobs.
func (p pod) isJob() bool {
	switch kind := p.controller().Kind; {
	case p.belongsToNode(), kind == "ReplicaSet", kind == "ReplicationController", kind == "StatefulSet":
		return false
	case kind == "", kind == "RayCluster", strings.Contains(kind, "Job"):
		return true
	}
	return p.Spec.RestartPolicy != "Always"
}

// isRunningJob reports whether a pod is a job whose end has not begun.
func (p pod) isRunningJob() bool { return p.isJob() && p.Metadata.DeletionTimestamp == "" }

// controller returns the owner that manages a pod, or the zero value.
func (p pod) controller() owner {
	for _, o := range p.Metadata.OwnerReferences {
		if o.Controller {
			return o
		}
	}
	return owner{}
}

// job returns a pod that b holds on its node.
func (p pod) job(b scheduler.Blocker) scheduler.Job {
	o := p.controller()
	job := scheduler.Job{ID: p.String(), Owner: strings.TrimSpace(o.Kind + " " + o.Name), Pod: true}
	if b.Refused {
		job.State = "eviction refused"
	} else if b.Cause == unfinishedJobs {
		job.State = "not finished"
	}
	return job
}

func (p pod) toleratesCordon() bool {
	return slices.ContainsFunc(p.Spec.Tolerations, func(t toleration) bool {
		matches := t.Key == "node.kubernetes.io/unschedulable" || t.Key == "" && t.Operator == "Exists"
		return matches && (t.Effect == "" || t.Effect == "NoSchedule")
	})
}

// budgetKey is the same for pods that budgets treat alike. These select by labels, and spare pods that are not ready.
func (p pod) budgetKey() string {
	ready := conditionOf(p.Status.Conditions, "Ready").Status
	return fmt.Sprintln(p.Metadata.Namespace, p.Metadata.Labels, p.Status.Phase, ready)
}

// Evict implements scheduler.Evicter. It evicts the pods of one Node after another, so that a tight budget empties
// some Nodes instead of taking one pod from each.
func (c *Cluster) Evict(
	ctx context.Context, nodes map[string]scheduler.Node, turns map[string]scheduler.Turn,
) (map[string]scheduler.Blocker, error) {
	c.left = map[string][]scheduler.Job{}
	api, err := c.connect()
	if err != nil {
		return nil, err
	}
	names := slices.Sorted(maps.Keys(nodes))
	pods, err := unfinishedPods(ctx, api, names)
	if err != nil {
		return nil, err
	}
	c.rememberFirstPods(names, pods)
	e := evictions{api: api, until: time.Now().Add(evictionTime), refused: map[string]scheduler.Blocker{}}
	for i, name := range names {
		if t := turns[name]; t.EmptiesAll && !t.EndsJobs && !nodes[name].Lost {
			e.keepsServices = e.keepsServices || slices.ContainsFunc(pods[i], pod.isRunningJob)
		}
	}
	blockers := map[string]scheduler.Blocker{}
	for i, name := range names {
		if b, left, err := e.empty(ctx, nodes[name], turns[name], pods[i], c.firstPods[name]); err != nil {
			return nil, err
		} else if b != (scheduler.Blocker{}) {
			blockers[name], c.left[name] = b, left
		}
	}
	return blockers, nil
}

// unfinishedPods returns the pods of each of some Nodes.
func unfinishedPods(ctx context.Context, api *client, names []string) ([][]pod, error) {
	pods := make([][]pod, len(names))
	return pods, eachNode(ctx, names, func(ctx context.Context, i int) (err error) {
		pods[i], err = list[pod](ctx, api, "/api/v1/pods", "spec.nodeName="+names[i])
		pods[i] = slices.DeleteFunc(pods[i], pod.hasFinished)
		return err
	})
}

// Jobs implements scheduler.JobLister. It must not be called while Evict runs.
func (c *Cluster) Jobs(node string) []scheduler.Job { return c.left[node] }

// rememberFirstPods notes the pods of the nodes whose drain begins, and forgets the nodes whose drain is over.
func (c *Cluster) rememberFirstPods(names []string, pods [][]pod) {
	earlier := c.firstPods
	c.firstPods = map[string][]string{}
	for i, name := range names {
		first, known := earlier[name]
		for j := 0; j < len(pods[i]) && !known; j++ {
			first = append(first, pods[i][j].Metadata.UID)
		}
		c.firstPods[name] = first
	}
}

// evictions are those of one round.
type evictions struct {
	api     *client
	until   time.Time
	refused map[string]scheduler.Blocker // by budgetKey, so that a budget is asked once for a thousand pods

	// keepsServices is set while a stop of the cluster waits for a job. An evicted service would find no other Node,
	// and the job may need it, as it needs DNS or its storage.
	keepsServices bool
}

// empty evicts the pods of a node, and returns the zero Blocker if none is left. A pod that tolerates the cordon may be
// replaced on the same node again and again. So, like kubectl drain, it evicts only the first of those.
func (e *evictions) empty(
	ctx context.Context, n scheduler.Node, turn scheduler.Turn, pods []pod, first []string,
) (blocker scheduler.Blocker, left []scheduler.Job, _ error) {
	unmounts := n.Mounts && !n.Lost
	for _, p := range pods {
		isAwaited := p.isRunningJob() && !turn.EndsJobs
		if p.belongsToNode() || !isAwaited && p.toleratesCordon() && !slices.Contains(first, p.Metadata.UID) {
			unmounts = unmounts && !p.mayAttach()
			continue
		}
		if p.Metadata.DeletionTimestamp != "" && n.Lost { // no kubelet would ever confirm its end
			continue
		}
		b, err := e.evict(ctx, p, isAwaited)
		if err != nil {
			return b, nil, err
		}
		left = append(left, p.job(b))
		if blocker.Pod == "" || blocker.Refused && (!b.Refused || b.Obstacle != "") {
			blocker = b
		}
	}
	if blocker.Pod == "" && unmounts { // after a reboot, Kubernetes would wait six minutes before it detaches them
		blocker.Cause = "volumes that the kubelet has not unmounted yet"
	}
	return blocker, left, nil
}

// evict asks for the eviction of a pod unless the drain waits for its end, and returns why it is still on its Node.
func (e *evictions) evict(ctx context.Context, p pod, isAwaited bool) (scheduler.Blocker, error) {
	b := scheduler.Blocker{Pod: p.String(), Cause: "termination is under way"}
	switch {
	case p.Metadata.DeletionTimestamp != "":
		return b, nil
	case isAwaited:
		b.Cause = unfinishedJobs
		return b, nil
	case e.keepsServices:
		b.Cause = "services stay until all jobs have finished"
		return b, nil
	}
	if like, known := e.refused[p.budgetKey()]; known {
		like.Pod = b.Pod
		return like, nil
	}
	if time.Now().After(e.until) {
		b.Cause = "other pods are evicted first"
		return b, nil
	}
	m := p.Metadata
	err := e.api.call(ctx, http.MethodPost, "/api/v1/namespaces/"+m.Namespace+"/pods/"+m.Name+"/eviction", object{
		"apiVersion":    "policy/v1",
		"kind":          "Eviction",
		"metadata":      metadata{Name: m.Name, Namespace: m.Namespace},
		"deleteOptions": deleteOptions(m.UID), // a StatefulSet reuses the name on another Node
	}, nil)
	var r *refusal
	switch {
	case !errors.As(err, &r) || r.lacksRight():
		return b, err
	case r.Code == http.StatusNotFound || r.Code == http.StatusConflict: // the pod is gone, or was replaced
		return b, nil
	}
	b.Cause, b.Refused = cleaned(r.Message), true // as from an admission webhook
	if strings.Contains(r.Message, "more than one PodDisruptionBudget") {
		b.Obstacle = fmt.Sprintf("Kubernetes never evicts a pod that has more than one disruption budget; "+
			"change or delete all but one in the namespace %s", m.Namespace)
	}
	for _, cause := range r.Details.Causes {
		if cause.isBudget() {
			b.Cause = cleaned(cause.Message) // this message names the budget
			e.refused[p.budgetKey()] = b
		}
	}
	return b, nil
}

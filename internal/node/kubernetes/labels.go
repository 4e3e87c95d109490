package kubernetes

// This file keeps the labels and taints of Nodes as the configuration has them. A kubelet sets them only when it
// creates its Node, and not when it comes back to one.

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// These annotations list what Samara has set, so that it removes nothing else.
const (
	labelsAnnotation = kubetags.Prefix + "labels"
	taintsAnnotation = kubetags.Prefix + "taints"
)

const (
	labelInterval = time.Minute     // between rounds, which find new Nodes
	labelDelay    = 5 * time.Second // from a change of the configuration to the next round, at most
)

// A taint is one of a Node, with all its fields: a patch replaces the whole list.
type taint struct {
	kubetags.Taint
	TimeAdded string `json:"timeAdded,omitempty"`
}

// KeepLabels updates labels and taints until ctx ends. Only the leader runs it.
func (c *Cluster) KeepLabels(ctx context.Context, logger *slog.Logger) {
	var revision fleet.Revision
	var last time.Time
	for failure := ""; retry.Sleep(ctx, labelDelay) == nil; {
		state := c.state()
		latest := max(state.LastChange(), state.LastStep()) // a taint may wait for a drain
		if _, err := state.Kubernetes(); err != nil || latest == revision && time.Since(last) < labelInterval {
			continue
		}
		revision, last = latest, time.Now()
		if err := c.Label(ctx, state); err == nil {
			failure = ""
		} else if err.Error() != failure && ctx.Err() == nil {
			logger.Warn("cannot update labels and taints in Kubernetes, retrying", "err", err)
			failure = err.Error()
		}
	}
}

// Label gives the Nodes of the workers of a state their labels and taints. A held node gets a NoExecute taint only
// while it has no job: a rollout or its rollback moves the hold before the drain, and nobody has accepted that harm.
func (c *Cluster) Label(ctx context.Context, state fleet.State) error {
	api, err := c.connect()
	if err != nil {
		return err
	}
	all, err := list[node](ctx, api, nodesPath, "")
	if err != nil {
		return err
	}
	hasJobs := map[string]bool{}
	plan := func(n node) (meta, spec object) {
		w, isWorker := kubetags.Of(state, n.Metadata.Name)
		if !isWorker || n.isControlPlane() {
			return nil, nil
		}
		if hasJobs[n.Metadata.Name] {
			w.Taints = slices.DeleteFunc(w.Taints, n.wouldEvict)
		}
		return n.planLabels(w)
	}
	var outdated, held []string
	for _, n := range all {
		name := n.Metadata.Name
		if meta, _ := plan(n); meta == nil {
			continue
		}
		outdated = append(outdated, name)
		if w, _ := kubetags.Of(state, name); state.HeldAt(name) != 0 && slices.ContainsFunc(w.Taints, n.wouldEvict) {
			held = append(held, name)
		}
	}
	pods, err := unfinishedPods(ctx, api, held)
	if err != nil {
		return err
	}
	for i, name := range held {
		hasJobs[name] = slices.ContainsFunc(pods[i], pod.isJob)
	}
	return c.update(ctx, outdated, plan)
}

// wouldEvict reports whether a taint deletes pods, and Samara has not given it to the Node yet.
func (n node) wouldEvict(t kubetags.Taint) bool {
	return t.Evicts() && !slices.Contains(strings.Fields(n.Metadata.Annotations[taintsAnnotation]), t.String())
}

// planLabels returns the patch that gives a Node the labels and taints of a worker, or nil if it has them. A taint is
// added once, since other programs remove some taints when the Node is fit for pods.
func (n node) planLabels(w kubetags.Worker) (meta, spec object) {
	had, labels := n.Metadata.Annotations, object{}
	for name := range strings.FieldsSeq(had[labelsAnnotation]) {
		if _, wanted := w.Labels[name]; !wanted {
			labels[name] = nil
		}
	}
	for name, value := range w.Labels {
		if present, exists := n.Metadata.Labels[name]; !exists || present != value {
			labels[name] = value
		}
	}
	hadTaints := strings.Fields(had[taintsAnnotation])
	taints := slices.DeleteFunc(slices.Clone(n.Spec.Taints), func(t taint) bool {
		return slices.Contains(hadTaints, t.String()) && !slices.Contains(w.Taints, t.Taint)
	})
	var hasTaints []string
	for _, t := range w.Taints {
		if !slices.Contains(hadTaints, t.String()) {
			taints = slices.DeleteFunc(taints, func(old taint) bool { return t.Replaces(old.Taint) })
			taints = append(taints, taint{Taint: t})
		}
		hasTaints = append(hasTaints, t.String())
	}
	names := strings.Join(slices.Sorted(maps.Keys(w.Labels)), " ")
	if len(labels) == 0 && names == had[labelsAnnotation] && slices.Equal(hasTaints, hadTaints) {
		return nil, nil
	}
	annotations := object{labelsAnnotation: names, taintsAnnotation: strings.Join(hasTaints, " ")}
	return object{"labels": labels, "annotations": annotations}, object{"taints": taints}
}

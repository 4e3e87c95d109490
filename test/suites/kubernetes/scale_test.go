//go:build system && long

package kubernetes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// TestKubernetesWith500Nodes rolls an image out under 500 pods, of which 5 may be missing: far fewer than a wave
// has nodes. The leader is killed while nodes reboot and ask for certificates.
func TestKubernetesWith500Nodes(t *testing.T) {
	const nodes, replicas, minAvailable = 500, 500, 495
	s := newSite(t, crowd.Config{Nodes: nodes})
	began := time.Now()
	s.awaitReadyNodes(t, nodes)
	t.Logf("all Nodes are Ready %.0f s after their boots", time.Since(began).Seconds())
	s.apply(t, workload("Deployment", "web", "replicas: 500", ""), budget("web", "web", minAvailable))
	awaitCount(t, "pods serve", replicas, s.pods.mark)
	s.sh(t, "kubectl cordon c0123")

	s.sh(t, "samara rollout start lab:2 @all --max-failures 0 --yes")
	waited := false
	v := s.awaitRollout(t, func(v api.RolloutView) bool {
		waited = waited || strings.Contains(fmt.Sprint(v.Waits), "The disruption budget web needs 495")
		rebooting, _ := s.crowd.Rebooting()
		return v.Wave() >= len(v.Waves)-2 && rebooting > 0
	})
	if v.State != fleet.RolloutRunning {
		t.Fatalf("the rollout is %s before its leader is killed: %s %v", v.State, v.Reason, v.Failed)
	}
	leader, err := s.cluster.Leader(t.Context())
	check(t, err)
	leader.Kill()
	s.asked = s.cluster.Controllers[(slices.Index(s.cluster.Controllers, leader)+1)%3]
	if v = s.awaitRollout(t, nil); v.State != fleet.RolloutDone || len(v.Failed) > 0 {
		t.Fatalf("the rollout is %s, want it done: %s %v", v.State, v.Reason, v.Failed)
	}

	fewest, evicted, cut := s.pods.result()
	t.Logf("the rollout took %.0f s and %d evictions, and at least %d pods served",
		v.Ended.Sub(v.Started).Seconds(), evicted, fewest)
	if fewest < minAvailable || len(cut) > 0 || evicted < replicas {
		t.Errorf("only %d pods served, %d were evicted, and nodes rebooted under %q; want %d, %d and none",
			fewest, evicted, cut, minAvailable, replicas)
	}
	if !waited {
		t.Error("the rollout never said that it waits for the budget")
	}
	for _, n := range s.crowd.Nodes {
		if status := n.Status(); status.Boots != 2 || status.Image.Version != 2 {
			t.Errorf("%s: %+v, want one reboot, into version 2", n.Name, status)
		}
	}
	s.want(t, cordons, `^c0123 true$`)
	s.want(t, "kubectl get csr -o name", `^$`)
}

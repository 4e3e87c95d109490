package kubernetes

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// cordonedNode returns the answer with a Node that a program has cordoned, and that has Samara's annotation.
func cordonedNode(manager string) string {
	return `200 {"spec": {"unschedulable": true}, "metadata": {"annotations": {"` + cordonAnnotation + `": "old"},
		"managedFields": [{"manager": "` + manager + `", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}}]}}`
}

func TestOnlyOwnCordonsAreSetAndLifted(t *testing.T) {
	patch := func(reason, unschedulable string) []string {
		return []string{fmt.Sprintf(`%s/n1 {"metadata":{"annotations":{%q:%s},"resourceVersion":""},`+
			`"spec":{"unschedulable":%s}}`, nodesPath, cordonAnnotation, reason, unschedulable)}
	}
	cordon, uncordon := patch(`"new"`, "true"), patch("null", "null")
	for name, c := range map[string]struct {
		node       string
		drain, ret []string
	}{
		"a Node in service": {"200 {}", cordon, nil},
		"Samara's cordon":   {cordonedNode("samara"), cordon, uncordon},
		"a person's cordon": {cordonedNode("kubectl"), nil, nil},
		"no Node":           {"404 not found", nil, nil},
	} {
		play(t, name, script{getN1: {c.node}, patchN1: {"200 {}"}},
			func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
				err := errors.Join(cluster.Drain(t.Context(), []string{"n1"}, "new"),
					cluster.Return(t.Context(), []string{"n1"}))
				if got, want := api.requests("PATCH"), slices.Concat(c.drain, c.ret); err != nil ||
					!slices.Equal(got, want) {
					t.Errorf("got %q, %v, want %q", got, err, want)
				}
			})
	}
}

func TestRefusalOfOneNodeDoesNotStopTheOthers(t *testing.T) {
	nodes := slices.Repeat([]string{"n2"}, 4*parallelRequests)
	nodes[0] = "n1"
	for _, answer := range []string{"403 no", "409 changed"} {
		answers := script{getN1: {"200 {}"}, patchN1: {answer}}
		play(t, answer, answers, func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			checkOutcome(t, cluster.Drain(t.Context(), nodes, "new"), "node n1: the API server")
			if got := strings.Count(fmt.Sprint(api.asked), "/n2"); got != len(nodes)-1 {
				t.Errorf("%d of the %d other Nodes were read", got, len(nodes)-1)
			}
		})
	}
}

func TestUselessAPIServerStopsTheWorkOnOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Int32
		err := eachNode(t.Context(), make([]string, 10*parallelRequests), func(ctx context.Context, i int) error {
			begun.Add(1)
			if i == 1 {
				return io.EOF
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if err != io.EOF || begun.Load() > parallelRequests+1 {
			t.Errorf("got %v after %d nodes, want the first error as it is, and no further nodes", err, begun.Load())
		}
	})
}

func TestReadinessOfANode(t *testing.T) {
	const notReady = "the Node is not Ready: no network"
	for ready, c := range map[string]struct {
		view   scheduler.Node
		status string
	}{
		"True": {
			scheduler.Node{Busy: true, Daemon: "b1 noon", Unready: "the kubelet has not reported this boot"}, "",
		},
		"False":   {scheduler.Node{Busy: true, Unready: notReady}, notReady},
		"Unknown": {scheduler.Node{Busy: true, Unready: notReady, Lost: true}, notReady},
	} {
		n1 := `{"metadata": {"name": "n1"}, "status": {"nodeInfo": {"bootID": "b1"}, "conditions": [
			{"type": "Ready", "status": "` + ready + `", "message": "no network", "lastTransitionTime": "noon"}]}}`
		play(t, ready, script{getN1: {"200 " + n1}, listAll: {listOf(n1)}},
			func(t *testing.T, cluster *Cluster, _ *scriptedAPI) {
				if got, err := cluster.Nodes(t.Context()); err != nil || got["n1"] != c.view {
					t.Errorf("got %+v, %v, want %+v", got, err, c.view)
				}
				for range 2 {
					if got, err := cluster.Status(t.Context(), "n1"); err != nil || got.Unready != c.status {
						t.Errorf("got the status %+v, %v, want %q", got, err, c.status)
					}
				}
			})
	}
	play(t, "no Node", script{getN1: {"404 not found", "500 no storage"}},
		func(t *testing.T, c *Cluster, _ *scriptedAPI) {
			if got, err := c.Status(t.Context(), "n1"); err != nil || got.Unready != unregistered {
				t.Errorf("got %+v, %v, want %q", got, err, unregistered)
			}
			_, err := c.Status(t.Context(), "n1")
			checkOutcome(t, err, "no storage")
		})
}

func TestWhichKubeletKeepsAMissingNodeFromCountingAsDrained(t *testing.T) {
	former := func(address, ready string) string {
		return listOf(fmt.Sprintf(`{"metadata": {"name": "former"}, "status": {"addresses": [{"address": %q}],
			"conditions": [{"type": "Ready", "status": %q}]}}`, address, ready))
	}
	for name, c := range map[string]struct {
		nodes     string
		scheduler fleet.Scheduler
		drained   bool
	}{
		"one at its address":         {former("10.0.0.1", "True"), fleet.SchedulerKubernetes, false},
		"one that is lost":           {former("10.0.0.1", "Unknown"), fleet.SchedulerKubernetes, true},
		"one with a host name":       {former("former", "True"), fleet.SchedulerKubernetes, true},
		"none, in another scheduler": {listOf(), fleet.SchedulerSlurm, false},
	} {
		play(t, name, script{listAll: {c.nodes}}, func(t *testing.T, cluster *Cluster, _ *scriptedAPI) {
			n := kubeadmWorker("n1")
			n.Scheduler, n.Interfaces = c.scheduler,
				[]fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.0.0.1")}}
			change(t, cluster, fleet.Put(n))
			if got, err := cluster.Nodes(t.Context()); err != nil || got["n1"].Drained != c.drained {
				t.Errorf("got %+v, %v, want n1 drained: %t", got, err, c.drained)
			}
		})
	}
}

func TestNothingIsKnownWithoutAnAPIServer(t *testing.T) {
	state := statetest.Cluster(t, fleet.Put(kubeadmWorker("n1")))
	broken := clusterOf(t, http.NotFound, kubeadmWorker("n1"))
	for want, c := range map[string]*Cluster{
		"no API server of Kubernetes is set": New(func() fleet.State { return state }, nil),
		"no key": New(broken.state,
			func() ([]byte, error) { return nil, errors.New("no key") }),
		"answers with the status 404": broken,
	} {
		ctx := t.Context()
		_, nodes := c.Nodes(ctx)
		_, evict := evictAll(ctx, c, map[string]scheduler.Node{"n1": {}})
		_, status := c.Status(ctx, "n1")
		_, join := c.Join(ctx, "n1", newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n1")}))
		for _, err := range []error{nodes, evict, status, join, c.Return(ctx, []string{"n1"}), c.Label(ctx, state),
			c.Probe(ctx)} {
			checkOutcome(t, err, want)
		}
	}
}

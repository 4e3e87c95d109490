package kubernetes

// test/suites/kubernetes has the tests with a real API server. These are of the rules that need none, and of answers
// that it does not give on demand.

import (
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return v
}

// clusterOf returns a Cluster whose API server is a handler, in a state with some nodes.
func clusterOf(t *testing.T, api http.HandlerFunc, nodes ...fleet.Node) *Cluster {
	server := httptest.NewTLSServer(api)
	t.Cleanup(server.Close)
	state, key := statetest.Cluster(t, fleet.Put(append(nodes, fleet.Node{Name: "other"})...)), sealing.NewSealKey()
	c := New(func() fleet.State { return state }, func() ([]byte, error) { return key, nil })
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	privateKey := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("key")})
	k, err := c.Configure(Settings{Server: server.URL + "/", CA: string(privateKey) + string(ca), Token: "token\n"})
	if err != nil || k.CA != string(ca) {
		t.Fatalf("got the CA %q, %v, want the certificate alone", k.CA, err)
	}
	state = statetest.Apply(t, state, fleet.SetKubernetes(k))
	return c
}

func TestOnlyACordonThatSamaraHasSetIsItsOwn(t *testing.T) {
	const annotated = `"annotations": {"samara-hpc.github.io/cordon": "rollout r"}`
	cordoned := func(manager, annotations string) string {
		return fmt.Sprintf(`{"spec": {"unschedulable": true}, "metadata": {%s, "managedFields": [
			{"manager": "kubelet", "fieldsV1": {"f:spec": {"f:podCIDR": {}}}},
			{"manager": %q, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}}]}}`, annotations, manager)
	}
	for name, c := range map[string]struct {
		node, reason string
		own          bool
	}{
		"Samara's":                   {cordoned("samara", annotated), "rollout r", true},
		"a person's":                 {cordoned("kubectl", `"name": "n1"`), "cordoned by kubectl", false},
		"a person's, after Samara's": {cordoned("kubectl", annotated), "cordoned by kubectl", false},
		"one that a person has kept": {cordoned("samara", `"name": "n1"`), "cordoned by samara", false},
		"an annotation that is left": {`{"metadata": {` + annotated + `}}`, "rollout r", true},
	} {
		if got := decode[node](t, c.node).view(); got.Own != c.own || got.Reason != c.reason {
			t.Errorf("%s: got %+v, want own %v and the reason %q", name, got, c.own, c.reason)
		}
	}
}

func TestMissingNodeIsDrainedOnlyIfNoKubeletCanRunThere(t *testing.T) {
	worker := func(name, address string, overlays ...string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{
			Scheduler: fleet.SchedulerKubernetes, SystemOverlays: overlays, Tags: map[string]string{"kubernetes": "kubeadm"},
			Interfaces: []fleet.Interface{{Name: "default", IP: netip.MustParseAddr(address)}},
		}}
	}
	c := clusterOf(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("continue") == "" {
			_, _ = fmt.Fprint(w, `{"metadata": {"continue": "more"}, "items": []}`)
			return
		}
		_, _ = fmt.Fprint(w, `{"items": [{"metadata": {"name": "former"},
			"status": {"addresses": [{"address": "10.0.0.2"}]}}]}`)
	}, worker("new", "10.0.0.1", fleet.KubernetesOverlay), worker("renamed", "10.0.0.2", fleet.KubernetesOverlay),
		worker("own-kubelet", "10.0.0.3"))
	got, err := c.Nodes(t.Context())
	if err != nil || len(got) != 2 || !got["new"].Drained || !got["former"].Busy {
		t.Errorf("got %+v, %v, want the Node former, and new as drained", got, err)
	}
}

func TestAnswerThatIsNoListIsNotTakenForAnEmptyOne(t *testing.T) {
	for want, answer := range map[string]struct {
		code int
		body string
	}{
		"answers with the status 500": {http.StatusInternalServerError, "<html>"},
		"answers with the status 302": {http.StatusFound, ""},
		"does not answer as an API":   {http.StatusOK, "<html>"},
		"does not accept the token":   {http.StatusUnauthorized, `{"kind": "Status"}`},
		"refuses: too large; check":   {http.StatusBadRequest, `{"kind": "Status", "message": "too\nlarge"}`},
		"kubernetes manifest":         {http.StatusForbidden, `{"kind": "Status", "message": "a cannot get resource b"}`},
	} {
		c := clusterOf(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(answer.code)
			_, _ = fmt.Fprint(w, answer.body)
		})
		_, err := evictAll(t.Context(), c, map[string]scheduler.Node{"n1": {}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", answer, err, want)
		}
	}
}

func TestBudgetIsAskedOnceForPodsThatAreAlike(t *testing.T) {
	var evictions atomic.Int32
	c := clusterOf(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_, _ = fmt.Fprint(w, `{"items": [{"metadata": {"namespace": "shop", "name": "web", "labels": {"app": "web"}}}]}`)
			return
		}
		evictions.Add(1)
		w.WriteHeader(http.StatusTooManyRequests)
		_, _ = fmt.Fprint(w, `{"kind": "Status", "details": {"causes": [{"reason": "DisruptionBudget", "message": "web"}]}}`)
	})
	got, err := evictAll(t.Context(), c, map[string]scheduler.Node{"n1": {}, "n2": {}})
	want := scheduler.Blocker{Pod: "shop/web", Cause: "web", Refused: true}
	if err != nil || got["n1"] != want || got["n2"] != want || evictions.Load() != 1 {
		t.Errorf("got %+v, %v after %d requests, want %+v twice after one", got, err, evictions.Load(), want)
	}
}

func TestTerminatingPodHoldsUpOnlyANodeWithAKubelet(t *testing.T) {
	c := clusterOf(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, `{"items": [{"metadata": {"name": "web", "deletionTimestamp": "2027-01-01T00:00:00Z"}},
			{"metadata": {"name": "job"}, "status": {"phase": "Succeeded"}},
			{"metadata": {"name": "static", "annotations": {"kubernetes.io/config.mirror": "1"}}}]}`)
	})
	got, err := evictAll(t.Context(), c, map[string]scheduler.Node{"live": {}, "lost": {Lost: true}})
	if err != nil || len(got) != 1 || got["live"].Pod != "/web" {
		t.Errorf("got %+v, %v, want only the pod web on the live node", got, err)
	}
}

func TestDrainWaitsUntilVolumesAreUnmounted(t *testing.T) {
	c := clusterOf(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Query().Get("fieldSelector"), "=daemon") {
			_, _ = fmt.Fprint(w, `{"items": [{"metadata": {"ownerReferences": [{"kind": "DaemonSet", "controller": true}]},
				"spec": {"volumes": [{"hostPath": {}}, {"persistentVolumeClaim": {}}]}}]}`)
			return
		}
		_, _ = fmt.Fprint(w, `{"items": []}`)
	})
	mounting := decode[node](t, `{"status": {"volumesInUse": ["kubernetes.io/csi/disk"]}}`).view()
	lost := mounting
	lost.Lost = true
	nodes := map[string]scheduler.Node{"mounting": mounting, "daemon": mounting, "lost": lost}
	got, err := evictAll(t.Context(), c, nodes)
	if _, waits := got["mounting"]; err != nil || len(got) != 1 || !waits {
		t.Errorf("got %+v, %v, want a wait only for the node that is going to unmount its volume", got, err)
	}
}

func TestCordonIsNotSetOverALaterOne(t *testing.T) {
	var patches atomic.Int32
	c := clusterOf(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_, _ = fmt.Fprintf(w, `{"metadata": {"resourceVersion": "1"}, "spec": {"unschedulable": %v}}`, patches.Load() > 0)
			return
		}
		var patch struct{ Metadata metadata }
		if patches.Add(1); json.NewDecoder(r.Body).Decode(&patch) != nil || patch.Metadata.ResourceVersion != "1" {
			t.Errorf("the patch %+v does not name the version that was read", patch)
		}
		w.WriteHeader(http.StatusConflict)
		_, _ = fmt.Fprint(w, `{"kind": "Status"}`)
	})
	if err := c.Drain(t.Context(), []string{"n1"}, "rollout r"); err != nil || patches.Load() != 1 {
		t.Errorf("got %v after %d patches, want one", err, patches.Load())
	}
}

func TestTaintsOfOthersKeepAllTheirFields(t *testing.T) {
	n := decode[node](t, `{"metadata": {"annotations": {"samara-hpc.github.io/taints": "old:NoSchedule"}},
		"spec": {"taints": [{"key": "old", "effect": "NoSchedule"},
			{"key": "lost", "effect": "NoExecute", "timeAdded": "noon"}]}}`)
	added := kubetags.Taint{Key: "new", Effect: "NoSchedule"}
	_, spec := n.planLabels(kubetags.Worker{Taints: []kubetags.Taint{added}})
	want := []taint{{kubetags.Taint{Key: "lost", Effect: "NoExecute"}, "noon"}, {Taint: added}}
	if got, _ := spec["taints"].([]taint); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOnlyAWorkerOfKubeadmGetsACertificate(t *testing.T) {
	k3s := fleet.Node{Name: "k3s", Settings: fleet.Settings{
		SystemOverlays: []string{fleet.KubernetesOverlay},
		Tags:           map[string]string{"kubernetes": "k3s", "kubernetes_server": "https://server"},
	}}
	tagged := fleet.Node{Name: "tagged", Settings: fleet.Settings{Tags: map[string]string{"kubernetes": "kubeadm"}}}
	c := clusterOf(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s is asked for", r.URL) }, k3s, tagged)
	for _, name := range []string{"k3s", "tagged", "deleted"} {
		if _, err := c.Join(t.Context(), name, fleet.KubeletRequest{}); !errors.Is(err, fleet.ErrForbidden) {
			t.Errorf("%s: got %v, want it forbidden", name, err)
		}
	}
}

func TestOneNodeTakesOnePlace(t *testing.T) {
	c := New(nil, nil)
	release, err := c.admit(t.Context(), "n1")
	if _, again := c.admit(t.Context(), "n1"); err != nil || !errors.Is(again, fleet.ErrBusy) {
		t.Fatalf("got %v and %v, want the second request refused", err, again)
	}
	release()
	if _, err := c.admit(t.Context(), "n1"); err != nil {
		t.Errorf("after the first: got %v", err)
	}
}

func TestRequestsCarryThePresentTokenAndTheTypeOfTheirBody(t *testing.T) {
	headers := make(chan string, 4)
	c := clusterOf(t, func(w http.ResponseWriter, r *http.Request) {
		h := r.Header
		headers <- fmt.Sprintln(h["Authorization"], h["User-Agent"], h["Accept"], h["Content-Type"])
		_, _ = fmt.Fprint(w, "{}")
	})
	for _, token := range []string{"first", "second"} {
		k, _ := c.state().Kubernetes()
		k, err := c.Configure(Settings{k.Server, k.CA, token})
		change(t, c, fleet.SetKubernetes(k))
		if err := errors.Join(err, c.Drain(t.Context(), []string{"n1"}, "fan")); err != nil || len(headers) != 2 {
			t.Fatalf("got %v after %d requests, want two", err, len(headers))
		}
		for _, body := range []string{"json", "merge-patch+json"} {
			want := fmt.Sprintf("[Bearer %s] [samara] [application/json] [application/%s]\n", token, body)
			if got := <-headers; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}

func TestErrorOfAConnectionIsTheSameAtEachAttempt(t *testing.T) {
	expired := &tls.CertificateVerificationError{Err: errors.New("expired: current time noon")}
	for want, err := range map[string]error{
		"is not trusted: expired;":                      expired,
		"does not answer: its name cannot be resolved;": &net.DNSError{Server: "port 4711"},
		"does not answer: connection refused;":          &net.OpError{Op: "port 4711", Err: syscall.ECONNREFUSED},
		"does not answer;":                              io.EOF,
	} {
		checkOutcome(t, new(client).unreachable(err), want)
	}
	for _, answer := range []http.HandlerFunc{
		func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "10") },
	} {
		checkOutcome(t, clusterOf(t, answer).Probe(t.Context()), "does not answer;")
	}
}

func TestAPIServerIsUnhealthyAfterThreeFailuresInARow(t *testing.T) {
	answers := script{listAll: {"500 down", "500 down", listOf(), "500 down", "500 down", "500 down", listOf()}}
	play(t, "probes", answers, func(t *testing.T, c *Cluster, _ *scriptedAPI) {
		go func() { checkOutcome(t, c.Run(t.Context()), "<nil>") }()
		time.Sleep(probeInterval / 2)
		for probe, want := range []struct{ known, fails bool }{
			{}, {}, {known: true}, {known: true}, {known: true}, {true, true}, {known: true},
		} {
			if got := c.Health(); got.Known != want.known || (got.Failure != "") != want.fails {
				t.Errorf("after probe %d: got %+v, want %+v", probe, got, want)
			}
			time.Sleep(probeInterval)
		}
	})
}

func TestMissingAPIServerIsAFailureAtOnceIfANodeNeedsIt(t *testing.T) {
	for want, n := range map[string]fleet.Node{"": {Name: "n1"}, errNotSet.Error(): kubeadmWorker("n1")} {
		synctest.Test(t, func(t *testing.T) {
			state := statetest.Cluster(t, fleet.Put(n))
			c := New(func() fleet.State { return state }, nil)
			go func() { checkOutcome(t, c.Run(t.Context()), "<nil>") }()
			synctest.Wait()
			if got := c.Health(); got != (Health{Known: true, Failure: want}) {
				t.Errorf("got %+v, want the failure %q", got, want)
			}
		})
	}
}

func TestProbeFollowsTheSchedulersOfNodes(t *testing.T) {
	state := statetest.Cluster(t)
	c := New(func() fleet.State { return state }, nil)
	for _, name := range []fleet.Scheduler{"", fleet.SchedulerKubernetes, ""} {
		state = statetest.Apply(t, state, fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Scheduler: name}}))
		if err := c.Probe(t.Context()); errors.Is(err, errNotSet) != (name != "") {
			t.Errorf("with the scheduler %q and no API server: got %v", name, err)
		}
	}
}

func BenchmarkIdleProbe(b *testing.B) {
	state := statetest.Cluster(b, statetest.Nodes(5000))
	c := New(func() fleet.State { return state }, nil)
	for b.Loop() {
		if err := c.Probe(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}

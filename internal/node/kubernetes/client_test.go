package kubernetes

import (
	"crypto/x509"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

const postReview = "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews"

// busyAnswers returns the answers that say nothing about a request. "{}" stands for a body that is no Status.
func busyAnswers() map[string]string {
	return map[string]string{
		"the rate limiter":    "429/1 {}",
		"a storage not ready": "429/1 storage is (re)initializing",
		"a proxy's limit":     "429 {}",
		"a shutdown":          "503/1 apiserver is shutting down",
		"a load balancer":     "502 {}",
		"a timeout":           "504 request did not complete within the allowed duration",
		"a server timeout":    "500/1 the operation could not be completed at this time",
		"an election in etcd": "500 etcdserver: leader changed",
	}
}

func TestEveryKindOfRequestIsRepeatedWhileTheAPIServerIsBusy(t *testing.T) {
	check := func(t *testing.T, c *Cluster) error {
		_, err := c.client.check(t.Context())
		return err
	}
	join := func(t *testing.T, c *Cluster) error {
		_, err := c.Join(t.Context(), "n1", newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n1")}))
		return err
	}
	evict := func(t *testing.T, c *Cluster) error {
		blockers, err := evictAll(t.Context(), c, map[string]scheduler.Node{"n1": {}})
		if blockers["n1"].Refused {
			t.Errorf("got %+v, although nobody has refused the eviction", blockers)
		}
		return err
	}
	drain := func(t *testing.T, c *Cluster) error { return c.Drain(t.Context(), []string{"n1"}, "fan") }
	working := signing(script{
		postReview: {"201 {}"}, getN1: {"200 {}"}, patchN1: {"200 {}"}, listAll: {listOf()},
		listPods: {listOf(podNamed("a", "", ""))}, evictionOf("a"): {"201 {}"},
	})
	for request, do := range map[string]func(*testing.T, *Cluster) error{
		postReview:      check,
		listAll:         func(t *testing.T, c *Cluster) error { return c.Probe(t.Context()) },
		getN1:           drain,
		patchN1:         drain,
		listPods:        evict,
		evictionOf("a"): evict,
		getConfig:       join,
		createRequest:   join,
		approveRequest:  join,
		getRequest:      join,
	} {
		play(t, request, nil, func(t *testing.T, c *Cluster, api *scriptedAPI) {
			for name, busy := range busyAnswers() {
				api.answers = maps.Clone(working)
				api.answers[request] = slices.Concat([]string{busy}, working[request])
				if err := do(t, c); err != nil {
					t.Errorf("%s, once: got %v", name, err)
				}
				api.answers = maps.Clone(working)
				api.answers[request] = []string{busy}
				err := do(t, c)
				checkOutcome(t, err, "is busy or restarting, and answers with the status "+busy[:3])
				if errors.Is(err, fleet.ErrInvalid) {
					t.Errorf("%s: got %v, although the settings are right", name, err)
				}
			}
		})
	}
}

func TestOnlyABusyAPIServerIsAskedAgainAndNoSoonerThanItWants(t *testing.T) {
	const budget = `429/10 {"kind": "Status", "details": {"causes": [{"reason": "DisruptionBudget"}]}}`
	for answer, want := range map[string]struct {
		requests int
		waited   time.Duration
	}{
		"429/3 {}":  {maxAttempts, 9 * time.Second},
		"429/15 {}": {2, 15 * time.Second},
		"429/60 {}": {1, 0},
		budget:      {1, 0},
		`429 admission webhook "vm" denied the request`: {1, 0},
		"500 etcdserver: mvcc: database space exceeded": {1, 0},
		"403/1 closed": {1, 0},
	} {
		play(t, answer, script{evictionOf("a"): {answer}}, func(t *testing.T, c *Cluster, api *scriptedAPI) {
			began := time.Now()
			err := c.client.call(t.Context(), "POST", "/api/v1/namespaces/shop/pods/a/eviction", nil, nil)
			if got := len(api.asked); err == nil || got != want.requests || time.Since(began) != want.waited {
				t.Errorf("got %v after %d requests and %s, want an error after %+v", err, got, time.Since(began), want)
			}
		})
	}
}

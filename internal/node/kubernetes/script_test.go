package kubernetes

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A script is an API server with fixed answers, such as "200 {}", by method and path. It repeats the last answer to a
// request, and has no object at other paths. A text that is no JSON is the message of a Status. The status
// "429/5" has the header Retry-After with 5 seconds.
type script map[string][]string

// A scriptedAPI plays a script without a network, so that it works in virtual time.
type scriptedAPI struct {
	mu      sync.Mutex
	answers script
	asked   []string // method and path
	bodies  []string
}

func (s *scriptedAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	body, err := io.ReadAll(r.Body)
	if err := errors.Join(err, r.Context().Err()); err != nil {
		return nil, err
	}
	request, answer := r.Method+" "+r.URL.Path, "404 not found"
	s.asked, s.bodies = append(s.asked, request), append(s.bodies, string(body))
	if answers := s.answers[request]; len(answers) > 0 {
		answer, s.answers[request] = answers[0], answers[min(1, len(answers)-1):]
	}
	status, text, _ := strings.Cut(answer, " ")
	if !strings.HasPrefix(text, "{") {
		text = fmt.Sprintf(`{"kind": "Status", "message": %q}`, text)
	}
	status, seconds, _ := strings.Cut(status, "/")
	code, err := strconv.Atoi(status)
	header := http.Header{"Retry-After": {seconds}}
	return &http.Response{StatusCode: code, Header: header, Body: io.NopCloser(strings.NewReader(text))}, err
}

// requests returns the requests with a method so far: their paths and their bodies.
func (s *scriptedAPI) requests(method string) (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, request := range s.asked {
		if path, ok := strings.CutPrefix(request, method+" "); ok {
			all = append(all, path+" "+s.bodies[i])
		}
	}
	return all
}

// kubeadmWorker returns a node that may join.
func kubeadmWorker(name string) fleet.Node {
	return fleet.Node{Name: name, Settings: fleet.Settings{
		Scheduler: fleet.SchedulerKubernetes, SystemOverlays: []string{fleet.KubernetesOverlay},
	}}
}

// play runs a subtest in virtual time, with a Cluster that has the worker n1 and follows a script.
func play(t *testing.T, name string, answers script, test func(*testing.T, *Cluster, *scriptedAPI)) {
	t.Run(name, func(t *testing.T) {
		configured := clusterOf(t, http.NotFound, kubeadmWorker("n1"))
		synctest.Test(t, func(t *testing.T) {
			c, s := New(configured.state, configured.sealKey), &scriptedAPI{answers: maps.Clone(answers)}
			api, err := c.connect()
			if err != nil {
				t.Fatal(err)
			}
			api.http.Transport = s
			test(t, c, s)
		})
	})
}

// change applies commands to the state of a Cluster.
func change(t *testing.T, c *Cluster, commands ...fleet.Command) {
	state := statetest.Apply(t, c.state(), commands...)
	c.state = func() fleet.State { return state }
}

// checkOutcome checks that an error has a text. "<nil>" stands for none.
func checkOutcome(t *testing.T, err error, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

const (
	getN1   = "GET " + nodesPath + "/n1"
	patchN1 = "PATCH " + nodesPath + "/n1"
	listAll = "GET " + nodesPath
)

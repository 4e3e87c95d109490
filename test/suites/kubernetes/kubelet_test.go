//go:build system && long

package kubernetes

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

var backoff = retry.Backoff{Base: time.Second, Max: 10 * time.Second}

// A caller sends requests to the API server, with a token or a certificate.
type caller struct {
	server, token string
	http          *http.Client
}

// A statusError is an answer that is no success.
type statusError struct {
	code int
	body string
}

func (e statusError) Error() string { return fmt.Sprint(e.code, " ", e.body) }

func hasCode(err error, code int) bool {
	var e statusError
	return errors.As(err, &e) && e.code == code
}

func (c caller) open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, c.server+path, bytes.NewReader([]byte(body)))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	answer, err := c.http.Do(r)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode >= http.StatusMultipleChoices {
		text, _ := io.ReadAll(answer.Body)
		return nil, errors.Join(statusError{answer.StatusCode, string(text)}, answer.Body.Close())
	}
	return answer.Body, nil
}

func (c caller) send(ctx context.Context, method, path, body string) error {
	answer, err := c.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, answer)
	return errors.Join(err, answer.Close())
}

// requestCertificate asks a controller for a certificate as an agent does, but with any request.
func requestCertificate(
	ctx context.Context, agent *client.Client, r x509.CertificateRequest,
) (pair tls.Certificate, c fleet.KubeletCredentials, err error) {
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return pair, c, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &r, key)
	if err != nil {
		return pair, c, err
	}
	call := client.Request{Method: http.MethodPost, Path: fleet.AgentKubeletPath, AskAll: true}
	call.Body = fleet.KubeletRequest{CSR: csr}
	if err := agent.Call(ctx, call, &c); err != nil {
		return pair, c, err
	}
	pair, err = tls.X509KeyPair([]byte(c.Certificate), keyPEM)
	return pair, c, err
}

func requestOf(node string) x509.CertificateRequest {
	subject := pkix.Name{CommonName: "system:node:" + node, Organization: []string{"system:nodes"}}
	return x509.CertificateRequest{Subject: subject}
}

// nodeStatus takes the status of the condition Ready, its message, and a boot ID.
const nodeStatus = `{"status": {"conditions": [{"type": "Ready", "status": %q, "message": %q}],
	"nodeInfo": {"bootID": %q}, "capacity": {"cpu": "8", "memory": "8Gi", "pods": "110"},
	"allocatable": {"cpu": "8", "memory": "8Gi", "pods": "110"}}}`

// register creates a Node with the certificate that a controller has obtained, and reports its status. An image with
// the version brokenVersion has no network for pods.
func (s *site) register(ctx context.Context, m fleet.Manifest, agent *client.Client) error {
	pair, _, err := requestCertificate(ctx, agent, requestOf(m.Node))
	if err != nil {
		return err
	}
	kubelet := s.caller("", pair)
	defer kubelet.http.CloseIdleConnections()
	node := fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"kubernetes.io/hostname": %[1]q}}}`, m.Node)
	if err := kubelet.send(ctx, http.MethodPost, "/api/v1/nodes", node); err != nil && !hasCode(err, http.StatusConflict) {
		return err
	}
	status := fmt.Sprintf(nodeStatus, "True", "", m.BootID)
	if m.Version == brokenVersion {
		status = fmt.Sprintf(nodeStatus, "False", "cni plugin not initialized", m.BootID)
	}
	return kubelet.send(ctx, http.MethodPatch, "/api/v1/nodes/"+m.Node+"/status", status)
}

// runKubelet is crowd.Config.Services.
func (s *site) runKubelet(ctx context.Context, _ int, m fleet.Manifest, agent *client.Client) {
	s.agents.Store(m.Node, agent)
	if !m.Kubelet {
		return
	}
	for failures := 0; s.register(ctx, m, agent) != nil; failures++ {
		if backoff.Sleep(ctx, failures) != nil {
			return
		}
	}
	s.pods.setRunning(m.Node, true)
	<-ctx.Done()
	s.pods.setRunning(m.Node, false)
}

// A pod is the part of a Pod that the tests read.
type pod struct {
	Metadata struct {
		Name, DeletionTimestamp string
		Labels                  map[string]string
	}
	Spec   struct{ NodeName string }
	Status struct{ Phase string }
}

// pods does for all kubelets what they do with their pods, and knows how many of them truly serve.
type pods struct {
	api caller

	mu      sync.Mutex
	byName  map[string]pod
	running map[string]bool // the nodes whose kubelet runs
	fewest  int             // pods of the app web that have served at one time, since mark
	ended   int             // pods that were deleted
	cut     []string        // pods of the app web whose node has rebooted under them
}

// serving returns how many pods of the app web run and are not being deleted. The caller holds mu.
func (p *pods) serving() (n int) {
	for _, one := range p.byName {
		if one.Metadata.Labels["app"] == "web" && one.Status.Phase == "Running" && one.Metadata.DeletionTimestamp == "" &&
			p.running[one.Spec.NodeName] {
			n++
		}
	}
	return n
}

func (p *pods) setRunning(node string, runs bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running[node] = runs
	p.fewest = min(p.fewest, p.serving())
	for name, one := range p.byName {
		if !runs && one.Spec.NodeName == node && one.Metadata.Labels["app"] == "web" && one.Status.Phase == "Running" {
			p.cut = append(p.cut, name)
		}
	}
}

// mark begins a measurement, and returns how many pods serve.
func (p *pods) mark() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fewest, p.ended, p.cut = p.serving(), 0, nil
	return p.fewest
}

// result returns what has happened since mark.
func (p *pods) result() (fewest, ended int, cut []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fewest, p.ended, slices.Clone(p.cut)
}

const podsPath = "/api/v1/namespaces/default/pods"

// watch follows every change of pods until ctx ends.
func (p *pods) watch(ctx context.Context) {
	for version := ""; retry.Sleep(ctx, 100*time.Millisecond) == nil; {
		events, err := p.api.open(ctx, http.MethodGet, podsPath+"?watch=1&resourceVersion="+version, "")
		if err != nil {
			continue
		}
		for decoder := json.NewDecoder(events); ; {
			var e struct {
				Type   string
				Object json.RawMessage
			}
			var one pod
			var meta struct {
				Metadata struct{ ResourceVersion string }
			}
			if decoder.Decode(&e) != nil || json.Unmarshal(e.Object, &meta) != nil {
				break
			}
			if version = meta.Metadata.ResourceVersion; json.Unmarshal(e.Object, &one) == nil {
				p.record(one, e.Type == "DELETED")
			}
		}
		_ = events.Close()
	}
}

func (p *pods) record(one pod, deleted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byName[one.Metadata.Name] = one; deleted {
		delete(p.byName, one.Metadata.Name)
		p.ended++
	}
	p.fewest = min(p.fewest, p.serving())
}

const podStarted = `{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}`

// run starts and ends the pods of running kubelets until ctx ends. The next round repeats what has failed.
func (p *pods) run(ctx context.Context) {
	for retry.Sleep(ctx, 500*time.Millisecond) == nil {
		var due []pod
		p.mu.Lock()
		for _, one := range p.byName {
			if p.running[one.Spec.NodeName] {
				due = append(due, one)
			}
		}
		p.mu.Unlock()
		for _, one := range due {
			switch path := podsPath + "/" + one.Metadata.Name; {
			case one.Metadata.DeletionTimestamp != "":
				_ = p.api.send(ctx, http.MethodDelete, path, `{"gracePeriodSeconds": 0}`)
			case one.Status.Phase == "Pending":
				_ = p.api.send(ctx, http.MethodPatch, path+"/status", podStarted)
			}
		}
	}
}

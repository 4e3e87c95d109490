package bootagent

// This file gives the kubelet of a kubeadm cluster what kubeadm join would, and checks that a worker of any
// distribution has joined. The overlay samara.kubernetes has the rest.

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/containers"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// The key is below /run, so that it reaches no disk. The kubelet renews the certificate, and then changes the link.
const (
	kubeletKey     = "/run/kubelet/pki/kubelet-client-first.pem"
	kubeletKeyLink = "/run/kubelet/pki/kubelet-client-current.pem"
	kubeletCA      = "/etc/kubernetes/pki/ca.crt"
)

// kubeconfig takes the server, the CA and the key with its certificate.
const kubeconfig = `apiVersion: v1
kind: Config
clusters:
- name: default
  cluster: {server: %q, certificate-authority: %s}
users:
- name: kubelet
  user: {client-certificate: %[3]s, client-key: %[3]s}
contexts:
- name: default
  context: {cluster: default, user: kubelet}
current-context: default
`

const (
	// joinTimeout is the time for one request to all controllers, each of which waits for the API server.
	joinTimeout = time.Minute

	// workerPatience is how long a Node may take to get Ready. At each boot it pulls the images of its network.
	workerPatience = 5 * time.Minute
)

// A kubernetesWorker joins the node to Kubernetes, if its manifest says so.
type kubernetesWorker struct {
	manifest    *fleet.Manifest
	controllers *client.Client
	machine     *machine
	runner      step.Runner
}

// join retries until the node is Ready there, or ctx ends. The boot is over before that, so an outage of the
// API server holds up no boot.
func (k *kubernetesWorker) join(ctx context.Context) {
	if !k.manifest.Kubernetes {
		return
	}
	if k.manifest.Kubelet {
		_ = k.runner.Run(ctx, step.Step{Name: "join Kubernetes", Do: k.setUpKubelet}) // fails only if ctx ends
	}
	if retry.Sleep(ctx, workerPatience) == nil {
		_ = k.runner.Run(ctx, step.Step{Name: "wait for Kubernetes", Do: k.checkWorker})
	}
}

func (k *kubernetesWorker) setUpKubelet(ctx context.Context) (string, error) {
	key, credentials, err := k.requestCredentials(ctx)
	if sent, ok := errors.AsType[*fleet.Error](err); ok { // the other controllers have most likely said the same
		return "", sent
	} else if err != nil {
		return "", err
	}
	return credentials.Server, writeKubeletFiles(k.machine.root, key, credentials)
}

// checkWorker fails if the Node is not Ready. It waits while that is not known, which controllers report themselves.
func (k *kubernetesWorker) checkWorker(ctx context.Context) (string, error) {
	request := client.Request{Path: fleet.AgentWorkerPath, MaxAnswer: fleet.MaxAgentResponse}
	var status fleet.WorkerStatus
	for attempt := 0; k.controllers.Call(ctx, request, &status) != nil; attempt++ {
		if err := reportBackoff.Sleep(ctx, attempt); err != nil {
			return "", err
		}
	}
	if status.Unready != "" {
		return "", errors.New(status.Unready + "; see the journal of the kubelet, or of the agent of k3s or RKE2")
	}
	return "the Node is Ready", nil
}

// requestCredentials makes a key, which it returns in PEM, and has a controller obtain a certificate for it.
func (k *kubernetesWorker) requestCredentials(ctx context.Context) (_ []byte, c fleet.KubeletCredentials, _ error) {
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return nil, c, err
	}
	subject := pkix.Name{CommonName: fleet.KubeletUserPrefix + k.manifest.Node, Organization: []string{fleet.KubeletGroup}}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: subject}, key)
	if err != nil {
		return nil, c, err
	}
	// It is not Idempotent: controllers that were asked at the same time would delete each other's request.
	request := client.Request{
		Method:    http.MethodPost,
		Path:      fleet.AgentKubeletPath,
		Body:      fleet.KubeletRequest{CSR: csr},
		AskAll:    true,
		MaxAnswer: fleet.MaxAgentResponse,
	}
	for attempt := 0; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, joinTimeout)
		err := k.controllers.Call(limited, request, &c)
		cancel()
		if !errors.Is(err, fleet.ErrBusy) || reportBackoff.Sleep(ctx, attempt) != nil { // a wait is no failure
			return keyPEM, c, err
		}
	}
}

// writeKubeletFiles writes the kubeconfig last, since that starts the kubelet.
func writeKubeletFiles(root string, key []byte, c fleet.KubeletCredentials) error {
	const staticPods = "/etc/kubernetes/manifests" // the kubelet logs errors without this directory
	for _, dir := range []string{filepath.Dir(kubeletKey), filepath.Dir(kubeletCA), containers.KubeletDir, staticPods} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			return err
		}
	}
	link := filepath.Join(root, kubeletKeyLink)
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(filepath.Base(kubeletKey), link); err != nil {
		return err
	}
	for _, f := range []struct {
		path, content string
		mode          fs.FileMode
	}{
		{kubeletKey, c.Certificate + string(key), 0o600},
		{kubeletCA, c.CA, 0o644},
		{containers.KubeletDir + "/config.yaml", c.Config, 0o644},
		{"/etc/kubernetes/kubelet.conf", fmt.Sprintf(kubeconfig, c.Server, kubeletCA, kubeletKeyLink), 0o600},
	} {
		if err := atomicfile.WriteFile(filepath.Join(root, f.path), []byte(f.content), f.mode); err != nil {
			return err
		}
	}
	return nil
}

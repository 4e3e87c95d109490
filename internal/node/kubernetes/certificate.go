package kubernetes

// This file obtains the certificate of a kubelet. The account may approve a request for any node's name, so the check
// of the subject here is all that keeps one node from joining as another.

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	requestsPath  = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
	kubeletSigner = "kubernetes.io/kube-apiserver-client-kubelet"

	// kubeletConfig is the ConfigMap in kube-system from which kubeadm join takes the configuration of kubelets.
	kubeletConfig = "kubelet-config"

	// With queueTimeout, these are less than the 15 seconds for which an agent waits for a controller.
	signingTimeout = 8 * time.Second
	cleanupTimeout = 3 * time.Second
)

var signingBackoff = retry.Backoff{Base: 50 * time.Millisecond, Max: time.Second}

// A signingRequest is a CertificateSigningRequest.
type signingRequest struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	Metadata   metadata `json:"metadata"`
	Spec       object   `json:"spec"`
	Status     struct {
		Conditions  []condition `json:"conditions,omitempty"`
		Certificate []byte      `json:"certificate,omitempty"`
	} `json:"status"`
}

// Join returns what the kubelet of a node needs, with a certificate for the key of a request. The error wraps
// fleet.ErrBusy if the node is to wait, and ask again.
func (c *Cluster) Join(ctx context.Context, name string, r fleet.KubeletRequest) (fleet.KubeletCredentials, error) {
	state := c.state()
	w, _ := kubetags.Of(state, name)
	if w.Distribution != kubetags.Kubeadm {
		return fleet.KubeletCredentials{}, fmt.Errorf("%w: node %s is no worker of kubeadm with the overlay %s",
			fleet.ErrForbidden, name, fleet.KubernetesOverlay)
	}
	if err := checkRequest(name, r.CSR); err != nil {
		return fleet.KubeletCredentials{}, err
	}
	release, err := c.admit(ctx, name)
	if err != nil {
		return fleet.KubeletCredentials{}, err
	}
	defer release()
	k, _ := state.Kubernetes() // obtain fails without one
	credentials := fleet.KubeletCredentials{Server: cmp.Or(w.Server, k.Server), CA: k.CA}
	if err = c.obtain(ctx, name, r.CSR, &credentials); err != nil && !errors.Is(err, fleet.ErrBusy) {
		err = fmt.Errorf("%w: %w", fleet.ErrUnavailable, err)
	}
	return credentials, err
}

// checkRequest accepts a request whose subject is exactly that of a node's kubelet, and that asks for nothing else.
func checkRequest(name string, der []byte) error {
	r, err := x509.ParseCertificateRequest(der)
	if err == nil {
		err = r.CheckSignature()
	}
	if err != nil {
		return fmt.Errorf("%w certificate request of %s: %w", fleet.ErrInvalid, name, err)
	}
	isOwn := r.Subject.CommonName == fleet.KubeletUserPrefix+name && len(r.Subject.Names) == 2 &&
		slices.Equal(r.Subject.Organization, []string{fleet.KubeletGroup})
	if !isOwn || len(r.Extensions) > 0 {
		return fmt.Errorf("%w: node %s gets a certificate for its own name alone, not for %.80q; "+
			"if it was renamed, reboot it", fleet.ErrForbidden, name, r.Subject)
	}
	return nil
}

// obtain adds the configuration and the certificate of a node's kubelet to its credentials.
func (c *Cluster) obtain(ctx context.Context, name string, der []byte, to *fleet.KubeletCredentials) error {
	api, err := c.connect()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, signingTimeout)
	defer cancel()
	var n node
	switch err := api.get(ctx, nodesPath+"/"+name, &n); {
	case err != nil && !hasCode(err, http.StatusNotFound):
		return err
	case err != nil && c.state().InMaintenance(name): // a new Node would get pods before it is cordoned
		return fmt.Errorf("%w: node %s joins when its maintenance has ended", fleet.ErrBusy, name)
	case n.isControlPlane(): // an operator could otherwise read the secrets of its pods
		return fmt.Errorf("the Node %s belongs to the control plane; give this node another name", name)
	}
	to.Config, err = api.kubeletConfig(ctx)
	if hasCode(err, http.StatusNotFound) || err == nil && to.Config == "" {
		return errors.New("the cluster lacks the ConfigMap kube-system/" + kubeletConfig + " of kubeadm; " +
			"create it with a KubeletConfiguration under the key kubelet, or correct the tag kubernetes")
	} else if err != nil {
		return err
	}
	to.Certificate, err = sign(ctx, api, "samara-"+name, der)
	return err
}

// kubeletConfig returns the cluster's KubeletConfiguration, in YAML or JSON.
func (c *client) kubeletConfig(ctx context.Context) (string, error) {
	var config struct{ Data struct{ Kubelet string } }
	err := c.get(ctx, "/api/v1/namespaces/kube-system/configmaps/"+kubeletConfig, &config)
	return config.Data.Kubelet, err
}

// Warnings returns the settings of the cluster's kubelets that do not suit stateless nodes.
func (c *Cluster) Warnings(ctx context.Context) []string {
	api, err := c.connect()
	if err != nil { // Probe reports that
		return nil
	}
	return api.kubeletWarnings(ctx)
}

// kubeletWarnings returns none if the configuration cannot be read. k3s and RKE2 have none, and Join reports the error
// to the nodes of kubeadm.
func (c *client) kubeletWarnings(ctx context.Context) []string {
	var config struct {
		ServerTLSBootstrap bool `yaml:"serverTLSBootstrap"`
	}
	text, err := c.kubeletConfig(ctx)
	if err != nil || yaml.Unmarshal([]byte(text), &config) != nil || !config.ServerTLSBootstrap {
		return nil
	}
	// Kubernetes itself approves only the requests for client certificates (pkg/controller/certificates/approver).
	return []string{"the ConfigMap kube-system/" + kubeletConfig + " sets serverTLSBootstrap, so after each boot of a " +
		"node, kubectl logs, exec and metrics fail until its new certificate request is approved; unless the cluster " +
		"has an approver for the signer kubernetes.io/kubelet-serving, install one, or remove that setting"}
}

func (n node) isControlPlane() bool {
	_, is := n.Metadata.Labels[kubetags.ControlPlaneLabel]
	return is
}

// sign creates a CertificateSigningRequest, approves it, waits for its certificate, and deletes it. A node always has
// the same name for that, so its next attempt removes what a controller has left that died in between.
func sign(ctx context.Context, api *client, name string, der []byte) (certificate string, err error) {
	path := requestsPath + "/" + name
	r := signingRequest{APIVersion: "certificates.k8s.io/v1", Kind: "CertificateSigningRequest"}
	r.Metadata.Name = name
	r.Spec = object{
		"request":    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
		"signerName": kubeletSigner,
		"usages":     []string{"digital signature", "client auth"},
	}
	if err = api.call(ctx, http.MethodPost, requestsPath, r, &r); hasCode(err, http.StatusConflict) {
		if err = api.call(ctx, http.MethodDelete, path, nil, nil); err == nil {
			err = api.call(ctx, http.MethodPost, requestsPath, r, &r)
		}
	}
	if err != nil {
		return "", err
	}
	defer func(uid string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_ = api.call(ctx, http.MethodDelete, path, deleteOptions(uid), nil) // or Kubernetes does, within a day
	}(r.Metadata.UID)
	r.Status.Conditions = []condition{{Type: "Approved", Status: "True", Reason: "NodeBootedFromSamara"}}
	err = api.call(ctx, http.MethodPut, path+"/approval", r, &r)
	if err != nil && !hasCode(err, http.StatusConflict) { // in a conflict, an approver of the site was faster
		return "", err
	}
	return awaitCertificate(ctx, api, path)
}

// awaitCertificate returns the certificate of a request that has been approved.
func awaitCertificate(ctx context.Context, api *client, path string) (string, error) {
	for attempt := 0; signingBackoff.Sleep(ctx, attempt) == nil; attempt++ {
		var r signingRequest
		if err := api.get(ctx, path, &r); err != nil && ctx.Err() == nil {
			return "", err
		}
		if len(r.Status.Certificate) > 0 {
			return string(r.Status.Certificate), nil
		}
		for _, c := range r.Status.Conditions {
			if c.Type == "Denied" || c.Type == "Failed" {
				return "", fmt.Errorf("the certificate request is marked %s: %.200q; see who approves such requests "+
					"in the cluster, and the log of kube-controller-manager", c.Type, cmp.Or(c.Message, c.Reason))
			}
		}
	}
	return "", errors.New("the certificate request is approved, but nobody signs it; " +
		"check that kube-controller-manager runs, and has the key of the cluster's CA")
}

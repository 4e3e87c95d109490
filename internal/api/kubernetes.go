package api

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
)

// The endpoints of the API server of Kubernetes.
var (
	GetKubernetes = Endpoint[None, KubernetesView]{route: "GET /v1/kubernetes", allow: viewers, reads: consistentRead,
		doc: "The API server of Kubernetes without the token, and whether it answers."}
	SetKubernetes = Endpoint[KubernetesSettings, Change]{route: "POST /v1/kubernetes", allow: admins, changes: true,
		doc: "Set the API server of Kubernetes and the token, after a check of the account's rights."}
	DeleteKubernetes = Endpoint[None, Change]{route: "DELETE /v1/kubernetes", allow: admins, changes: true,
		doc: "Delete the API server of Kubernetes and the token."}

	agentKubelet = Endpoint[fleet.KubeletRequest, fleet.KubeletCredentials]{route: "POST " + fleet.AgentKubeletPath,
		allow: nodes, limit: fleet.MaxAgentRequest,
		doc: "Obtain the certificate of the node's kubelet, and the configuration of its kubeadm cluster."}
	agentWorker = Endpoint[None, fleet.WorkerStatus]{route: "GET " + fleet.AgentWorkerPath, allow: nodes,
		doc: "Whether the node is Ready in Kubernetes."}
)

// A KubernetesHandler serves the connection to the site's Kubernetes.
type KubernetesHandler struct {
	Changer    *Changer
	Kubernetes *kubernetes.Cluster
}

// Routes implements Handler.
func (h KubernetesHandler) Routes() []Route {
	return []Route{
		GetKubernetes.Bind(h.kubernetes),
		SetKubernetes.Bind(h.setKubernetes),
		DeleteKubernetes.Bind(h.deleteKubernetes),
		agentKubelet.Bind(h.joinKubelet),
		agentWorker.Bind(h.workerStatus),
	}
}

// KubernetesSettings set the API server of Kubernetes.
type KubernetesSettings kubernetes.Settings

// A KubernetesView is the API server of Kubernetes, without the token. Server is empty if none is set.
type KubernetesView struct {
	Server string `json:"server"`
	CA     string `json:"ca,omitempty"` // PEM

	// Failure is why the controller that has answered cannot work with it now.
	Failure string `json:"failure,omitempty"`

	// Warnings name the settings of that cluster which do not suit stateless nodes.
	Warnings []string `json:"warnings,omitempty"`
}

// Fields returns the settings for people, each in Is.
func (v KubernetesView) Fields() []Field {
	return []Field{{Name: "server", Is: v.Server}, {Name: "ca", Is: digestOfCA(v.CA)}}
}

// digestOfCA returns a short text by which people tell certificates in PEM apart, or "" if there are none.
func digestOfCA(pem string) string {
	if pem == "" {
		return ""
	}
	return "sha256:" + fmt.Sprintf("%x", sha256.Sum256([]byte(pem)))[:12]
}

func viewKubernetes(k fleet.Kubernetes) KubernetesView {
	return KubernetesView{Server: k.Server, CA: k.CA}
}

func (h KubernetesHandler) kubernetes(ctx context.Context, r *Request, _ None) (KubernetesView, error) {
	k, _ := r.State.Kubernetes()
	view := viewKubernetes(k)
	if err := h.Kubernetes.Probe(ctx); err != nil {
		view.Failure = err.Error()
	} else {
		view.Warnings = h.Kubernetes.Warnings(ctx)
	}
	return view, nil
}

func (h KubernetesHandler) setKubernetes(ctx context.Context, r *Request, q KubernetesSettings) (Change, error) {
	r.readNewest(ctx)
	k, err := h.Kubernetes.Configure(kubernetes.Settings(q))
	var warnings []string
	if err == nil && r.may(admins) { // the dry run of a viewer must not make the controller send requests
		warnings, err = h.Kubernetes.Check(ctx, k)
	}
	if err != nil {
		return Change{}, err
	}
	before, missing := r.State.Kubernetes()
	token := Field{Name: "token", Was: "(old secret)", Is: "(new secret)"}
	if missing != nil {
		token = Field{Name: "token", Is: k.Sealed.String()}
	}
	fields := append(changedFields(viewKubernetes(before).Fields(), viewKubernetes(k).Fields()), token)
	d := Difference{Kind: fleet.ObjectKubernetes, Name: k.Server, Action: actionOf(missing == nil, true), Fields: fields}
	return h.Changer.changeOne(ctx, r, fleet.SetKubernetes(k), d, warnings...)
}

func (h KubernetesHandler) deleteKubernetes(ctx context.Context, r *Request, _ None) (Change, error) {
	before, _ := r.State.Kubernetes()
	d := Difference{Kind: fleet.ObjectKubernetes, Name: before.Server, Action: "delete"}
	return h.Changer.changeOne(ctx, r, fleet.DeleteKubernetes{}, d,
		"the token stays valid until you delete its Secret in Kubernetes")
}

func (h KubernetesHandler) joinKubelet(
	ctx context.Context, r *Request, q fleet.KubeletRequest,
) (fleet.KubeletCredentials, error) {
	return h.Kubernetes.Join(ctx, r.Name, q)
}

func (h KubernetesHandler) workerStatus(ctx context.Context, r *Request, _ None) (fleet.WorkerStatus, error) {
	return h.Kubernetes.Status(ctx, r.Name)
}

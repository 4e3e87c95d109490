package kubernetes

// This file has the rights of the service account, and checks an account before it is stored.

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// A right is a rule of RBAC.
type right struct {
	purpose         string
	group, resource string
	name            string // limits it to one object; "" for all
	verbs           []string

	namespace    string // limits it to one namespace; "" for all
	certificates bool   // only nodes of kubeadm need it
}

const certificatesGroup = "certificates.k8s.io"

// rights returns all that this package needs.
func rights() []right {
	get, create := []string{"get"}, []string{"create"}
	return []right{
		{purpose: "cordon and label Nodes", resource: "nodes", verbs: []string{"get", "list", "patch"}},
		{purpose: "find the pods of a Node", resource: "pods", verbs: []string{"list"}},
		{purpose: "evict them", resource: "pods/eviction", verbs: create},
		{purpose: "request the certificates of kubelets", certificates: true,
			group: certificatesGroup, resource: "certificatesigningrequests", verbs: []string{"create", "get", "delete"}},
		{purpose: "approve these requests", certificates: true,
			group: certificatesGroup, resource: "certificatesigningrequests/approval", verbs: []string{"update"}},
		{purpose: "approve them only for the signer of kubelets", certificates: true,
			group: certificatesGroup, resource: "signers", name: kubeletSigner, verbs: []string{"approve"}},
		{purpose: "read the configuration of kubelets", certificates: true,
			namespace: "kube-system", resource: "configmaps", name: kubeletConfig, verbs: get},
	}
}

const accountManifest = `# Samara's service account, with a token that does not expire.
apiVersion: v1
kind: ServiceAccount
metadata: {name: samara, namespace: kube-system}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: samara
  namespace: kube-system
  annotations: {kubernetes.io/service-account.name: samara}
`

// roleManifest takes the kind of a role, its metadata and its rules.
const roleManifest = `---
apiVersion: rbac.authorization.k8s.io/v1
kind: %[1]s
metadata: %[2]s
rules:
%[3]s---
apiVersion: rbac.authorization.k8s.io/v1
kind: %[1]sBinding
metadata: %[2]s
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: %[1]s, name: samara}
subjects:
- {kind: ServiceAccount, name: samara, namespace: kube-system}
`

// Manifest returns the service account and its rights, for kubectl apply. k3s and RKE2 need no certificates.
func Manifest(certificates bool) string {
	rules := map[string]string{} // by namespace
	for _, r := range rights() {
		if r.certificates && !certificates {
			continue
		}
		rules[r.namespace] += fmt.Sprintf("- apiGroups: [%q] # to %s\n  resources: [%s]\n  verbs: [%s]\n",
			r.group, r.purpose, r.resource, strings.Join(r.verbs, ", "))
		if r.name != "" {
			rules[r.namespace] += "  resourceNames: [" + r.name + "]\n"
		}
	}
	manifest := accountManifest + fmt.Sprintf(roleManifest, "ClusterRole", "{name: samara}", rules[""])
	if own := rules["kube-system"]; own != "" {
		manifest += fmt.Sprintf(roleManifest, "Role", "{name: samara, namespace: kube-system}", own)
	}
	return manifest
}

// Settings are an API server, and an account there.
type Settings struct {
	Server string `json:"server"` // a URL
	CA     string `json:"ca"`     // PEM; it must have signed the API server's certificate
	Token  string `json:"token"`  // the bearer token of the service account
}

// Configure returns settings as the state stores them. It sends no request.
func (c *Cluster) Configure(s Settings) (k fleet.Kubernetes, err error) {
	k.Server = strings.TrimRight(s.Server, "/")
	if err := kubetags.CheckServer(k.Server); err != nil {
		return k, fmt.Errorf("%w server: %w", fleet.ErrInvalid, err)
	}
	for block, rest := pem.Decode([]byte(s.CA)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" { // nodes and viewers get the CA, so a key in the same file must not stay
			k.CA += string(pem.EncodeToMemory(block))
		}
	}
	token := strings.TrimSpace(s.Token)
	if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return k, fmt.Errorf("%w token: want one word, which is the decoded value of token in the account's Secret",
			fleet.ErrInvalid)
	}
	if _, err := newClient(k.Server, k.CA, token); err != nil {
		return k, err
	}
	key, err := c.sealKey()
	if err == nil {
		k.Sealed, err = sealing.Seal(key, []byte(token), sealing.AboutKubernetes)
	}
	return k, err
}

// Check returns an error unless an API server accepts its token. The warnings name the rights that the account lacks,
// a token that has too many or will expire, and the settings of kubelets that do not suit stateless nodes.
func (c *Cluster) Check(ctx context.Context, k fleet.Kubernetes) (warnings []string, err error) {
	api, err := c.clientOf(k)
	if err != nil {
		return nil, err
	}
	defer api.close()
	return api.check(ctx)
}

func (c *client) check(ctx context.Context) (warnings []string, _ error) {
	lacks := map[bool][]string{} // by right.certificates
	for _, r := range rights() {
		for _, verb := range r.verbs {
			if may, err := c.may(ctx, verb, r); errors.As(err, new(*busyError)) {
				return nil, fmt.Errorf("%w: %w", fleet.ErrUnavailable, err)
			} else if err != nil {
				return nil, fmt.Errorf("%w settings: %w", fleet.ErrInvalid, err)
			} else if !may {
				lacks[r.certificates] = append(lacks[r.certificates], verb+" "+r.resource)
			}
		}
	}
	const cure = "; apply the output of samara kubernetes manifest with kubectl, and use the token of its account"
	if missing := lacks[false]; missing != nil {
		warnings = append(warnings, "nodes cannot be drained, since the account may not "+strings.Join(missing, ", ")+cure)
	}
	if missing := lacks[true]; missing != nil {
		warnings = append(warnings, "only nodes of k3s and RKE2 can join, since the account may not "+
			strings.Join(missing, ", ")+"; for kubeadm, apply the output of samara kubernetes manifest with kubectl")
	}
	if may, _ := c.may(ctx, "list", right{resource: "secrets"}); may { // a failure only loses this warning
		warnings = append(warnings, "the account may read all Secrets, which Samara does not need; "+
			"use the account of samara kubernetes manifest")
	}
	if end := identity.JWTExpiry(c.token); !end.IsZero() {
		warnings = append(warnings, "the token expires at "+end.Format(time.RFC3339)+", and no node can join or be "+
			"drained after that; the token in the Secret of samara kubernetes manifest does not expire")
	}
	return append(warnings, c.kubeletWarnings(ctx)...), nil
}

// may asks the API server whether the account may use a verb on the objects of a right.
func (c *client) may(ctx context.Context, verb string, r right) (bool, error) {
	resource, subresource, _ := strings.Cut(r.resource, "/")
	var review struct{ Status struct{ Allowed bool } }
	err := c.call(ctx, http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", object{
		"apiVersion": "authorization.k8s.io/v1",
		"kind":       "SelfSubjectAccessReview",
		"spec": object{"resourceAttributes": object{
			"verb": verb, "group": r.group, "resource": resource, "subresource": subresource,
			"name": r.name, "namespace": r.namespace,
		}},
	}, &review)
	return review.Status.Allowed, err
}

package api

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const kubernetesToken = "Zq0token-of-the-account"

// startAPIServer returns the settings of an API server that accepts every request, and counts those with the token.
// Its kubelets request serving certificates.
func startAPIServer(t *testing.T) (KubernetesSettings, *atomic.Int32) {
	t.Helper()
	var requests atomic.Int32
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer "+kubernetesToken {
			requests.Add(1)
		}
		_, _ = io.WriteString(w, `{"data": {"kubelet": "serverTLSBootstrap: true"}}`)
	}))
	t.Cleanup(server.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return KubernetesSettings{Server: server.URL, CA: string(ca), Token: kubernetesToken}, &requests
}

func TestNoAnswerHasTheTokenOfKubernetes(t *testing.T) {
	rig := describedRig(t)
	settings, _ := startAPIServer(t)
	body, err := json.Marshal(settings)
	if err != nil {
		t.Fatal(err)
	}
	root := rig.local(t)
	ask := func(method, path, body string) {
		_, answer := visitPath(t, root, method, path, body)
		if strings.Contains(answer, kubernetesToken) ||
			strings.Contains(answer, base64.RawStdEncoding.EncodeToString([]byte(kubernetesToken))) {
			t.Errorf("%s %s answers with the token: %s", method, path, answer)
		}
	}
	ask(http.MethodPost, "/v1/kubernetes?dry_run=1", string(body))
	ask(http.MethodPost, "/v1/kubernetes", string(body))
	if stored, _ := rig.State().Kubernetes(); stored.Server != settings.Server ||
		strings.Contains(string(stored.Sealed), kubernetesToken) {
		t.Errorf("the state has the server %s and the token %q, want the new one sealed",
			stored.Server, string(stored.Sealed))
	}
	how := rights(t)
	for _, r := range rig.server.routes {
		if path := how[r.route].path; path != "" && r.method == http.MethodGet && r.allow.forUsers() {
			ask(r.method, path, "")
		}
	}
	ask(http.MethodDelete, "/v1/kubernetes", "")
}

func TestSettingAndShowingKubernetesWarnOfItsKubelets(t *testing.T) {
	root := newRig(t).local(t)
	settings, _ := startAPIServer(t)
	change, err := SetKubernetes.Send(t.Context(), root, settings, ChangeOptions{})
	if err != nil || !strings.Contains(strings.Join(change.Warnings, ""), "serverTLSBootstrap") {
		t.Errorf("set: got %q, %v, want a warning of serverTLSBootstrap", change.Warnings, err)
	}
	view, err := GetKubernetes.Get(t.Context(), root)
	if err != nil || !strings.Contains(strings.Join(view.Warnings, ""), "serverTLSBootstrap") {
		t.Errorf("show: got %+v, %v, want a warning of serverTLSBootstrap", view, err)
	}
}

func TestOnlyAnAdminMakesTheControllerAskKubernetes(t *testing.T) {
	rig := newRig(t)
	settings, requests := startAPIServer(t)
	for _, role := range []fleet.UserRole{fleet.UserViewer, fleet.UserOperator, fleet.UserAdmin} {
		user := rig.user(t, "the-"+string(role), fleet.Grant{Role: role})
		if _, err := SetKubernetes.Send(t.Context(), user, settings, ChangeOptions{DryRun: true}); err != nil {
			t.Fatalf("the dry run of the role %s: %v", role, err)
		}
		if asked := requests.Load() > 0; asked != (role == fleet.UserAdmin) {
			t.Errorf("the dry run of the role %s has reached the API server: %t", role, asked)
		}
	}
}

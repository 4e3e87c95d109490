package bootagent

import (
	"crypto/x509"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// workerOf returns the agent of the node n1, whose controller refuses its first request and answers the others.
func workerOf(t *testing.T, first error, answer http.HandlerFunc) *agent {
	l := newLab(t)
	var asked atomic.Bool
	a := l.agent(l.Controller(l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, r *http.Request) {
		if asked.Swap(true) {
			answer(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusServiceUnavailable)
		_ = json.NewEncoder(w).Encode(fleet.EncodeError(first))
	}))
	a.manifest.Node, a.machine.root = "n1", t.TempDir()
	return a
}

func TestKubeletGetsANewKeyAtEachJoin(t *testing.T) {
	a := workerOf(t, fleet.ErrBusy, func(w http.ResponseWriter, r *http.Request) {
		var q fleet.KubeletRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		if csr, err := x509.ParseCertificateRequest(q.CSR); err == nil {
			_ = json.NewEncoder(w).Encode(fleet.KubeletCredentials{Certificate: csr.Subject.String() + "\n"})
		}
	})
	link, keys := filepath.Join(a.machine.root, kubeletKeyLink), map[string]bool{}
	for range 2 { // a soft reboot keeps /run
		if _, err := a.kubernetes.setUpKubelet(t.Context()); err != nil {
			t.Fatal(err)
		}
		text := sysfs.Text(link)
		info, err := os.Stat(link)
		if err != nil || info.Mode() != 0o600 || !strings.HasPrefix(text, "CN=system:node:n1,O=system:nodes\n-----BEGIN") {
			t.Fatalf("the kubelet has %.60q in %v, %v, want its certificate and its key for root alone", text, info, err)
		}
		keys[text] = true
	}
	if len(keys) != 2 {
		t.Error("the second join has the key of the first")
	}
}

func TestWorkerFailsOnlyWhileItsNodeIsKnownToBeUnready(t *testing.T) {
	var status atomic.Value
	a := workerOf(t, fleet.ErrUnavailable, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(status.Load())
	})
	status.Store(fleet.WorkerStatus{Unready: "no network"})
	if _, err := a.kubernetes.checkWorker(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "no network; ") {
		t.Errorf("got %v, want the reason of Kubernetes", err)
	}
	status.Store(fleet.WorkerStatus{})
	if _, err := a.kubernetes.checkWorker(t.Context()); err != nil {
		t.Errorf("with a Ready Node: got %v", err)
	}
}

package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

// A lab is a cluster with clients.
type lab struct{ *clustertest.Cluster }

func newLab(t *testing.T) *lab { return &lab{clustertest.New(t, time.Now())} }

// client returns a client as an agent's.
func (l *lab) client(controllers ...netip.AddrPort) *Client {
	var addresses []string
	for _, c := range controllers {
		addresses = append(addresses, c.String())
	}
	c := New(Config{Addresses: addresses, Pins: identity.Pinned(l.Pin)})
	l.T.Cleanup(c.Close)
	return c
}

// call sends a request as an agent does: it may be repeated, and one refusal is not final.
func call(t *testing.T, c *Client, path string, request, answer any) error {
	t.Helper()
	r := Request{Method: http.MethodPost, Path: path, Body: request, Idempotent: true, AskAll: true}
	r.MaxAnswer = fleet.MaxAgentResponse
	return c.Call(t.Context(), r, answer)
}

func refuseWith(status int, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		code := map[int]string{http.StatusForbidden: "forbidden", http.StatusServiceUnavailable: "busy", http.StatusNotFound: "not_found"}[status]
		fmt.Fprintf(w, `{"code":%q,"error":%q}`, code, text)
	}
}

func TestClientFindsTheControllerThatAnswers(t *testing.T) {
	l := newLab(t)
	overloaded := l.Controller(l.Issue(identity.RoleController, time.Now()), refuseWith(http.StatusServiceUnavailable, "busy"))
	good := l.Controller(l.Issue(identity.RoleController, time.Now()), clustertest.Answer(fleet.ReportResponse{Interval: 7}))
	s := l.client(clustertest.ClosedPort(t), overloaded, good)
	var got fleet.ReportResponse
	if err := call(t, s, fleet.AgentReportPath, fleet.Report{}, &got); err != nil || got.Interval != 7 {
		t.Fatalf("got %+v, %v", got, err)
	}
	if s.Addresses()[0] != good.String() {
		t.Errorf("the controller that answered is not the first: %v", s.Addresses())
	}
}

func TestErrorHasTheReasonOfEachController(t *testing.T) {
	l := newLab(t)
	dead := clustertest.ClosedPort(t)
	foreign := newLab(t)
	other := l.Controller(foreign.Issue(identity.RoleController, time.Now()), clustertest.Answer(struct{}{}))
	node := l.Controller(l.Issue(identity.RoleNode, time.Now()), clustertest.Answer(struct{}{}))
	expired := l.Controller(l.Issue(identity.RoleController, time.Now().Add(-48*time.Hour)), clustertest.Answer(struct{}{}))
	err := call(t, l.client(dead, other, node, expired), "/", struct{}{}, &struct{}{})
	if err == nil {
		t.Fatal("got an answer")
	}
	for _, want := range []string{dead.String() + ": connect: connection refused", "belongs to another cluster", "this machine's clock says"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v\nlacks %q", err, want)
		}
	}
	if strings.Contains(err.Error(), "\n") {
		t.Errorf("the reason has several lines: %q", err)
	}
}

func TestCertificateFromTheFutureIsAccepted(t *testing.T) {
	l := newLab(t)
	c := l.Controller(l.Issue(identity.RoleController, time.Now().Add(72*time.Hour)), clustertest.Answer(struct{}{}))
	if err := call(t, l.client(c), "/", struct{}{}, &struct{}{}); err != nil {
		t.Errorf("a machine whose clock lags is locked out: %v", err)
	}
}

func TestRejectionByOneControllerIsNotFinal(t *testing.T) {
	l := newLab(t)
	no := l.Controller(l.Issue(identity.RoleController, time.Now()), refuseWith(http.StatusForbidden, "not allowed: port 40000"))
	yes := l.Controller(l.Issue(identity.RoleController, time.Now()), clustertest.Answer(fleet.EnrollResponse{Certificate: []byte("c")}))
	s := l.client(no, yes)
	var got fleet.EnrollResponse
	if err := call(t, s, fleet.AgentEnrollPath, fleet.EnrollRequest{}, &got); err != nil || string(got.Certificate) != "c" {
		t.Errorf("got %+v, %v", got, err)
	}
	if s.Addresses()[0] != yes.String() {
		t.Errorf("the controller that rejected the request is still the first: %v", s.Addresses())
	}
}

func TestRejectionIsReportedBeforeSilence(t *testing.T) {
	l := newLab(t)
	no := l.Controller(l.Issue(identity.RoleController, time.Now()), refuseWith(http.StatusForbidden, "not allowed: port 40000"))
	busy := l.Controller(l.Issue(identity.RoleController, time.Now()), refuseWith(http.StatusServiceUnavailable, "busy"))
	for _, s := range []*Client{l.client(no, clustertest.ClosedPort(t), busy), l.client(busy, clustertest.ClosedPort(t), no)} {
		err := call(t, s, fleet.AgentEnrollPath, fleet.EnrollRequest{}, &fleet.EnrollResponse{})
		if !errors.Is(err, fleet.ErrForbidden) || !strings.Contains(err.Error(), "port 40000") {
			t.Errorf("got %v", err)
		}
	}
}

func TestAnswerIsLimited(t *testing.T) {
	l := newLab(t)
	c := l.Controller(l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(make([]byte, fleet.MaxAgentResponse+1))
	})
	err := call(t, l.client(c), "/", struct{}{}, &struct{}{})
	if err == nil || !strings.Contains(err.Error(), "answer of more than") {
		t.Errorf("got %v", err)
	}
}

// A connection that was opened before the enrollment must not be used after it: it has no certificate.
func TestNewCertificateNeedsNewConnections(t *testing.T) {
	l := newLab(t)
	c := l.Controller(l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, r *http.Request) {
		who, err := identity.PeerSubject(r.TLS)
		_ = json.NewEncoder(w).Encode(fmt.Sprint(who, " ", err != nil))
	})
	s := l.client(c)
	var before, after string
	if err := call(t, s, "/", struct{}{}, &before); err != nil {
		t.Fatal(err)
	}
	node := l.Issue(identity.RoleNode, time.Now())
	s.SetCertificate(&node)
	if err := call(t, s, "/", struct{}{}, &after); err != nil {
		t.Fatal(err)
	}
	if before != "/ true" || after != "node/x1 false" {
		t.Errorf("known as %q, then as %q", before, after)
	}
}

func TestReadRangeReportsErrors(t *testing.T) {
	l := newLab(t)
	root := fleet.Digest{1}
	for name, c := range map[string]struct {
		answer http.HandlerFunc
		want   string
	}{
		"it refuses":           {refuseWith(http.StatusNotFound, "not held here"), "not held here"},
		"the whole":            {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("0123456789")) }, "instead of 10"},
		"fewer bytes":          {partial("10", "01234"), "unexpected EOF"},
		"another length":       {partial("5", "01234"), "5 bytes of an image instead of 10"},
		"an error without end": {refuseWith(http.StatusInternalServerError, strings.Repeat("x", 1<<20)), "500 Internal Server Error"},
	} {
		t.Run(name, func(t *testing.T) {
			at := l.Controller(l.Issue(identity.RoleController, time.Now()), c.answer)
			err := l.client(at).ReadRange(t.Context(), at.String(), root, 5, make([]byte, 10))
			if err == nil || !strings.Contains(err.Error(), c.want) || len(err.Error()) > 2*fleet.MaxReportText {
				t.Errorf("got %.200v, want %q", err, c.want)
			}
		})
	}
}

func partial(length, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", length)
		w.WriteHeader(http.StatusPartialContent)
		_, _ = w.Write([]byte(body))
	}
}

package bootagent

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

// A lab is a cluster with agents.
type lab struct{ *clustertest.Cluster }

func newLab(t *testing.T) *lab { return &lab{clustertest.New(t, time.Now())} }

// agent returns an agent that uses those controllers.
func (l *lab) agent(controllers ...netip.AddrPort) *agent {
	a := withoutRoot(testAgent(quietLog(), ""))
	a.session.trust(controllers, l.Pin)
	l.T.Cleanup(a.session.client.Close)
	return a
}

// withoutRoot lets an agent connect from any port.
func withoutRoot(a *agent) *agent {
	a.session.dialer = func(from netip.Addr) func(context.Context, string, string) (net.Conn, error) {
		return (&net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}).DialContext
	}
	return a
}

func refuseWith(status int, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		code := map[int]string{http.StatusForbidden: "stale_boot", http.StatusConflict: "no_lease", http.StatusServiceUnavailable: "busy", http.StatusNotFound: "not_found"}[status]
		fmt.Fprintf(w, `{"code":%q,"error":%q}`, code, text)
	}
}

func TestControllersAreReplaced(t *testing.T) {
	named := func(addresses ...string) (list []fleet.Controller) {
		for _, a := range addresses {
			list = append(list, fleet.Controller{Address: netip.MustParseAddr(a), Ports: fleet.DefaultPorts})
		}
		return list
	}
	for name, c := range map[string]struct {
		named []fleet.Controller
		want  string
	}{
		"one more":     {named("10.0.0.2", "10.0.0.1"), "[10.0.0.1:7600 10.0.0.2:7600]"},
		"one replaced": {named("10.0.0.3"), "[10.0.0.3:7600]"},
		"the same":     {named("10.0.0.1"), "[10.0.0.1:7600]"},
		"one twice":    {named("10.0.0.2", "10.0.0.2"), "[10.0.0.2:7600]"},
		"none":         {nil, "[10.0.0.1:7600]"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newLab(t).agent(netip.MustParseAddrPort("10.0.0.1:7600"))
			s.image.setControllers(c.named)
			if got := fmt.Sprint(s.session.client.Addresses()); got != c.want {
				t.Errorf("controllers %s, want %s", got, c.want)
			}
		})
	}
}

// serve starts a controller with a valid certificate.
func (l *lab) serve(h http.HandlerFunc) netip.AddrPort {
	return l.Controller(l.Issue(identity.RoleController, time.Now()), h)
}

func TestAgentLeavesALaggingController(t *testing.T) {
	l := newLab(t)
	lagging := l.serve(clustertest.Answer(fleet.ReportResponse{Stale: true, Files: "old"}))
	for want, other := range map[string]netip.AddrPort{
		"new": l.serve(clustertest.Answer(fleet.ReportResponse{Files: "new"})),
		"old": l.serve(refuseWith(http.StatusServiceUnavailable, "too many requests")),
	} {
		if got, err := l.agent(lagging, other).postReport(t.Context(), fleet.Report{}); err != nil || got.Files != want {
			t.Errorf("got the files %q, %v; want %q", got.Files, err, want)
		}
	}
}

func TestAgentLeavesAControllerThatIsCutOff(t *testing.T) {
	l := newLab(t)
	cutOff := l.serve(clustertest.Answer(fleet.ReportResponse{CutOff: true, Files: "alone"}))
	for later, other := range map[string]netip.AddrPort{
		"majority": l.serve(clustertest.Answer(fleet.ReportResponse{Files: "majority"})),
		"alone":    l.serve(refuseWith(http.StatusServiceUnavailable, "too many requests")),
	} {
		a := l.agent(cutOff, other)
		for i, want := range []string{"alone", later, later} {
			if got, err := a.postReport(t.Context(), fleet.Report{}); err != nil || got.Files != want {
				t.Errorf("report %d: got the files %q, %v; want %q", i+1, got.Files, err, want)
			}
		}
	}
}

func TestCertificatesAreVerifiedByTheClustersClock(t *testing.T) {
	past := time.Now().Add(-48 * time.Hour) // the machine's clock was set two days ahead, as it were
	l := &lab{clustertest.New(t, past)}
	at := l.Controller(l.Issue(identity.RoleController, past), clustertest.Answer(struct{}{}))
	s := l.agent(at)
	err := call(t.Context(), s.session.client, "/", struct{}{}, &struct{}{})
	if err == nil || !strings.Contains(err.Error(), "this machine's clock says") {
		t.Errorf("by the machine's clock: %v", err)
	}
	s.session.clock.setTime(past.Add(time.Hour))
	if err := call(t.Context(), s.session.client, "/", struct{}{}, &struct{}{}); err != nil {
		t.Errorf("by the cluster's clock: %v", err)
	}
	key, _, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := l.Authority.Issue(identity.Subject{Role: identity.RoleNode, Name: "n001"}, key.Public(), nil, past, identity.NodeLife)
	if err != nil {
		t.Fatal(err)
	}
	if _, renewal, err := parseCertificate(chain, key, past); err != nil || time.Until(renewal) < 15*time.Hour || time.Until(renewal) > 16*time.Hour {
		t.Errorf("the certificate is renewed in %s, %v; want two thirds of a day", time.Until(renewal), err)
	}
}

// receive returns the next value, and ends the test if none comes.
func receive[T any](t *testing.T, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(time.Minute):
		t.Fatal("nothing came within a minute")
		panic("unreachable")
	}
}

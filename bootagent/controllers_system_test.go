//go:build system

package bootagent

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// These tests connect from ports below 1024.

// TestEnrollmentProvesRootAndTheAddress has a controller that has not seen the DHCP exchange until it is repeated.
func TestEnrollmentProvesRootAndTheAddress(t *testing.T) {
	b, _ := newFakeController(t, "an image")
	exchanges := 0
	from := make(chan string, 2)
	at := b.l.Controller(b.l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == fleet.AgentEnrollPath {
			from <- r.RemoteAddr
			if exchanges < 2 {
				refuseWith(http.StatusConflict, "no DHCP request")(w, r)
				return
			}
		}
		b.serve(w, r)
	})
	a := peerAt("127.0.0.65", t.TempDir())
	a.cmdline.Pin = b.l.Pin
	a.session.trust([]netip.AddrPort{at}, b.l.Pin)
	defer a.session.client.Close()
	request := a.network
	a.network = func(ctx context.Context) (string, error) { exchanges++; return request(ctx) }
	_, _ = a.network(t.Context())
	if _, err := a.enroll(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got := netip.MustParseAddrPort(receive(t, from)); got.Addr().String() != "127.0.0.65" || got.Port() >= 1024 {
			t.Errorf("the agent enrolled from %s, want a port below 1024 of 127.0.0.65", got)
		}
	}
}

func TestAgentReportsFailuresBeforeItHasACertificate(t *testing.T) {
	got := make(chan string, 10)
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		got <- r.Method + " " + r.URL.Path + " " + string(text)
	}))
	defer s.Close()
	a := testAgent(quietLog(), "")
	a.cmdline = cmdline.Args{HTTP: s.Listener.Addr().(*net.TCPAddr).AddrPort(), BootMAC: fleet.MAC{2, 0, 0, 0, 0, 1}}
	enrolled := make(chan bool)
	go func() { enrolled <- a.reportBeforeEnrollment(t.Context()) }()
	a.timeline.reach(fleet.PhaseAgent, "") // nothing to report
	a.timeline.setFailure("enroll: controller 10.1.0.1:7600: does not answer")
	if want, have := "POST /boot/02:00:00:00:00:01 enroll: controller 10.1.0.1:7600: does not answer", <-got; have != want {
		t.Errorf("got %q, want %q", have, want)
	}
	close(a.enrolled)
	if !<-enrolled {
		t.Error("it ended as if the agent had")
	}
}

package bootagent

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

// The boot script brings the cluster's time, so that certificates are judged by that, however wrong the machine's clock is.
func TestUserPorts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ip_unprivileged_port_start")
	for text, want := range map[string]int{"1024\n": 0, "80\n": 80, "0\n": 1, "": 0} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := firstUserPort(file); got != want {
			t.Errorf("%q: got %d, want %d", text, got, want)
		}
	}
}

func TestAnyClockReachesTheControllers(t *testing.T) {
	up, err := uptime()
	if err != nil {
		t.Fatal(err)
	}
	const year = 365 * 24 * time.Hour
	for clock, ahead := range map[string]time.Duration{
		"two years ahead": 2 * year, "as of 2099": 73 * year, "as of 1970": -56 * year, "local time": 14 * time.Hour, "right": 0,
	} {
		now := time.Now().Add(-ahead) // the cluster's time, as it were
		l := &lab{clustertest.New(t, now)}
		a := withoutRoot(testAgent(quietLog(), ""))
		a.cmdline = cmdline.Args{Controllers: nil, Pin: l.Pin, Time: now.Add(-up)}
		a.cmdline.Controllers = append(a.cmdline.Controllers, l.Controller(l.Issue(identity.RoleController, now), clustertest.Answer(struct{}{})))
		if err := a.applyCmdline(); err != nil {
			t.Fatal(err)
		}
		if err := call(t.Context(), a.session.client, "/", struct{}{}, &struct{}{}); err != nil {
			t.Errorf("a clock that is %s: %v", clock, err)
		}
		a.close()
	}
}

// reporting returns an agent that has enrolled and started.
func reporting(a *agent) *agent {
	a.manifest.BootID, a.manifest.Image, a.manifest.Version = "b1", "debian", 3
	a.timeline.reach(fleet.PhaseAgent, "")
	close(a.enrolled)
	return a
}

func TestReporterObeysTheIntervalOfResponses(t *testing.T) {
	l := newLab(t)
	reports := make(chan fleet.Report, 8)
	c := l.serve(func(w http.ResponseWriter, r *http.Request) {
		var got fleet.Report
		_ = json.NewDecoder(r.Body).Decode(&got)
		reports <- got
		_, _ = w.Write([]byte(`{"interval_ns":500000000}`))
	})
	ctx, cancel := context.WithCancel(t.Context())
	a := reporting(l.agent(c))
	done := make(chan struct{})
	go func() { defer close(done); a.runReporter(ctx) }()
	first := receive(t, reports)
	receive(t, reports)                 // by default the next one follows after 22 s or more
	a.timeline.setFailure("enroll: no") // a change is reported at once, not after the interval
	for receive(t, reports).Failure != "enroll: no" {
	}
	cancel()
	<-done
	if first.BootID != "b1" || first.Image.String() != "debian:3" || len(first.Phases) != 1 || first.Phases[0].Phase != fleet.PhaseAgent {
		t.Errorf("first report %+v", first)
	}
}

func TestOnlyUrgentReportsSkipTheDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeline := newTimeline()
		timeline.Notify()
		go timeline.Gather(t.Context())
		synctest.Wait()
		if len(timeline.Changed) == 0 {
			t.Error("a report does not wait for more changes")
		}
		timeline.NotifyNow()
		synctest.Wait()
		if len(timeline.Changed) != 0 {
			t.Error("an urgent report waits, or leaves its changes for another report")
		}
	})
}

func TestReportsReachAnotherController(t *testing.T) {
	l := newLab(t)
	reports := [2]chan fleet.Report{make(chan fleet.Report, 8), make(chan fleet.Report, 8)}
	var hangs atomic.Bool // the first controller
	controller := func(i int) netip.AddrPort {
		return l.serve(func(w http.ResponseWriter, r *http.Request) {
			var got fleet.Report
			_ = json.NewDecoder(r.Body).Decode(&got)
			if i == 0 && hangs.Load() {
				<-r.Context().Done()
				return
			}
			reports[i] <- got
			_, _ = w.Write([]byte("{}"))
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	a := reporting(l.agent(controller(0), controller(1)))
	done := make(chan struct{})
	go func() { defer close(done); a.runReporter(ctx) }()
	receive(t, reports[0])
	hangs.Store(true)
	a.timeline.reach(fleet.PhaseNetwork, "")
	for len(receive(t, reports[1]).Phases) != 2 {
	}
	cancel()
	<-done
}

// TestTheAgentFollowsANewCA has a controller ask for the renewal of a certificate, which then comes with another CA.
func TestTheAgentFollowsANewCA(t *testing.T) {
	l, next := newLab(t), newLab(t)
	c := l.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == fleet.AgentReportPath {
			_ = json.NewEncoder(w).Encode(fleet.ReportResponse{Renew: true})
			return
		}
		var request fleet.RenewRequest
		_ = json.NewDecoder(r.Body).Decode(&request)
		key, err := identity.RequestKey(request.CSR)
		if err != nil {
			t.Error(err)
			return
		}
		chain, err := next.Authority.IssueNode("n1", identity.Boot{ID: "b1"}, key, time.Now())
		if err != nil {
			t.Error(err)
		}
		_ = json.NewEncoder(w).Encode(fleet.RenewResponse{Certificate: chain})
	})
	a := l.agent(c)
	var err error
	if a.session.key, _, err = identity.NewKey(); err != nil {
		t.Fatal(err)
	}
	a.session.renewAt = time.Now().Add(time.Hour)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	if _, err := a.sendReport(ctx); err != nil {
		t.Fatal(err)
	}
	go func() { defer close(done); a.session.keepCertificate(ctx) }()
	deadline := time.Now().Add(time.Minute)
	for ; (*a.session.pins.Load())[0] != next.Pin; <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the certificate was not renewed")
		}
	}
	cancel()
	<-done
	if _, err := a.sendReport(t.Context()); !errors.Is(err, fleet.ErrNotTrusted) {
		t.Errorf("a controller of the CA before: %v, want fleet.ErrNotTrusted", err)
	}
}

func TestARefusedPeerMakesTheNodeAskForTheAllowlist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, added := testAgent(quietLog(), t.TempDir()), netip.MustParseAddr("10.0.0.7")
		check := func(when string, peer netip.Addr, wantAllowed, wantReport bool) {
			t.Helper()
			allowed, reported := a.admission.allowPeer(peer), len(a.timeline.Urgent) > 0
			if allowed != wantAllowed || reported != wantReport {
				t.Errorf("%s: allowed %t and reported %t, want %t and %t",
					when, allowed, reported, wantAllowed, wantReport)
			}
			a.timeline.Gather(t.Context())
		}
		check("a new node calls", added, false, true)
		check("it calls again", added, false, false)
		a.applyResponse(t.Context(), fleet.ReportResponse{Allowlist: new(fleet.NewAllowlist([]netip.Addr{added}))})
		check("it calls after the answer", added, true, false)
		check("a stranger calls", added.Next(), false, true)
		check("another stranger calls", added.Prev(), false, false)
		time.Sleep(reportloop.MaxInterval)
		check("it calls much later", added.Prev(), false, true)
	})
}

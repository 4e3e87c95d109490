package bootagent

import (
	"context"
	"encoding/json"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

const bmcVersionFile = "sys/devices/platform/ipmi_bmc.0/firmware_revision"

func TestPartsAreReadBeforeReadyAndAgainLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.mount()
		ids := map[string]string{}
		want := func(when string, after time.Duration, version string) {
			t.Helper()
			for range after / reportloop.MaxInterval {
				n.pass()
			}
			found, _ := n.parts.toSend(true)
			n.parts.toSend(false)
			id := n.report().Health.Parts
			if len(found.Parts) != 1 || found.Parts[0].Firmware != version || id != found.ID {
				t.Fatalf("%s: got %+v and the ID %q, want version %s", when, found, id, version)
			}
			if other, seen := ids[id]; seen && other != version {
				t.Errorf("%s: versions %s and %s have the same ID", when, other, version)
			}
			ids[id] = version
		}
		n.write(bmcVersionFile, "1.10")
		n.boot()
		n.want("after the boot", "healthy ready")
		want("after the boot", 0, "1.10")
		n.write(bmcVersionFile, "1.20")
		want("while no device changes", partsInterval/2, "1.10")
		want("after an hour", partsInterval/2, "1.20")
		n.write(bmcVersionFile, "1.30")
		n.write("sys/kernel/uevent_seqnum", "2")
		want("just after the last reading", reportloop.MaxInterval, "1.20")
		want("after a uevent", partsGap, "1.30")
		n.write(bmcVersionFile, "1.40")
		n.health.update(func(s *fleet.HealthReport) { s.Flash.Running = true })
		want("during an update of firmware", 2*partsInterval, "1.30")
	})
}

func TestPartsGoToTheControllerThatAsks(t *testing.T) {
	l := newLab(t)
	var has atomic.Bool
	posted, reports := make(chan fleet.Parts, 8), make(chan fleet.Report, 8)
	asks := l.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == fleet.AgentPartsPath {
			var got fleet.Parts
			_ = json.NewDecoder(r.Body).Decode(&got)
			has.Store(true)
			posted <- got
			_, _ = w.Write([]byte("{}"))
			return
		}
		var got fleet.Report
		_ = json.NewDecoder(r.Body).Decode(&got)
		reports <- got
		_ = json.NewEncoder(w).Encode(fleet.ReportResponse{WantParts: !has.Load(), Interval: time.Hour})
	})
	a := reporting(l.agent(l.serve(clustertest.Answer(fleet.ReportResponse{Stale: true})), asks))
	a.parts.set(nil)
	var ctx context.Context
	ctx, a.stop = context.WithCancel(t.Context())
	defer a.close()
	a.goroutines.Go(func() { a.runReporter(ctx) })
	id := receive(t, reports).Health.Parts
	if got := receive(t, posted); id == "" || got.ID != id || got.Parts == nil {
		t.Errorf("got %+v after a report with the ID %q, want an empty list with that ID", got, id)
	}
	receive(t, reports) // long before the interval has passed
}

func TestAControllerThatRefusesPartsStillGetsReports(t *testing.T) {
	l := newLab(t)
	a := reporting(l.agent(l.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == fleet.AgentPartsPath {
			refuseWith(http.StatusForbidden, "no")(w, r)
			return
		}
		_ = json.NewEncoder(w).Encode(fleet.ReportResponse{WantParts: true})
	})))
	a.parts.set(nil)
	for range 2 {
		_, err := a.sendReport(t.Context())
		noError(t, err)
		a.goroutines.Wait()
	}
	if len(a.timeline.Urgent) > 0 {
		t.Error("a refusal triggers the next report")
	}
}

func TestTheSamePartsAreSentEverMoreSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, sent := testAgent(quietLog(), t.TempDir()), 0
		a.parts.set(nil)
		for range 3600 {
			if _, send := a.parts.toSend(true); send {
				sent++
			}
			time.Sleep(time.Second)
		}
		if sent < 5 || sent > 25 {
			t.Errorf("a controller that asks each second got the parts %d times in an hour", sent)
		}
		a.parts.toSend(true)
		a.parts.set([]fleet.Part{{Kind: fleet.PartBIOS}})
		if _, send := a.parts.toSend(true); !send {
			t.Error("new parts wait for the backoff of the old ones")
		}
		a.parts.toSend(false)
		if _, send := a.parts.toSend(true); !send {
			t.Error("another controller waits for the backoff of the last one")
		}
	})
}

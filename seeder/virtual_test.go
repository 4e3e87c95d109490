package seeder_test

import (
	"encoding/json"
	"flag"
	"os"
	"testing"
	"time"

	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// make bench-virtual runs TestSwarmInVirtualTime with these flags, since only a test can run in virtual time.
var (
	scenarioFlag = flag.String("scenario", "", "a virtualswarm.Scenario in `JSON`, in place of the small cluster")
	resultFlag   = flag.String("result", "", "`file` for the virtualswarm.Result of that scenario")
)

func runVirtual(t *testing.T, s virtualswarm.Scenario) virtualswarm.Result {
	t.Helper()
	r := virtualswarm.Run(t, virtualswarm.Seeder{
		Open:       seeder.OpenOn[*virtualswarm.Machine],
		OpenServer: seeder.OpenServerOn[*virtualswarm.Machine],
	}, s)
	t.Logf("the links need %.3f s; %+v", s.LinkTime().Seconds(), r)
	return r
}

// smallCluster returns 64 nodes in eight racks on 10 GbE. Each piece costs real time, so the image has only 48.
func smallCluster() virtualswarm.Scenario {
	const link = 10e9 / 8
	return virtualswarm.Scenario{
		Nodes:       64,
		RackSize:    8,
		Controllers: 3,
		Size:        48 << 20,
		PieceLength: 1 << 20,
		Link:        link,
		Uplink:      2 * link,
		Overhead:    0.045,
		Costs:       virtualswarm.Costs{Cores: 16, Download: 1.06, Upload: 0.15, Controller: 0.83},
		Over:        20 * time.Millisecond,
	}
}

func TestSwarmInVirtualTime(t *testing.T) {
	if *scenarioFlag != "" {
		runForBenchmark(t)
		return
	}
	s := smallCluster()
	r := runVirtual(t, s)
	if least := s.LinkTime().Seconds(); r.Last < least || r.Last > 1.5 {
		t.Errorf("the last node took %.2f s, want from the %.2f s of its link to 1.5 s", r.Last, least)
	}
	if r.OriginCopies < 0.99 || r.OriginCopies > 1.15 || r.HTTPSBytes > 0 || r.BannedSound > 0 {
		t.Errorf("got %+v, want about one copy from the controllers, none of it by HTTPS, and no ban", r)
	}
}

func runForBenchmark(t *testing.T) {
	var s virtualswarm.Scenario
	if err := json.Unmarshal([]byte(*scenarioFlag), &s); err != nil {
		t.Fatalf("-scenario: %v", err)
	}
	text, err := json.Marshal(runVirtual(t, s))
	if err == nil {
		err = os.WriteFile(*resultFlag, text, 0o644)
	}
	if err != nil {
		t.Fatalf("-result: %v", err)
	}
}

// A run does not repeat exactly, so the bounds leave room for the worst one. Without the repeats of stuck pieces, a
// node that has lost power, is frozen or sends corrupt data holds the others up for more than 10 s.
func TestSwarmSurvivesEachFault(t *testing.T) {
	for kind, want := range map[virtualswarm.FaultKind]struct {
		last, copies float64 // seconds until the last sound node has the image, and images that controllers send
		banned       int
	}{
		virtualswarm.PowerLoss:        {last: 8, copies: 1.5},
		virtualswarm.Reset:            {last: 8, copies: 1.5},
		virtualswarm.Freeze:           {last: 8, copies: 1.5},
		virtualswarm.SlowLink:         {last: 9, copies: 1.5},
		virtualswarm.ControllerKilled: {last: 8, copies: 1.5},
		// A rack may take too many of the few pieces with it for an early repeat. Still, nobody waits for its return.
		virtualswarm.RackCutOff: {last: virtualswarm.CutOffFor.Seconds(), copies: 1.75},
		// The others ban that node, so it gets a copy of its own from the controllers.
		virtualswarm.CorruptData: {last: 8, copies: 2.5, banned: 1},
	} {
		t.Run(string(kind), func(t *testing.T) {
			s := smallCluster()
			s.Fault = virtualswarm.Fault{Kind: kind, Count: 1}
			r := runVirtual(t, s)
			if r.Last > want.last || r.OriginCopies > want.copies {
				t.Errorf("the last sound node took %.2f s, and controllers sent %.2f images; want at most %g s and %g",
					r.Last, r.OriginCopies, want.last, want.copies)
			}
			if r.HTTPSBytes > 0 || r.BannedSound > 0 || r.BannedAffected != want.banned {
				t.Errorf("got %+v; want no HTTPS for sound nodes, and %d faulty node banned", r, want.banned)
			}
		})
	}
}

package simulate

import (
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// fast is a swarm in which links of 10 GB/s carry 1 GB in a tenth of a second.
func fast(nodes int, c Costs) Scenario {
	c.Cores = 4
	return Scenario{Size: 1e9, PieceLength: 4 << 20, Nodes: nodes, Node: Class{Up: 1e10, Down: 1e10},
		ControllerRate: 1e10, Costs: c, Net: Net{Window: 64 << 20}}
}

func TestEachCostBindsWhenItIsTheSlowest(t *testing.T) {
	shared := func(s Scenario) Scenario { s.Controllers = 2; return s }
	relayed := func(s Scenario) Scenario { s.graph = mesh(s.Nodes); return s }
	for what, c := range map[string]struct {
		given       Scenario
		least, most float64 // seconds
	}{
		"no cost":                        {fast(1, Costs{}), 0.1, 1},
		"costs that links hide":          {fast(8, Costs{Download: 0.1, Upload: 0.1, Controller: 0.1}), 0.1, 1},
		"download on four cores":         {fast(1, Costs{Download: 40}), 10, 11},
		"two nodes upload a half each":   {relayed(fast(2, Costs{Upload: 80})), 10, 11},
		"a lone node uploads nothing":    {fast(1, Costs{Upload: 80}), 0.1, 1},
		"both directions share cores":    {fast(8, Costs{Download: 20, Upload: 40}), 13.7, 16},
		"the serial stage":               {fast(8, Costs{Serial: 1e8}), 10, 11},
		"one connection":                 {fast(1, Costs{Connection: 1e8}), 10, 11},
		"two connections":                {shared(fast(1, Costs{Connection: 1e8})), 5, 6},
		"a controller's cores":           {fast(8, Costs{Controller: 40}), 10, 11},
		"the cores of two controllers":   {shared(fast(8, Costs{Controller: 40})), 5, 6},
		"costs of HTTP do not slow down": {fast(8, Costs{HTTPServer: 40, HTTPClient: 40}), 0.1, 1},
	} {
		if got := run(t, c.given).Makespan.Seconds(); got < c.least || got > c.most {
			t.Errorf("%s: %.2f s, want %g to %g", what, got, c.least, c.most)
		}
	}
}

func TestHTTPTakesAsLongAsItsSlowestPart(t *testing.T) {
	for what, c := range map[string]struct {
		costs   Costs
		uplink  float64
		servers int
		want    float64 // seconds
	}{
		"the server's link, with headers": {servers: 1, want: 31.35},
		"the links of three":              {servers: 3, want: 10.45},
		"the nodes' links":                {servers: 1000, want: 0.1045},
		"the server's cores":              {costs: Costs{HTTPServer: 4}, servers: 3, want: 100},
		"one core of the client":          {costs: Costs{HTTPClient: 50}, servers: 3, want: 50},
		"the uplink of a rack":            {uplink: 1e8, servers: 3, want: 104.5},
	} {
		s := fast(300, c.costs)
		s.RackSize, s.RackUplink, s.Net.Overhead = 10, c.uplink, Headers
		if got := s.HTTP(c.servers).Seconds(); math.Abs(got/c.want-1) > 1e-6 {
			t.Errorf("%s: %g s, want %g", what, got, c.want)
		}
	}
}

func TestPendingRequestsFollowTheSpeedOfAConnection(t *testing.T) {
	for gap, want := range map[time.Duration]int{0: 1, time.Second: 1, 10 * time.Millisecond: 5, 1: maxAhead} {
		w, err := newSwarm(fast(2, Costs{}).filled())
		if err != nil {
			t.Fatal(err)
		}
		w.have[w.words] = math.MaxUint64 // node 1 has 64 pieces
		pipe := pipeline{gap: int64(gap)}
		w.request(0, 1, &pipe)
		if len(pipe.ahead) != want {
			t.Errorf("a fragment every %v: %d requests, want %d", gap, len(pipe.ahead), want)
		}
		if first := pipe.ahead[0]; pipe.next(0) != first {
			t.Errorf("a fragment every %v: the oldest request is not served first", gap)
		}
	}
}

func TestQueueReturnsTheEarliestEvent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q queue
		var times []int64
		now := int64(0)
		for range 100 {
			for _, d := range rapid.SliceOfN(rapid.Int64Range(0, 1<<50), 1, 3).Draw(t, "delays") {
				q.push(event{at: now + d})
				times = append(times, now+d)
			}
			slices.Sort(times)
			if now = q.pop().at; now != times[0] {
				t.Fatalf("got an event at %d, want one at %d", now, times[0])
			}
			times = times[1:]
		}
	})
}

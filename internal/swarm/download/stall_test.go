package download

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/seeder"
)

// A swarmDay is the progress of a download, second by second, and what the policy decides.
type swarmDay struct {
	give      func(second int, p *seeder.Progress)
	reconnect []int  // seconds
	fallback  [2]int // first and last second, -1 for never
}

func TestStallPolicy(t *testing.T) {
	verified := func(p *seeder.Progress) { p.Have++; p.FromPeers++ }
	for name, day := range map[string]swarmDay{
		"all is well":    {func(_ int, p *seeder.Progress) { verified(p) }, nil, [2]int{-1, -1}},
		"nothing at all": {func(int, *seeder.Progress) {}, []int{15, 30, 45, 60}, [2]int{20, 60}},
		"a piece every fourteen seconds": {func(s int, p *seeder.Progress) {
			if s%14 == 0 {
				verified(p)
			}
		}, nil, [2]int{-1, -1}},
		"bytes that make up no piece": {func(_ int, p *seeder.Progress) { p.FromPeers++ }, []int{30, 60}, [2]int{20, 60}},
		"it stops, and moves again": {func(s int, p *seeder.Progress) {
			if s < 5 || s > 27 {
				verified(p)
			}
		}, []int{19}, [2]int{24, 27}},
		"controllers help": {func(s int, p *seeder.Progress) {
			if s > 20 {
				p.Have++
				p.FromHTTPS++
			}
		}, []int{15, 30, 45, 60}, [2]int{20, 60}},
	} {
		t.Run(name, func(t *testing.T) {
			begin := time.Now()
			policy := newStallPolicy(begin)
			var p seeder.Progress
			var reconnects []int
			fallback := [2]int{-1, -1}
			for s := 1; s <= 60; s++ {
				day.give(s, &p)
				reconnect, needed := policy.next(p, begin.Add(time.Duration(s)*time.Second))
				if reconnect {
					reconnects = append(reconnects, s)
				}
				if needed && fallback[0] < 0 {
					fallback[0] = s
				}
				if needed {
					fallback[1] = s
				}
			}
			if !slices.Equal(reconnects, day.reconnect) || fallback != day.fallback {
				t.Errorf("reconnected at %v, fallback from and to %v; want %v, %v", reconnects, fallback, day.reconnect, day.fallback)
			}
		})
	}
}

// A swarm that stalls again soon after pieces came over HTTPS gets more of them at once.
func TestFallbackResumesSoonAfterItWasNeeded(t *testing.T) {
	begin := time.Now()
	at := func(s int) time.Time { return begin.Add(time.Duration(s) * time.Second) }
	policy := newStallPolicy(begin)
	next := func(s int, p seeder.Progress) bool {
		_, fallback := policy.next(p, at(s))
		return fallback
	}
	next(20, seeder.Progress{})
	next(21, seeder.Progress{Have: 1, FromHTTPS: 1})
	if next(22, seeder.Progress{Have: 2, FromPeers: 1, FromHTTPS: 1}) {
		t.Error("fallback although the swarm makes progress")
	}
	if !next(24, seeder.Progress{Have: 2, FromPeers: 1, FromHTTPS: 1}) {
		t.Error("no fallback 2 s after the swarm stalled again")
	}
	for s := 25; s < 60; s++ { // the swarm is well again
		next(s, seeder.Progress{Have: int64(s), FromPeers: int64(s), FromHTTPS: 1})
	}
	if next(70, seeder.Progress{Have: 59, FromPeers: 59, FromHTTPS: 1}) {
		t.Error("fallback after 11 s, although it was not needed for long")
	}
	if !next(80, seeder.Progress{Have: 59, FromPeers: 59, FromHTTPS: 1}) {
		t.Error("no fallback after 21 s")
	}
}

func TestProgressLines(t *testing.T) {
	begin := time.Now()
	policy := newStallPolicy(begin)
	p := seeder.Progress{Total: 400 << 20}
	for _, tc := range []struct {
		after   time.Duration
		have    int64
		line    string // part of it; "" for none
		stalled bool
	}{
		{time.Second, 100 << 20, "", false},
		{4 * time.Second, 200 << 20, "50 % of 400 MiB, from controllers 0 KiB, from nodes 0 KiB, 50 MiB/s, 4s left", false},
		{8 * time.Second, 200 << 20, "50 %", false},
		{20 * time.Second, 200 << 20, "no progress for 16s", true},
		{24 * time.Second, 300 << 20, "25 MiB/s", false},
	} {
		p.Have = tc.have
		policy.next(p, begin.Add(tc.after))
		line, stalled := policy.logLine(p, begin.Add(tc.after))
		if stalled != tc.stalled || (line == "") != (tc.line == "") || !strings.Contains(line, tc.line) {
			t.Errorf("after %s: %q, stalled %v, want %q, %v", tc.after, line, stalled, tc.line, tc.stalled)
		}
	}
}

func TestAStallIsBlamedOnThePortOnlyIfThatMayBeClosed(t *testing.T) {
	const port, processors, status = "is TCP 7602 open", "no processor time", "samara status"
	for name, c := range map[string]struct {
		progress seeder.Progress
		uptime   string // of two processors
		want     []string
	}{
		"no peer ever answered":       {seeder.Progress{FromHTTPS: 1}, "100.00 150.00\n", []string{port}},
		"the same on a busy node":     {seeder.Progress{}, "100.00 5.00\n", []string{port, processors}},
		"peers are connected":         {seeder.Progress{Peers: 2}, "100.00 150.00\n", []string{status}},
		"a starved node lost them":    {seeder.Progress{FromPeers: 1}, "100.00 19.00\n", []string{processors}},
		"the load cannot be measured": {seeder.Progress{FromOrigin: 1}, "", []string{status}},
	} {
		got := stallReason(c.progress, "", 7602, new(loadMeter).starved(c.uptime, 2))
		for _, advice := range []string{port, processors, status} {
			if strings.Contains(got, advice) != slices.Contains(c.want, advice) {
				t.Errorf("%s: got %q, want the advice %q", name, got, c.want)
			}
		}
	}
}

func TestLoadIsThatSinceTheLastMeasurement(t *testing.T) {
	var m loadMeter
	if idle, busy := m.starved("1000 1900", 2), m.starved("1003 1900.1", 2); idle || !busy {
		t.Errorf("starved while idle: %t, and after three busy seconds: %t", idle, busy)
	}
}

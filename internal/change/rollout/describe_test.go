package rollout

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestADescriptionStaysSmall(t *testing.T) {
	var names []string
	v := RolloutView{Ready: make([]int, 4)}
	v.Name, v.State, v.Failed, v.WavesBegun = "r1", fleet.RolloutPaused, map[string]string{}, make([]time.Time, 4)
	for i := range 10_000 {
		name := fmt.Sprint("n", 2*i) // which do not fold
		names, v.Failed[name] = append(names, name), "a reason of "+name
		v.Prefetching = append(v.Prefetching, PrefetchGroup{State: PrefetchFailed, Reason: name, Nodes: names[i:]})
	}
	v.Waves = slices.Collect(slices.Chunk(names, 2500))
	v.Busy, v.Awaited, v.Unseen, v.Silent, v.Abort = names, names, names, names, &Abort{Kept: names, Untried: names}
	text, err := json.Marshal(Describe(v))
	const more = "and 9990 more groups of nodes; samara rollout status r1 shows all"
	if err != nil || len(text) > 4000 || strings.Count(string(text), more) != 2 {
		t.Errorf("got %d bytes, %v: %.5000s", len(text), err, text)
	}
}

func TestADescriptionOffersWhatFitsTheState(t *testing.T) {
	for state, want := range map[fleet.RolloutState]string{
		"": "planned [] reboot 2 nodes in 1 wave",
		fleet.RolloutRunning: "running [{pause paused samara rollout pause r1 operator} " +
			"{abort aborted samara rollout abort r1 operator}] ",
		fleet.RolloutPaused: "paused [{resume running samara rollout resume r1 operator} " +
			"{abort aborted samara rollout abort r1 operator}] ",
		fleet.RolloutDone:    "done [] ",
		fleet.RolloutAborted: "aborted [] ",
	} {
		r := fleet.Rollout{Name: "r1", State: state, Waves: [][]string{{"n1", "n2"}}}
		d := Describe(RolloutView{Rollout: r, Ready: []int{0}})
		text, err := json.Marshal(d)
		got := fmt.Sprintf("%s %v %s", d.State, d.Actions, d.Question)
		if got != want || err != nil || strings.Contains(string(text), "null") {
			t.Errorf("%q: got %q, %v, want %q and no null in %s", state, got, err, want, text)
		}
	}
}

func TestAnEndedRolloutSaysHowFarItCame(t *testing.T) {
	r := fleet.Rollout{Waves: [][]string{{"n1"}, {"n2", "n3"}, {"n4"}}, WavesBegun: make([]time.Time, 2)}
	r.State = fleet.RolloutAborted
	for want, ready := range map[string][]int{
		"aborted, wave 2 of 3, 3 of 4 nodes done":                                       {1, 2, 0},
		"aborted, wave 2 of 3, 0 of 4 nodes done; it had reached 3 nodes when it ended": {0, 0, 0},
	} {
		if got := (RolloutView{Rollout: r, Ready: ready}).Summary(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStoredReasonsAreDescribedWithoutControlCharacters(t *testing.T) {
	var v RolloutView
	v.State, v.Reason, v.Failed = fleet.RolloutPaused, "a\x1bb", map[string]string{"n1": "a\u202eb"}
	got := v.warnings()
	if len(got) != 2 || !strings.HasSuffix(got[0], "a b") || !strings.HasSuffix(got[1], "a b") {
		t.Errorf("got %q, want both reasons with blanks in their place", got)
	}
}

func factLines(facts []RolloutFact) (lines []string) {
	for _, f := range facts {
		lines = append(lines, f.Name+": "+f.Text)
	}
	return lines
}

// describeAsked describes the current operation, with the fields of the request in its view.
func describeAsked(s *scenario) Description {
	v := s.view()
	s.decode(&v, s.request)
	return Describe(v)
}

func TestARequestForARolloutHasItsCommand(t *testing.T) {
	play(t, func(s *scenario) []string {
		var q struct {
			RolloutRequest
			Why string
		}
		s.decode(&q, append(s.request, "select=c1"))
		return printed(strings.TrimPrefix(q.Command(q.Why), "samara rollout start "))
	}, `
		=> --reboot c1
		ask image=debian:2 max_failures=1% timeout_ns=30m => debian:2 c1
		ask revision=latest max_failures=2 timeout_ns=5m => --revision latest c1 --max-failures 2 --timeout 5m0s
		ask bios max_failures=1% => --bios c1 --max-failures *1%*
		ask firmware=flash only=bios+bmc => --firmware flash c1 --only bios --only bmc
		ask name=r method=kexec canaries=c2 => --reboot c1 --name r --method kexec --canaries c2
		ask group_by=rack wave_size=3 why=cve => --reboot c1 --group-by rack --wave 3 --message cve
		ask rollback no_prefetch promote => --reboot c1 --rollback --no-prefetch --promote
	`)
}

func TestASummaryCountsTheNodesOfARollout(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(describeAsked(s).Summary)
	}, `
		plan rollout waves=[] => nothing to do: all these nodes run debian:2 already
		plan revision waves=[] => nothing to do: none of these nodes is held *
		plan bios, ask waves=[] => nothing to do: all these nodes have the BIOS settings of their baselines
		plan bios => planned, wave 0 of 1, 0 of 1 node ready
		plan revision, ask remaining_ns=90s => planned, wave 0 of 1, 0 of 1 node ready, about 2 min
		rollout c[1-3] s1:
			boots, ask remaining_ns=90s => running, wave 1 of 2, 1 of 4 nodes ready, about 2 min left
			failed, c2 unseen, c3 dies, s1 maintenance => * ready, 1 failed, 1 unseen, 1 silent, 1 in maintenance
			ask awaited=c1 => * ready, 1 waiting for the image
			failed, c2 dies, c3 reports draining, aborted => * ready, 1 failed, 1 silent
		rollout, dies => * 1 silent
		rollout, dies, finish => * 1 silent; all are off, and boot debian:2 when they are switched on
		rollout, boots, finish => done, wave 1 of 1, 1 of 1 node ready
		restart, dies, finish => * 1 silent
		restart c[1-3],s1, dies, c2 skipped, finish => * 1 silent; it had reached 2 nodes when it ended
	`)
}

func TestTheFactsOfARolloutHaveItsGateAndItsLoad(t *testing.T) {
	play(t, func(s *scenario) []string {
		return factLines(describeAsked(s).Facts)
	}, `
		plan rollout waves=[] => -
		plan rollout => method: reboot | gate: ready within 10m0s; pause if more than 0 fail
		plan rollout rollback.image=debian:1 => * | gate: *; return to debian:1 if more than 0 fail
		plan rollout promote=true, ask moves=away
			=> * | * | move: away | finish: promote debian:2, and remove the pins
		plan bios => * | gate: ready with these changes within 10m0s; pause at the first failure
		plan bios max_failures=1 => * | gate: ready with these changes within 10m0s
		plan bios c[1-2] max_failures=1 update.rollback
			=> * | gate: *; restore the earlier settings if more than 1 fail
		plan firmware => command: flash | * | *
		plan rollout:
			ask peak.egress_bytes=20000000 => * | * | egress: up to 20 MB from controllers in one wave
			ask peak.rack=r1 peak.rack_nodes=2 => * | * | power: up to 2 nodes of one rack (r1) in one wave
			ask peak.rack=r1 peak.rack_watts=1500 => * | * | power: * in one wave, 1.5 kW
			compute max_down=1 => * | * | limit: at most 1 node *
	`)
}

func TestEachWaveHasARow(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		for _, w := range Describe(s.view()).Waves {
			lines = append(lines, fmt.Sprintf("%d %s %d/%d", w.Number, w.State, w.Ready, w.Failed))
		}
		return lines
	}, `
		rollout c[1-2] c3 s1, wave:
			boots, c3 failed => 1 done 1/0 | 2 running 0/1 | 3 waits 0/0
			c[1-3] dies, aborted => 1 skipped 0/0 | 2 aborted 0/0 | 3 left out 0/0
			dies, wave, finish => 1 done 0/0 | 2 done 0/0 | 3 done 0/0
	`)
}

func TestNotesSayWhatBecomesOfNodes(t *testing.T) {
	play(t, func(s *scenario) []string {
		return describeAsked(s).Notes
	}, `
		rollout:
			unseen => unseen  c1: off or never booted; they stay off, and get debian:2 with their wave
			dies, aborted => silent  c1: off or crashed
			dies, finish => silent  c1: off or crashed; they boot into debian:2 when they are switched on | c1: pinned *
			maintenance => c1: in maintenance; they are not rebooted, and their wave sets their next boot *
			set image=debian:1 => c1: did not get debian:2; another rollout can give it to those that still exist
			reports draining => c1: jobs run there; they reboot when the jobs have ended
		restart, maintenance => c1: in maintenance; they are not rebooted
		staged, restart, maintenance, in skipped => c1: in maintenance; *
		reboot, in skipped => c1: skipped; they were off, deleted or in maintenance when their turn came
		plan restart:
			ask off=c1 => unseen or silent  c1; they are not rebooted
			ask awaited=c1 => c1: they keep taking jobs until they have the image
	`)
}

func TestAPrefetchSaysWhereTheImageIsAndHowMuchOfIt(t *testing.T) {
	play(t, func(s *scenario) []string {
		var g PrefetchGroup
		s.decode(&g, s.request)
		return printed(g.Detail())
	}, `
		ask state=fetching reason=paused => paused
		ask store=ram have_bytes=20 size_bytes=50:
			ask state=fetching => in RAM, 40%
			ask state=stalled store=cache reason=slow => in the cache, 40%, slow
			ask state=fetching reused_bytes=10 => in RAM, 25%
			ask state=complete => in RAM
			ask state=failed reason=full => full
	`)
}

func TestTenGroupsAreShownInFull(t *testing.T) {
	if got := Describe(RolloutView{Downloads: make([]Download, 10)}).Forecast; len(got) != 10 {
		t.Errorf("got %v, want ten lines", got)
	}
}

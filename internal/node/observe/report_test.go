package observe

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestBootHasEachFieldOfItsReport(t *testing.T) {
	r := fleet.Report{
		BootID: "b1", Image: fleet.ImageRef{Name: "debian", Version: 1}, Failure: "a step", Config: 7, UserPorts: 1,
		Draining: true, Rebooting: true, AnswersProbes: true, CA: "ca", Crash: "a panic", EnrolledAs: "n0",
		Settings: "v=1", UserProcesses: new(false),
		BootMode: fleet.BootUEFI, SecureBoot: fleet.SecureBootOff, Health: fleet.HealthReport{Failure: "a GPU"},
		Attestation: fleet.Attestation{Result: fleet.AttestationVerified}, BMC: fleet.BMCReport{State: fleet.BMCFailed},
		Files: fleet.OverlayStatus{Drift: "motd"}, Disks: fleet.DiskStatus{Root: fleet.RootTmpfs},
		Prefetch: fleet.PrefetchReport{Store: fleet.PrefetchToCache}, Swarm: fleet.SwarmReport{Peers: 1},
	}
	j, _ := newJournal()
	boot := reflect.ValueOf(j.RecordReport("n1", testMAC, r))
	for field, want := range reflect.ValueOf(r).Fields() {
		if got := boot.FieldByName(field.Name); got.IsValid() && !want.IsZero() &&
			!reflect.DeepEqual(got.Interface(), want.Interface()) {
			t.Errorf("%s: got %v, want %v", field.Name, got, want)
		}
	}
	if got := j.LastImage("n1"); got != r.Image || !j.LastImage("n2").IsZero() {
		t.Errorf("the last image is %s, want %s, and none of another node", got, r.Image)
	}
}

func TestNonsenseInAReportIsDropped(t *testing.T) {
	long, zoned := strings.Repeat("x", 1<<16), netip.MustParseAddr("fe80::1%eth0")
	j, _ := newJournal()
	j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", SecureBoot: fleet.SecureBootOn})
	b := j.RecordReport("n1", testMAC, fleet.Report{
		BootID: "b1", SecureBoot: "maybe", Crash: long, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady, Age: -1}},
		Disks: fleet.DiskStatus{Root: "floppy", Failure: long},
		Swarm: fleet.SwarmReport{BannedPeers: slices.Repeat([]netip.Addr{zoned}, 2*fleet.MaxBannedPeers)},
		Prefetch: fleet.PrefetchReport{Store: fleet.PrefetchToRAM, Failure: long,
			Swarm: fleet.SwarmReport{Allowlist: long}},
	})
	if b.SecureBoot != fleet.SecureBootOn || b.Disks.Root != "" || len(b.Phases) > 0 ||
		len(fmt.Sprint(b)) > len(long) ||
		len(b.Swarm.BannedPeers) != fleet.MaxBannedPeers || b.Swarm.BannedPeers[0].Zone() != "" {
		t.Errorf("got %.2000v", fmt.Sprint(b))
	}
	b = j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Prefetch: fleet.PrefetchReport{Store: "tape"}})
	if b.Prefetch.Store != "" {
		t.Errorf("got the prefetch %+v, want none", b.Prefetch)
	}
}

func TestOnlyMoreOfTheImageIsProgress(t *testing.T) {
	j, now := newJournal()
	for i, step := range []struct {
		swarm    fleet.SwarmReport
		progress bool
	}{
		{fleet.SwarmReport{Have: 2}, true},
		{fleet.SwarmReport{Have: 1}, false}, // its agent was restarted
		{fleet.SwarmReport{Have: 2}, false},
		{fleet.SwarmReport{Have: 2, Processed: 1}, true},
		{fleet.SwarmReport{Have: 2, Processed: 1}, false},
	} {
		*now = now.Add(time.Second)
		b := j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Swarm: step.swarm})
		if b.LastProgress.Equal(*now) != step.progress {
			t.Errorf("report %d: the last progress is %s old", i, now.Sub(b.LastProgress))
		}
	}
}

func TestReportIsDatedBackOnlyIfBothUptimesShowThatItIsLate(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct{ first, second, after, age time.Duration }{
		"a slow report":       {s, 2 * s, s + lateAfter - time.Millisecond, 0},
		"a late report":       {s, 2 * s, 2*s + lateAfter, s + lateAfter},
		"no uptime before":    {0, s, time.Minute, 0},
		"no uptime this time": {s, 0, time.Minute, 0},
	} {
		j, now := newJournal()
		j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Uptime: c.first})
		*now = now.Add(c.after)
		if b := j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1",
			Uptime: c.second}); now.Sub(b.LastSeen) != c.age {
			t.Errorf("%s: it was last seen %s ago, want %s", name, now.Sub(b.LastSeen), c.age)
		}
	}
}

func TestWhichWipeANodeShows(t *testing.T) {
	done, again := &fleet.WipeReport{Order: "w1", Result: &fleet.WipeResult{}}, &fleet.WipeReport{Order: "w1"}
	next := &fleet.WipeReport{Order: "w2"}
	for name, c := range map[string]struct {
		first  *fleet.WipeReport
		boot   string
		second *fleet.WipeReport
		want   *fleet.WipeReport
	}{
		"a restarted agent":          {done, "b1", again, done},
		"a report without it":        {again, "b1", nil, again},
		"a boot without an order":    {done, "b2", nil, done},
		"a boot with the same order": {done, "b2", again, done},
		"a boot with another order":  {done, "b2", next, next},
		"a boot after a broken wipe": {again, "b2", nil, nil},
	} {
		j, now := newJournal()
		j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Wipe: c.first})
		*now = now.Add(time.Minute)
		j.RecordReport("n1", testMAC, fleet.Report{BootID: c.boot, Wipe: c.second})
		if got := j.Present("n1").Wipe; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestEarlierReleaseDropsNoFieldOfAKnownBoot(t *testing.T) {
	j, now := newJournal()
	r := running("b1", time.Hour)
	r.Health.Hardware.CPUs, r.Crash, r.BootMode, r.EnrolledAs = 1, "oops", fleet.BootUEFI, "n0"
	r.Wipe, r.Settings = &fleet.WipeReport{}, "v=1"
	want := j.RecordReport("n1", testMAC, r)
	*now = now.Add(time.Minute)
	want.LastSeen = *now
	for _, b := range []fleet.Boot{
		{ID: "b1", Node: "n1", MAC: testMAC, Phases: want.Phases, LastProgress: want.LastProgress, LastSeen: *now},
		{ID: "b1", Node: "n1", MAC: testMAC, LastSeen: *now, Failure: "sent twice"},
		{ID: "b2", Node: "renamed", MAC: testMAC, LastSeen: *now},
	} {
		j.Merge(Updates{Boots: []fleet.Boot{b}})
		if got := j.Boots("n1"); len(got) != 1 || !reflect.DeepEqual(got[0], want) || len(j.Latest()) != 1 {
			t.Errorf("after %+v:\ngot  %+v\nwant %+v", b, got, want)
		}
	}
}

func TestEnrollmentMovesEarlierOnlyByAClockThatIsInStep(t *testing.T) {
	for synced, want := range map[bool]time.Duration{false: 0, true: -time.Minute} {
		j, _ := newJournal()
		j.clock.synced = synced
		start := func(age time.Duration) Stamp {
			phases := []fleet.PhaseReport{{Phase: fleet.PhaseManifest, Age: age}}
			j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Phases: phases})
			return j.recordOf("n1").runs[0].Start
		}
		first := start(0)
		if got := time.Duration(start(time.Minute) - first).Round(time.Second); got != want {
			t.Errorf("in step: %t; the start has moved by %s, want %s", synced, got, want)
		}
	}
}

func TestAnswerToALateReportIsAboutItsOwnBoot(t *testing.T) {
	j, now := newJournal()
	j.RecordPhase(testMAC, fleet.PhaseDHCP, "")
	for _, id := range []string{"b1", "b2", "b1"} {
		*now = now.Add(10 * time.Second)
		got := j.RecordReport("n1", testMAC, fleet.Report{BootID: id})
		if got.ID != id || (phasesOf(got) == "dhcp") != (id == "b1") {
			t.Errorf("a report of %s: got the boot %s with the phases %q", id, got.ID, phasesOf(got))
		}
	}
}

package observe

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

// journalOf returns a journal with the facts of a story, whose stamps are exactly their times. Its words are pauses,
// sightings as KIND or KIND:DETAIL, and reports of the boots b1, b2 and so on, whose detail may be rebooting or
// soft-reboot.
func journalOf(story string) *Journal {
	j, now := newJournal()
	for word := range strings.FieldsSeq(story) {
		pause, err := time.ParseDuration(word)
		*now = now.Add(pause)
		kind, detail, _ := strings.Cut(word, ":")
		switch stamp := Stamp(now.UnixNano()); {
		case err == nil:
		case kind[0] == 'b':
			b := fleet.Boot{ID: kind, Node: "n1", MAC: testMAC, LastSeen: *now, Rebooting: detail == "rebooting"}
			b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: *now, Detail: detail}}
			j.addRun(Run{Boot: b, Stamp: stamp, Start: stamp, Heard: stamp}, "")
		default:
			j.addSighting("n1", "", Sighting{MAC: testMAC, Kind: Kind(kind), Stamp: stamp, At: *now, Detail: detail})
		}
	}
	return j
}

func TestHowRequestsAndReportsAreGroupedIntoBoots(t *testing.T) {
	// The boots are listed from the newest, each with the phase that a boot loop had reached before it.
	for story, want := range map[string]string{
		"transfer":                       "",
		"dhcp 19m59s loader":             "dhcp loader",
		"dhcp 20m loader":                "loader, dhcp",
		"dhcp 19m59s b1":                 "dhcp agent",
		"dhcp 20m b1":                    "agent, dhcp",
		"dhcp 1s b1:soft-reboot":         "agent <dhcp, dhcp",
		"power 1s power":                 "power",
		"power 2s power":                 "power, power",
		"dhcp script 1s loader":          "dhcp loader script",
		"dhcp script 2s loader":          "loader <script, dhcp script",
		"dhcp script 19m59s dhcp":        "dhcp <script, dhcp script",
		"dhcp script 20m dhcp":           "dhcp, dhcp script",
		"script 1s kernel 1s script":     "script <kernel",
		"script 1s script":               "script",
		"kernel 1s script":               "script kernel",
		"b1 1s kernel":                   "kernel agent",
		"b1 1s power":                    "power, agent",
		"b1 2s kernel":                   "kernel <agent, agent",
		"b1 1s kernel 1m b2":             "kernel agent <agent, agent",
		"b1 1s kernel 1m b1 1m b2":       "agent <agent, kernel agent",
		"b1 1m kernel 5s b1":             "kernel <agent, agent",
		"b1 1m kernel 6s b1":             "agent",
		"dhcp 3s loader":                 "dhcp loader",
		"b1 1s transfer":                 "agent",
		"b1 1m b2 kernel":                "kernel agent <agent, agent",
		"b1 1h b2 1h b3 1h b4 1h dhcp":   "dhcp, agent, agent, agent",
		"b1 1h dhcp 1h b2 1h b3 1h dhcp": "dhcp, agent, agent, agent",
		"dhcp 1s off 1s shutdown":        "dhcp",
	} {
		j := journalOf(story)
		var boots []string
		for _, b := range j.Boots("n1") {
			boots = append(boots, strings.TrimSuffix(phasesOf(b)+" <"+string(b.Previous.Phase), " <"))
		}
		if got := strings.Join(boots, ", "); got != want || (len(j.Latest()) == 0) != (want == "") {
			t.Errorf("%s: got %q, want %q", story, got, want)
		}
	}
}

func TestTransferIsProgressUntilTheMachineStartsAgain(t *testing.T) {
	j, now := newJournal()
	for _, p := range []fleet.Phase{fleet.PhaseScript, fleet.PhaseKernel} {
		j.RecordPhase(testMAC, p, "")
	}
	*now = now.Add(time.Minute)
	j.RecordTransferProgress(testMAC)
	earlier, again := New(j.nodeOf, j.now), New(j.nodeOf, j.now)
	earlier.Merge(j.updates(0, nil))
	again.Merge(j.updates(0, direct))
	again.RecordPhase(testMAC, fleet.PhaseScript, "")
	j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1"})
	for other, want := range map[*Journal]time.Time{j: *now, earlier: *now, again: {}} {
		if b := other.Present("n1"); !b.LastProgress.Equal(want) {
			t.Errorf("with the phases %q: the last progress is at %s, want %s", phasesOf(b), b.LastProgress, want)
		}
	}
}

func TestWhatExplainsTheSilenceOfANode(t *testing.T) {
	for story, want := range map[string]string{
		"b1 1s shutdown:mia 1m59s":             "shutting-down",
		"b1 1s shutdown:mia 2m":                "",
		"b1 1s shutdown:mia 1m59s b1 6m":       "silent off mia",
		"b1 1s shutdown:mia 2m b1 6m":          "silent",
		"b1 1s shutdown:mia 1s b1:rebooting":   "restarting",
		"shutdown:mia b1 6m":                   "silent",
		"dhcp 1s shutdown:mia":                 "",
		"b1 1s off:mia 1s shutdown:eve":        "silent off mia",
		"b1 1s off:mia 499ms b1":               "silent off mia",
		"b1 1s off:mia 500ms b1":               "shutting-down",
		"b1 1s off:mia 100ms power":            "",
		"b1 1s off 100ms b1":                   "",
		"b1 1s shutdown:mia 100ms b1":          "shutting-down",
		"off:mia dhcp 1s loader":               "",
		"dhcp 1s off:mia 59s loader":           "silent off mia",
		"dhcp 1s off:mia 1m loader":            "",
		"b1 1s power 9s b1":                    "",
		"b1 1s power 9s b1 6m":                 "silent restarting",
		"b1:rebooting 1s off":                  "silent off",
		"b1:rebooting 1s panic:oops":           "silent oops",
		"b1 panic:oops 6m":                     "silent",
		"b1 1s panic:first 1s panic:second":    "silent first",
		"b1 1s panic:oops 5s b1":               "",
		"b1 1s panic:oops 59s b1 6m":           "silent oops",
		"b1 1s panic:oops 1m b1 6m":            "silent",
		"dhcp 1s panic:oops 1s loader 6m":      "silent",
		"b1 1s panic:oops 1s wave:answered":    "silent oops",
		"b1 1s wave:missed 1s wave:missed 1m":  "",
		"b1 1s probe:missed 1s probe:other 1m": "",
	} {
		j := journalOf(story)
		b := j.Present("n1")
		word := func(holds bool, text string) string { return map[bool]string{true: text}[holds] }
		got := strings.Fields(fmt.Sprintln(word(b.IsSilent(j.now()), "silent"), word(!b.PoweredOff.IsZero(), "off"),
			b.PoweredOffBy, b.Panic, word(b.Restarting, "restarting"), word(b.ShuttingDown, "shutting-down")))
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", story, got, want)
		}
	}
}

func TestTimeWithoutControllersDoesNotCountAgainstAReboot(t *testing.T) {
	j := journalOf("b1:rebooting 1h")
	j.RecordOutage(Outage{j.now().Add(-50 * time.Minute), j.now()})
	if b := j.Present("n1"); !b.Restarting {
		t.Errorf("got %+v, want it restarting", b)
	}
}

func TestLimitsOfWhetherAMachineAndItsAgentRun(t *testing.T) {
	for story, want := range map[string][2]bool{ // whether it runs, and whether its agent has failed
		"":                 {false, false},
		"dhcp 5m":          {true, false},
		"dhcp off":         {false, false},
		"off 1s initramfs": {true, true},
		"initramfs b1":     {true, true},
		"initramfs 1s b1":  {true, false},
	} {
		if j := journalOf(story); [2]bool{j.Runs("n1"), j.AgentFailed("n1")} != want {
			t.Errorf("%q: want %v", story, want)
		}
	}
	for name, then := range map[string]func(*Journal, *time.Time){
		"silent": func(_ *Journal, now *time.Time) { *now = now.Add(time.Hour) },
		"off":    func(j *Journal, _ *time.Time) { j.RecordOff(testMAC, "mia") },
	} {
		j, now := newJournal()
		j.RecordWarning(fleet.Warning{MAC: testMAC, Reason: "refused"})
		*now = now.Add(time.Second)
		if then(j, now); j.Runs("n1") {
			t.Errorf("a machine that was refused runs although it is %s", name)
		}
	}
}

func TestRequestsOfADroppedBootBelongToNoOther(t *testing.T) {
	for story, want := range map[string]string{ // the phases of the oldest run
		"dhcp 1s started 1m b1 1h b2 1h b3":       "dhcp agent",
		"dhcp 1s started 1m b1 1h b2 1h b3 1h b4": "agent",
		"started 1s dhcp 1m b1 1h b2 1h b3 1h b4": "dhcp agent",
		"dhcp 1m started b1 1h b2 1h b3 1h b4":    "dhcp agent",
	} {
		if boots := journalOf(story).Boots("n1"); phasesOf(boots[len(boots)-1]) != want {
			t.Errorf("%s: got %q, want %q", story, phasesOf(boots[len(boots)-1]), want)
		}
	}
}

func TestRequestDatesALoopOnlyEarlierAndForTheSamePhase(t *testing.T) {
	for _, c := range []struct {
		phase     fleet.Phase
		ago, want time.Duration
	}{{"script", time.Hour, time.Hour}, {"script", 0, time.Minute}, {"kernel", time.Hour, time.Minute}} {
		j := journalOf("script 1m")
		previous := &fleet.PhaseEvent{Phase: c.phase, At: j.now().Add(-c.ago)}
		j.addSighting("n1", "", Sighting{Kind: "dhcp", Stamp: j.clock.next(j.now()), At: j.now(), Previous: previous})
		if got := j.now().Sub(j.Present("n1").Previous.At); got != c.want {
			t.Errorf("with %+v: the loop is %s old, want %s", previous, got, c.want)
		}
	}
}

func TestCrashCountsForAnHour(t *testing.T) {
	for age, want := range map[time.Duration]int{
		flapWindow - 1: 1, flapWindow: 0, -fleet.MaxClockSkew: 1, -fleet.MaxClockSkew - 1: 0,
	} {
		j, now := newJournal()
		for _, id := range []string{"b1", "b2"} {
			*now = now.Add(time.Hour)
			j.RecordReport("n1", testMAC, fleet.Report{BootID: id})
		}
		*now = now.Add(age)
		if got := j.Crashes(); len(got) != want || (j.Present("n1").UnorderedReboots == 0) != (age >= flapWindow) {
			t.Errorf("after %s: got %v, and %d reboots", age, got, j.Present("n1").UnorderedReboots)
		}
	}
}

func TestRequestCarriesTheFirstTimeOfItsPhaseOnlyWithinOneTry(t *testing.T) {
	for story, want := range map[string]time.Duration{ // how long ago that was; 0 if it carries none
		"dhcp 1m":           time.Minute,
		"dhcp 1m loader 1m": 2 * time.Minute,
		"loader 1m":         0,
		"dhcp script 1m":    0,
		"dhcp 20m":          0,
	} {
		j := journalOf(story)
		j.RecordPhase(testMAC, fleet.PhaseDHCP, "")
		s := j.recordOf("n1").newest(Kind(fleet.PhaseDHCP))
		if got := j.now().Sub(cmp.Or(s.First, s.At)); got != want || s.Previous != nil {
			t.Errorf("%s: got %s and the loop %v, want %s and none", story, got, s.Previous, want)
		}
	}
}

func TestOnlyTheOldestRequestOfAPhaseStandsForDroppedOnes(t *testing.T) {
	j, now := newJournal()
	for range 2 {
		*now = now.Add(time.Hour)
		s := Sighting{Kind: "dhcp", Stamp: j.clock.next(*now), At: *now, First: now.Add(-time.Minute)}
		j.addSighting("n1", "", s)
	}
	boots := j.Boots("n1")
	if a, b := now.Sub(boots[0].Phases[0].At), now.Sub(boots[1].Phases[0].At); a != 0 || b != time.Hour+time.Minute {
		t.Errorf("the boots began %s and %s ago, want now and 1h1m", a, b)
	}
}

func TestAllControllersKnowHowANodeBoots(t *testing.T) {
	type step func(j *Journal, now time.Time)
	asks := func(kind dhcp.Kind, arch iana.Arch) step {
		d := dhcp.Decision{Client: dhcp.Client{Kind: kind, Arch: arch}, OtherNetwork: "UEFI"}
		return func(j *Journal, _ time.Time) {
			j.RecordPhase(testMAC, fleet.PhaseDHCP, d.Detail())
			j.RecordPhase(testMAC, fleet.PhaseScript, "")
		}
	}
	reports := func(id string, mode fleet.BootMode) step {
		r := fleet.Report{BootID: id, BootMode: mode, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}}
		return func(j *Journal, _ time.Time) { j.RecordReport("n1", testMAC, r) }
	}
	switchedOn := func(j *Journal, now time.Time) { j.RecordPower(testMAC, now, "") }
	bios, uefi := asks(dhcp.PXE, iana.INTEL_X86PC), asks(dhcp.PXE, iana.EFI_BC)
	for what, c := range map[string]struct {
		steps []step
		want  fleet.BootMode
	}{
		"never seen":                    {nil, ""},
		"only switched on":              {[]step{switchedOn}, ""},
		"a BIOS":                        {[]step{bios}, fleet.BootLegacy},
		"iPXE in a BIOS":                {[]step{asks(dhcp.IPXE, iana.INTEL_X86PC)}, fleet.BootLegacy},
		"HTTP boot on arm64":            {[]step{asks(dhcp.HTTPBoot, iana.EFI_ARM64_HTTP)}, fleet.BootUEFI},
		"changed to UEFI":               {[]step{bios, reports("a", fleet.BootLegacy), uefi}, fleet.BootUEFI},
		"switched on again":             {[]step{bios, reports("a", ""), switchedOn}, fleet.BootLegacy},
		"kexec since":                   {[]step{bios, reports("a", ""), reports("b", "")}, fleet.BootLegacy},
		"only a report after a restart": {[]step{reports("a", fleet.BootLegacy)}, fleet.BootLegacy},
		"a report of nonsense":          {[]step{reports("a", "other")}, ""},
		"a request while it runs":       {[]step{uefi, reports("a", ""), bios, reports("a", "")}, fleet.BootUEFI},
	} {
		here, now := newJournal()
		for _, s := range c.steps {
			*now = now.Add(time.Minute)
			s(here, *now)
		}
		there, _ := newJournal()
		there.Merge(here.updates(0, direct))
		if a, b := here.BootMode("n1"), there.BootMode("n1"); a != c.want || b != c.want {
			t.Errorf("%s: got %q, and %q on another controller, want %q", what, a, b, c.want)
		}
	}
}

package observe

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestHowRequestsAndReportsAreGroupedIntoBoots(t *testing.T) {
	// A story has phases, transfers, the reports of boots such as b1 and of the soft reboot s1, and pauses. Its
	// boots are listed from the newest, each with the phase that a boot loop had reached before it.
	for story, want := range map[string]string{
		"transfer":                 "",
		"dhcp 19m59s loader":       "dhcp loader",
		"dhcp 20m loader":          "loader, dhcp",
		"dhcp 19m59s b1":           "dhcp agent",
		"dhcp 21m b1":              "agent, dhcp",
		"dhcp 1s s1":               "agent <dhcp, dhcp",
		"power 1s power":           "power",
		"power 3s power":           "power, power",
		"dhcp script 1s loader":    "dhcp loader script",
		"dhcp script 3s loader":    "loader <script, dhcp script",
		"dhcp script 19m59s dhcp":  "dhcp <script, dhcp script",
		"dhcp script 20m dhcp":     "dhcp, dhcp script",
		"script kernel 1s script":  "script <kernel",
		"script 1s script":         "script",
		"kernel 1s script":         "script kernel",
		"b1 1s kernel":             "kernel agent",
		"b1 1s power":              "power, agent",
		"b1 3s kernel":             "kernel <agent, agent",
		"b1 1s kernel 1m b2":       "kernel agent <agent, agent",
		"b1 1s kernel 1m b1 1m b2": "agent <agent, kernel agent",
		"b1 1m kernel 4s b1":       "kernel <agent, agent",
		"b1 1m kernel 6s b1":       "agent",
		"dhcp 1s off 1s shutdown":  "dhcp",
	} {
		j, now := newJournal()
		for word := range strings.FieldsSeq(story) {
			pause, err := time.ParseDuration(word)
			switch *now = now.Add(pause); {
			case err == nil:
			case len(word) == 2:
				method := map[byte]fleet.Method{'s': fleet.MethodSoftReboot}[word[0]]
				phases := []fleet.PhaseReport{{Phase: fleet.PhaseAgent, Detail: string(method)}}
				j.RecordReport("n1", testMAC, fleet.Report{BootID: word, Phases: phases})
			default:
				j.recordNow(testMAC, Kind(word), "")
			}
		}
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

package scheduler

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
)

// shown returns the record of n1 in the layout of Slurm's src/api/node_info.c, without some lines that are not read.
func shown(state, next, reason string) string {
	out := "NodeName=n1 Arch=x86_64 CoresPerSocket=1 \n   CPUAlloc=0 CPUTot=2 CPULoad=0.00\n" +
		"   State=" + state + " ThreadsPerCore=1 TmpDisk=0 Weight=1 Owner=N/A MCS_label=N/A\n"
	if next != "" {
		out += "   NextState=" + next + "\n"
	}
	out += "   Partitions=all \n   BootTime=None SlurmdStartTime=None\n   AllocTRES=\n"
	if reason != "" {
		out += "   Reason=" + reason + " [root@1700000000]\n"
	}
	return out + "   Comment=(null)\n\n"
}

func parseOne(t *testing.T, out string) slurmNode {
	t.Helper()
	nodes, err := parseNodes(out)
	if err != nil || len(nodes) != 1 {
		t.Fatalf("got %v and %v, want one node in\n%s", nodes, err, out)
	}
	return nodes["n1"]
}

func TestStatesOfOldAndNewVersions(t *testing.T) {
	for _, c := range []struct {
		old, current string // the state in Slurm 20.11, and since 21.08
		next, reason string
		want         Node
	}{
		{"IDLE", "IDLE", "", "", Node{}},
		{"MAINT", "IDLE+MAINTENANCE+RESERVED", "", "", Node{}},
		{"MIXED$", "MIXED+MAINTENANCE", "", "samara: old", Node{Busy: true}},
		{"IDLE+COMPLETING+DRAIN", "IDLE+COMPLETING+DRAIN", "", "fan", Node{Drained: true, Reason: "fan", Busy: true}},
		{"IDLE+FAIL", "IDLE+FAIL", "", "a : b", Node{Drained: true, Reason: "a : b"}},
		{"IDLE+DRAIN", "IDLE+DRAIN", "", "samara rollout", Node{Drained: true, Reason: "samara rollout"}},
		{"DOWN", "DOWN", "", "fan", Node{Reason: "fan"}},
		{"ALLOCATED*", "ALLOCATED+NOT_RESPONDING", "", "", Node{Busy: true, Lost: true}},
		{"ALLOCATED#", "ALLOCATED+NOT_RESPONDING+POWERING_UP", "", "", Node{Busy: true, Waking: true}},
		{"IDLE*+POWER", "IDLE+POWERED_DOWN+NOT_RESPONDING", "", "", Node{Asleep: true}},
		{"IDLE+CLOUD+POWERING_DOWN", "IDLE+CLOUD+POWERING_DOWN", "", "", Node{Asleep: true}},
		{"DOWN*+DRAIN", "DOWN+DRAIN+NOT_RESPONDING", "", "samara: fan : Not responding",
			Node{Drained: true, Own: true, Reason: "fan", Lost: true}},
		{"DOWN+POWER", "DOWN+POWERED_DOWN", "", "samara: fan : ResumeTimeout reached",
			Node{Own: true, Reason: "fan", Asleep: true}},
		{"REBOOT+DRAIN", "DOWN+DRAIN+REBOOT_ISSUED", "RESUME", "fan : reboot issued", Node{Reason: "fan"}},
		{"ALLOCATED@+DRAIN", "ALLOCATED+DRAIN+REBOOT_REQUESTED", "DOWN", "samara: fan",
			Node{Reason: "fan", Busy: true}},
	} {
		for _, state := range []string{c.old, c.current} {
			if got := parseOne(t, shown(state, c.next, c.reason)).node(false); got != c.want {
				t.Errorf("%s with %q: got %+v, want %+v", state, c.reason, got, c.want)
			}
		}
	}
}

func TestUpdatesThatDrainAndReturn(t *testing.T) {
	var (
		none    slurmUpdate
		ours    = slurmUpdate{"drain", "samara: new"}
		undrain = slurmUpdate{"undrain", returnedReason}
		resume  = slurmUpdate{"resume", returnedReason}
	)
	theirs := func(reason string) slurmUpdate { return slurmUpdate{"drain", reason} }
	for _, c := range []struct {
		state, next, reason string
		drain, ret          slurmUpdate
		err                 error
	}{
		{"ALLOCATED", "", "left over", ours, none, nil},
		{"IDLE+DRAIN", "", "samara: old", ours, undrain, nil},
		{"IDLE+DRAIN+POWERING_DOWN", "", "samara: old", ours, undrain, nil},
		{"DOWN+DRAIN", "", "samara: old : Not responding", ours, resume, nil},
		{"DOWN+DRAIN+REBOOT_ISSUED", "", "samara: old : reboot issued", ours, undrain, nil},
		{"DOWN+DRAIN+POWERING_DOWN", "", "samara: old", ours, none, nil},
		{"IDLE+DRAIN+INVALID_REG", "", "samara: old", ours, none, errInvalid},
		{"ALLOCATED+POWERING_UP", "", "", ours, none, nil},
		{"DOWN*", "", "Not responding", ours, none, nil},
		{"DOWN", "", "left over : Not responding", ours, none, nil},
		{"DOWN", "", "Node unexpectedly rebooted", ours, none, nil},
		{"DOWN", "", returnedReason, ours, none, nil},
		{"DOWN+POWERED_DOWN", "", "ResumeTimeout reached", ours, none, nil},
		{"DOWN", "", "reboot requested : reboot issued : reboot timed out", ours, none, nil},
		{"DOWN", "", "Not responding to ssh", theirs("Not responding to ssh"), none, nil},
		{"DOWN", "", "fan : ResumeTimeout reached", theirs("fan : ResumeTimeout reached"), none, nil},
		{"DOWN", "", "reboot requested : reboot complete", theirs("reboot requested : reboot complete"), none, nil},
		{"MIXED+REBOOT_REQUESTED", "DOWN", "fan", theirs("fan"), none, nil},
		{"DOWN+DRAIN", "", "Not responding", none, none, nil},
		{"IDLE+FAIL", "", "fan", none, none, nil},
		{"IDLE+DRAIN", "", "samara: new", none, undrain, nil},
		{"IDLE", "", "fan : reboot complete", ours, none, nil},
		{"DOWN+POWERED_DOWN", "", "samara: new : ResumeTimeout reached", ours, resume, nil},
	} {
		n := parseOne(t, shown(c.state, c.next, c.reason))
		drain := n.planDrain("new")
		if ret, err := n.planReturn(); drain != c.drain || ret != c.ret || !errors.Is(err, c.err) {
			t.Errorf("%s with %q: got %v, %v, %v; want %v, %v, %v",
				c.state, c.reason, drain, ret, err, c.drain, c.ret, c.err)
		}
	}
}

func TestDrainThatPowerSavingWillEndDoesNotCount(t *testing.T) {
	if got := parseOne(t, shown("MIXED+DRAIN+POWER_DOWN", "", "POWER_DOWN_ASAP")).node(true); got.Drained {
		t.Errorf("got %+v, want it not drained", got)
	}
}

func TestOutputThatIsNotUnderstoodIsAnError(t *testing.T) {
	truncated := shown("IDLE", "", "") + "NodeName=n2"
	for _, out := range []string{"", "usage: scontrol", "NodeName=n1 State=IDLE\n", truncated} {
		if nodes, err := parseNodes(out); err == nil {
			t.Errorf("%q: got %v, want an error", out, nodes)
		}
	}
	for _, out := range []string{"n[1-", "n[1-3,...", "r[1-1000]n[1-1000]"} {
		if nodes, err := parseJobs(out); err == nil {
			t.Errorf("%q: got %v, want an error", out, nodes)
		}
	}
}

func TestJobsAreFoundOnAllNamesThatSlurmAllows(t *testing.T) {
	busy, err := parseJobs("\nGPU_[1,3],n[08-09,11]\n\nm7,r[1-2]n[5-6].example\nm7\n")
	want := "GPU_1 GPU_3 m7 n08 n09 n11 r1n5.example r1n6.example r2n5.example r2n6.example"
	if got := strings.Join(slices.Sorted(maps.Keys(busy)), " "); err != nil || got != want {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}

func FuzzReasonSurvives(f *testing.F) {
	seeds := []string{"", "fan", `"fan"`, "a : b", "a :", ": a", "a\nb", "\xff", "reboot complete", "[a@1]", "'a'"}
	for _, text := range seeds {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, events := range []string{"", " : reboot issued : Not responding"} {
			got := parseOne(t, shown("IDLE+DRAIN", "", encodeReason(text)+events)).node(false)
			if want := (Node{Drained: true, Own: true, Reason: text}); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
	})
}

func TestFreeTextIsNotTakenForFields(t *testing.T) {
	const record = "NodeName=n1\n          indented\n   State=IDLE+DRAIN\n   BootTime=1 SlurmdStartTime=2\n" +
		"   Reason=\"fan\" [root@1]\n          State=DOWN\n   Comment=a\n   State=MIXED\n"
	want := Node{Drained: true, Daemon: "2", Reason: "\"fan\"\nState=DOWN"}
	if got := parseOne(t, record).node(false); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSleepingNodeWakesOnlyForAJob(t *testing.T) {
	for state, want := range map[string]Node{"IDLE#": {},
		"MIXED+POWERED_DOWN": {Busy: true, Asleep: true, Waking: true}} {
		if got := parseOne(t, shown(state, "", "")).node(false); got != want {
			t.Errorf("%s: got %+v, want %+v", state, got, want)
		}
	}
}

func TestOnlyAReasonContinuesOnTheNextLine(t *testing.T) {
	out := strings.Replace(shown("IDLE+DRAIN", "", ""), "   AllocTRES=\n", "   AllocTRES=\n          cpu=2\n", 1)
	if got := parseOne(t, out).reason; got != "" {
		t.Errorf("got the reason %q, want none", got)
	}
}

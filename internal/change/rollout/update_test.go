package rollout

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// An updateLab is a stageLab whose machines have SMT on and the BIOS 1, and whose profiles want SMT off and the BIOS 2.
// The machines of storage are of the model S, and those of compute of C.
type updateLab struct {
	*stageLab
	inventory *inventory.Store
	boots     int
}

func newUpdateLab(t *testing.T, settings fleet.Settings) *updateLab {
	settings.BIOS, settings.Firmware = map[string]string{"SMT": "Off"}, map[string]string{"bios": "2"}
	l := &updateLab{stageLab: newStageLab(t, settings, settings, fleet.Limits{})}
	l.inventory = inventory.NewStore(func() fleet.State { return l.State }, time.Now)
	l.Machines, l.answers = l.inventory.Machine, map[string]power.Result{}
	l.apply(fleet.Put(fleet.ClusterSettings{Services: fleet.Services{BIOSWrite: new(true)}}))
	for i, n := range slices.Collect(l.State.Nodes()) {
		n.BMC = fleet.BMC{Driver: fleet.BMCRedfish, Address: netip.AddrFrom4([4]byte{10, 9, 0, byte(i + 1)})}
		l.apply(fleet.Put(n))
		l.read(n.Name, func(*hwinventory.Hardware) {})
		l.boot(n.Name)
	}
	return l
}

func (l *updateLab) read(node string, edit func(*hwinventory.Hardware)) {
	found := hwinventory.Hardware{
		Parts: []fleet.Part{
			{Kind: fleet.PartSystem, Model: strings.ToUpper(node[:1])}, {Kind: fleet.PartBIOS, Firmware: "1"},
		},
		Settings: map[string]string{"SMT": "On"},
	}
	edit(&found)
	l.inventory.RecordBMC(inventory.Request{Node: node}, found, nil)
}

// boot gives nodes a new boot that is ready, and lets the rollout go on.
func (l *updateLab) boot(nodes ...string) {
	l.Now = l.Now.Add(time.Minute)
	for _, node := range nodes {
		l.reach(fleet.PhaseReady, node)
		l.boots++
		b := l.Latest[node]
		b.ID, b.Health.Parts = fmt.Sprint("b", l.boots), "parts"
		l.Latest[node] = b
	}
	l.pass(2 * time.Minute)
}

func (l *updateLab) plan(q RolloutRequest) (fleet.Rollout, []string, error) {
	q.Name, q.WaveSize = "u", 4
	return l.PlanUpdate(q, func(text string) ([]string, error) {
		if text != "" {
			return strings.Fields(text), nil
		}
		return []string{"c1", "c2", "c3", "s1", "s2", "s3"}, nil
	})
}

func (l *updateLab) update(q RolloutRequest) {
	l.t.Helper()
	plan, _, err := l.plan(q)
	if err != nil {
		l.t.Fatal(err)
	}
	l.run("u", plan)
}

func (l *updateLab) expectState(name string, want fleet.RolloutState, reason string) {
	l.t.Helper()
	if v := l.view(name); v.State != want || !strings.Contains(v.Reason+fmt.Sprint(v.Failed), reason) {
		l.t.Fatalf("%s is %s (%s, %v), want %s with %q", name, v.State, v.Reason, v.Failed, want, reason)
	}
}

// refuses checks that the state refuses a command because a node is in use.
func (l *updateLab) refuses(what string, c fleet.Command) {
	l.t.Helper()
	if _, err := l.State.Apply(fleet.Entry{Command: c, At: l.Now}, l.State.Revision()+1); !errors.Is(err, fleet.ErrInUse) {
		l.t.Errorf("%s: got %v, want a refusal", what, err)
	}
}

func (l *updateLab) reportFlash(node string, r fleet.FlashReport) {
	l.t.Helper()
	b := l.Latest[node]
	order := l.State.FlashOrderOf(b)
	if order == nil {
		l.t.Fatalf("%s has no order", node)
	}
	r.ID = order.ID
	b.Health.Flash = r
	l.Latest[node] = b
}

func dropped() power.Result { return power.Result{State: Differs, Error: "SMT is On instead of Off"} }

func TestBIOSSettingsAreWrittenAndReadBackInWaves(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{Kexec: new(true)})
	l.update(RolloutRequest{BIOS: true})
	l.expect("a canary of each model", "write-bios c1", "write-bios s1", "reboot c1", "reboot s1")
	if n, _ := l.State.Resolve("c1"); l.State.MethodOf(n, l.Latest["c1"]).UsesKexec(n) {
		t.Error("the node would skip its firmware")
	}
	l.reach(fleet.PhaseManifest, "s1")
	l.boot("c1")
	l.expect("while s1 boots", "read-back c1")
	l.answers["write-bios s3"] = power.Result{State: Unchanged}
	l.boot("s1")
	l.expect("the second wave", "read-back s1", "write-bios c2", "write-bios c3", "write-bios s2", "write-bios s3",
		"read-back s3", "reboot c2", "reboot c3", "reboot s2")
	l.boot("c2", "c3", "s2")
	l.expectState("u", fleet.RolloutDone, "")
	if got := l.view("u").CountReady(); got != 6 {
		t.Errorf("%d nodes are ready, want 6", got)
	}
}

func TestABootBeforeTheWriteDoesNotCount(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{Scheduler: fleet.SchedulerSlurm})
	l.update(RolloutRequest{BIOS: true, Select: "c1"})
	l.boot("c1")
	l.expect("while it has jobs")
	l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Own: true}
	l.pass(time.Minute)
	l.expect("when it is drained", "write-bios c1", "reboot c1")
}

func TestWrittenSettingsAreAppliedInAPauseAndWithinTheBudget(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{MaxDown: "1"})
	l.hangs = true
	l.update(RolloutRequest{BIOS: true, Select: "c1 c2", Canaries: "c1 c2"})
	l.expect("with a budget of one", "write-bios c1")
	l.apply(fleet.SetRollout{Name: "u", State: fleet.RolloutPaused})
	l.hangs = false
	clear(l.runs)
	l.pass(time.Minute)
	l.expect("under a new leader, in a pause", "write-bios c1", "reboot c1")
}

func TestRefusedSettingsAreNotFollowedByAReboot(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{})
	l.answers["write-bios c1"] = power.Result{State: Refused, Error: "others are pending"}
	l.update(RolloutRequest{BIOS: true, Select: "c1 c2"})
	l.expect("in the rollout", "write-bios c1")
	l.expectState("u", fleet.RolloutPaused, "others are pending")
}

func TestAModelWhoseCanaryFailedGetsNoFurtherWrite(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{})
	l.answers["read-back s1"] = dropped()
	l.update(RolloutRequest{BIOS: true, MaxFailures: "3"})
	l.boot("c1", "s1")
	l.asked = nil
	l.apply(fleet.SetRollout{Name: "u", State: fleet.RolloutRunning})
	l.pass(time.Hour)
	l.expect("after a resume")
	l.expectState("u", fleet.RolloutPaused, "same model as s2")
}

func TestRollbackRestoresTheSettingsOfTheNodesThatWereWritten(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{MaxDown: "1"})
	l.update(RolloutRequest{BIOS: true, Rollback: true, Select: "c1 c2 c3", Canaries: "c1 c2"})
	l.kill("c1") // the setting keeps it from booting
	l.pass(DefaultTimeout - 2*time.Minute)
	l.asked = nil
	l.pass(5 * time.Minute)
	l.expect("in the rollback", "write-bios c1", "reboot c1")
	back := l.view("u-rollback").Update
	if len(back.Changes) != 1 || fmt.Sprint(back.Changes[0]) != "{[c1] map[SMT:Off] map[SMT:On]}" {
		t.Errorf("the rollback changes %v", back.Changes)
	}
	l.boot("c1")
	l.expectState("u-rollback", fleet.RolloutDone, "")
}

func TestNothingResetsANodeDuringItsFirmwareUpdate(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{Kexec: new(true)})
	l.update(RolloutRequest{Firmware: "flash", Select: "c1 c2"})
	l.expect("before the update", "check-pending c1")
	l.reportFlash("c1", fleet.FlashReport{Running: true})
	flashing := l.Latest["c1"]
	if n, _ := l.State.Resolve("c1"); l.State.MethodOf(n, flashing).UsesKexec(n) {
		t.Error("the node would skip its firmware")
	}
	l.kill("c1")
	l.start("cycle", cycle(), "c1")
	l.repair("repair", "c1")
	for range 3 {
		l.pass(3 * time.Hour)
		l.expectState("u", fleet.RolloutPaused, "c1: not back from the firmware update")
		l.apply(fleet.SetRollout{Name: "u", State: fleet.RolloutRunning})
		clear(l.runs)
	}
	l.expect("under three leaders")
	stop, _, _ := l.PlanOperation(OperationRequest{Purpose: fleet.PurposeClusterStop}, nil)
	l.refuses("stop of the cluster", fleet.StartRollout{Rollout: stop})
	l.refuses("deletion", fleet.Delete(fleet.ObjectNode, "c1"))
	l.refuses("abort", fleet.SetRollout{Name: "u", State: fleet.RolloutAborted})
	if WhyProtected(l.State, "c1", l.Latest["c1"], l.Now) == "" ||
		WhyProtected(l.State, "c2", l.Latest["c2"], l.Now) != "" {
		t.Error("want only c1 to be protected")
	}
	if WhyProtected(fleet.State{}, "c1", flashing, flashing.LastSeen) == "" {
		t.Error("a controller that lags would reset c1")
	}
	l.apply(fleet.SetRollout{Name: "cycle", State: fleet.RolloutAborted})
	l.reach(fleet.PhaseManifest, "c1")
	if order := l.State.FlashOrderOf(l.Latest["c1"]); order != nil {
		t.Errorf("the next boot gets the order %+v", order)
	}
	l.boot("c1")
	l.expect("when it is back", "read-back c1", "check-pending c2")
	l.reportFlash("c2", fleet.FlashReport{Running: true})
	l.apply(fleet.SetRollout{Name: "u", State: fleet.RolloutAborted, Force: true})
	got := fmt.Sprint(l.view("u").Warnings)
	if !l.State.InMaintenance("c2") || !strings.Contains(got, "c2: the firmware") {
		t.Errorf("after the abort, c2 is not in maintenance, or lacks a warning: %s", got)
	}
}

func TestAFailedFirmwareUpdateLeavesTheNodeToAPerson(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{})
	l.update(RolloutRequest{Firmware: "flash", Select: "c1 c2"})
	l.reportFlash("c1", fleet.FlashReport{Failure: "exit status 3"})
	l.pass(time.Hour)
	l.expect("until long after the failure", "check-pending c1")
	l.expectState("u", fleet.RolloutPaused, "exit status 3")
	if !l.State.InMaintenance("c1") || l.State.FlashOrderOf(l.Latest["c2"]) != nil {
		t.Error("want c1 in maintenance, and no order for c2")
	}
	l.start("ticket", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "ticket 42"}, "c1")
	const warning = "c1: the firmware update failed"
	nodes := []string{"c1", "c2"}
	if got := fmt.Sprint(l.Hazards(power.Off, nodes)); !strings.HasPrefix(got, "["+warning) {
		t.Errorf("a power-off has the warnings %s", got)
	}
	for _, q := range []OperationRequest{
		{Purpose: fleet.PurposeMaintenanceEnd, Select: "c1"},
		{Purpose: fleet.PurposeClusterStop},
	} {
		_, got, err := l.PlanOperation(q, func(string) ([]string, error) { return nodes[:1], nil })
		if err != nil || !strings.Contains(fmt.Sprint(got), warning) {
			t.Errorf("%s has the warnings %q: %v", q.Purpose, got, err)
		}
	}
	l.boot("c1")
	if got := l.Hazards(power.Off, nodes); got != nil {
		t.Errorf("after a boot, a power-off has the warnings %q", got)
	}
}

func TestFirmwareIsNotUpdatedUnlessNoSettingIsPending(t *testing.T) {
	for name, answer := range map[string]power.Result{
		"pending": {State: Refused, Error: "the reason"},
		"unknown": {Error: "the reason"},
	} {
		l := newUpdateLab(t, fleet.Settings{})
		l.answers["check-pending c1"] = answer
		l.update(RolloutRequest{Firmware: "flash", Select: "c1"})
		l.pass(2 * time.Minute)
		if l.expectState("u", fleet.RolloutPaused, "the reason"); l.State.InMaintenance("c1") {
			t.Errorf("%s: c1 is in maintenance, although nothing has run there", name)
		}
	}
}

func TestAFailingWriteShowsAtOnceAndInAnAbort(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{})
	l.answers["write-bios c1"] = power.Result{Error: "500"}
	plan, _, _ := l.plan(RolloutRequest{BIOS: true, Select: "c1"})
	l.apply(fleet.StartRollout{Rollout: plan})
	l.pass(10 * time.Second)
	stalled := l.view("u").Stalled
	l.apply(fleet.SetRollout{Name: "u", State: fleet.RolloutAborted})
	got := fmt.Sprint(l.view("u").Warnings)
	if !strings.Contains(stalled, "500") || !strings.Contains(got, "c1: the new") {
		t.Errorf("the rollout waited for %q, and its abort has the warnings %s", stalled, got)
	}
}

func TestPowerActionsWarnOfPendingSettings(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{})
	l.read("c1", func(h *hwinventory.Hardware) { h.Pending = map[string]string{"NUMA": "Off"} })
	nodes := []string{"c1", "c2"}
	if got := fmt.Sprint(l.Hazards(power.Cycle, nodes)); !strings.HasPrefix(got, "[c1: a boot by the firmware") {
		t.Errorf("a power cycle has the warnings %s", got)
	}
	if got := l.Hazards(power.Off, nodes); got != nil {
		t.Errorf("a power-off has the warnings %s", got)
	}
}

func TestPlansOfUpdates(t *testing.T) {
	c1 := func(edit func(*hwinventory.Hardware)) func(*updateLab) {
		return func(l *updateLab) { l.read("c1", edit) }
	}
	ask, nothing := RolloutRequest{BIOS: true, Select: "c1 c2"}, func(*updateLab) {}
	for name, c := range map[string]struct {
		given func(*updateLab)
		q     RolloutRequest
		want  string // among the waves, the warnings and the error
	}{
		"both differ": {nothing, ask, "[[c1] [c2]]"},
		"one matches": {c1(func(h *hwinventory.Hardware) { h.Settings["SMT"] = "Off" }), ask, "[[c2]]"},
		"one is off":  {func(l *updateLab) { l.kill("c1") }, ask, "c1: left out; not running"},
		"its own value is pending": {
			c1(func(h *hwinventory.Hardware) { h.Pending = map[string]string{"SMT": "Off"} }), ask, "[[c1] [c2]]"},
		"another value is pending": {
			c1(func(h *hwinventory.Hardware) { h.Pending = map[string]string{"NUMA": "Off"} }), ask, "pending: NUMA=Off"},
		"the registry forbids it": {c1(func(h *hwinventory.Hardware) {
			h.Registry = bios.Registry{"SMT": {Type: "Enumeration", Values: []string{"On", "Disabled"}}}
		}), ask, "baseline of c1, by the registry"},
		"no such setting": {c1(func(h *hwinventory.Hardware) { h.Settings = map[string]string{"HT": "On"} }),
			RolloutRequest{BIOS: true, Select: "c1"}, "no nodes: c1: BIOS setting SMT cannot be checked"},
		"the switch is off": {func(l *updateLab) {
			l.apply(fleet.Put(fleet.ClusterSettings{Services: fleet.Services{BIOSWrite: new(false)}}))
		}, ask, "--bios-write on"},
		"canaries lack a model": {nothing, RolloutRequest{BIOS: true, Canaries: "c3"}, "[[c3 s1] [c1 c2 s2 s3]]"},
		"no such entry":         {nothing, RolloutRequest{Firmware: "x", Only: []string{"bmc"}}, "has no such entry"},
		"an old agent": {func(l *updateLab) { l.reach(fleet.PhaseReady, "c1") },
			RolloutRequest{Firmware: "x"}, "c1: left out; the agent is of an earlier release"},
	} {
		l := newUpdateLab(t, fleet.Settings{})
		c.given(l)
		plan, warnings, err := l.plan(c.q)
		if got := fmt.Sprint(plan.Waves, warnings, err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestOnlyWhatWasShownIsWritten(t *testing.T) {
	l := newUpdateLab(t, fleet.Settings{})
	q := RolloutRequest{BIOS: true}
	plan, _, _ := l.plan(q)
	if got := Describe(l.View(plan)).Facts[0].Text; got != "SMT from On to Off on c[1-3],s[1-3]" {
		t.Errorf("the plan shows %q", got)
	}
	confirmed := q.Confirmed(plan)
	l.read("c2", func(h *hwinventory.Hardware) { h.Settings["SMT"] = "Auto" })
	later, _, _ := l.plan(q)
	if confirmed.CheckShown(plan) != nil || q.CheckShown(plan) == nil || confirmed.CheckShown(later) == nil {
		t.Errorf("confirmed: %v; not confirmed: %v; changed since: %v",
			confirmed.CheckShown(plan), q.CheckShown(plan), confirmed.CheckShown(later))
	}
}

func TestAChangeIsReadBackOnceTheNodeIsReady(t *testing.T) {
	play(t, nextTurn, `
		bios, in verify:
			=> read-back c1
			turn => c1 to done | done
			hang, after 11m => -
			quarantined => c1 fails: no GPU | paused: *
			quarantined, dies => -
			at booted => -
			at booted, after 11m => c1 fails: not ready within 10m0s | paused: *
			at booted, after 11m, boots => read-back c1
			answer error=500, after 16s 16s 1s => obstacle: the BMC of c1 cannot be read so far: 500
			answer error=500, after 11m => c1 fails: 500 | paused: *
			answer state=differs error=SMT, after 16s 1s => -
			answer state=differs error=SMT, after 16s 16s 1s => c1 fails: SMT | paused: *
	`)
}

func TestAnUpdateGoesOnOnlyToModelsThatHavePassed(t *testing.T) {
	play(t, nextTurn, `
		bios c1 c2 max_failures=1:
			in done => wave 2
			in skipped => paused: no machine of the same model as c2 has passed*
			in done, failed => paused: no machine *
			in skipped, c2 deleted => wave 2
			in skipped, c2 skipped => wave 2
			slurm, in drain, after 11m => -
		bios c1 c2, in verify, quarantined => c1 fails: no GPU | paused: 1 of its nodes failed*
		bios c1 c2 undoes=2026-01-01T00:00:00Z+2026-01-01T00:00:00Z, in skipped => wave 2
	`)
}

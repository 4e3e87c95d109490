package rollout

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

// newHall returns a lab in which n0000 to n0005 compute in two racks, after the storage servers n0006 and n0007.
func newHall(t *testing.T) *rolloutLab {
	l := newRolloutLab(t, 8)
	l.apply(fleet.Put(
		fleet.Profile{Name: "storage", Settings: fleet.Settings{MaxDown: "1"}},
		fleet.Profile{Name: "compute", Settings: fleet.Settings{After: []string{"storage"}, RackMaxStarting: 1}},
	))
	l.set(func(n *fleet.Node) {
		number := n.Name[len(n.Name)-1] - '0'
		n.Profiles, n.Rack = []string{"compute"}, "r1"
		n.BMC.Address = netip.AddrFrom4([4]byte{10, 2, 0, 1 + number})
		if number >= 2 {
			n.Rack = "r2"
		}
		if number >= 6 {
			n.Profiles, n.Rack = []string{"storage"}, ""
		}
	})
	l.pass(time.Second)
	return l
}

func (l *rolloutLab) plan(q OperationRequest) (fleet.Rollout, string) {
	plan, warnings, err := l.cluster().PlanOperation(q, hostlist.Expand)
	if err != nil {
		return plan, err.Error()
	}
	return plan, strings.Join(append(warnings, l.cluster().Forecast(plan)...), "\n")
}

// begin starts an operation and its first wave, and returns its name.
func (l *rolloutLab) begin(q OperationRequest) string {
	plan, _ := l.plan(q)
	l.apply(fleet.StartRollout{Rollout: plan})
	name := q.Purpose.NameAt(l.state.Revision())
	l.apply(fleet.StepRollout{Name: name, Begin: 1, Staged: true})
	return name
}

func TestAPlanSaysWhatItLeavesOutAndWhatItWillWaitFor(t *testing.T) {
	maintenance := func(nodes string) OperationRequest {
		return OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: nodes, Reason: "fan"}
	}
	for what, c := range map[string]struct {
		given func(*rolloutLab)
		q     OperationRequest
		want  string
	}{
		"more nodes than the budget": {func(*rolloutLab) {}, maintenance("n[0006-0007]"), "set storage --max-down 2"},
		"a budget that a dead node uses": {func(l *rolloutLab) { l.switchOff("n0007") }, maintenance("n0006"),
			"it will wait, since profile storage may have 1 node down at once, and has n0007 down"},
		"its storage is off": {func(l *rolloutLab) { l.switchOff("n0000"); l.switchOff("n0006"); l.switchOff("n0007") },
			OperationRequest{Purpose: fleet.PurposePowerOn, Select: "n0000"},
			"profile storage must be ready first, and lacks n[0006-0007]"},
		"no burn-in": {func(*rolloutLab) {}, OperationRequest{Purpose: fleet.PurposeBurnIn, Select: "n0000"},
			"would have no nodes: n0000: left out; without the setting burn_in"},
		"a node that is in no maintenance": {func(l *rolloutLab) { l.begin(maintenance("n0000")) },
			OperationRequest{Purpose: fleet.PurposeMaintenanceEnd, Select: "n[0000-0001]"},
			"n0001: left out; not in maintenance"},
		"a burn-in without a reboot": {func(l *rolloutLab) { l.begin(maintenance("n0000")) },
			OperationRequest{Purpose: fleet.PurposeMaintenanceEnd, Select: "n0000", BurnIn: true, NoReboot: true},
			"a burn-in needs a reboot"},
		"a start without a stop": {func(*rolloutLab) {}, OperationRequest{Purpose: fleet.PurposeClusterStart},
			"samara power on @all --wait"},
		"a repair": {func(*rolloutLab) {}, OperationRequest{Purpose: fleet.PurposeRepair, Select: "n0000"},
			`there is none with the purpose "repair"`},
		"a field of another purpose": {func(*rolloutLab) {},
			OperationRequest{Purpose: fleet.PurposeReboot, Select: "n0000", NoDrain: true}, "invalid no_drain"},
	} {
		l := newHall(t)
		c.given(l)
		if _, said := l.plan(c.q); !strings.Contains(said, c.want) {
			t.Errorf("%s: got %q, want %q", what, said, c.want)
		}
	}
}

func TestAStartBeginsWithWhatOthersWaitForAndWithTheFullestRack(t *testing.T) {
	plan, _ := newHall(t).plan(OperationRequest{Purpose: fleet.PurposePowerOn, Select: "n[0000-0007]"})
	if got, want := fmt.Sprint(plan.Waves), "[[n0006 n0007 n0002 n0003 n0000 n0004 n0001 n0005]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestASecondStopRemembersTheNodesThatRanBeforeTheFirst(t *testing.T) {
	l := newHall(t)
	stop := OperationRequest{Purpose: fleet.PurposeClusterStop}
	l.switchOff("n0000")
	first := l.begin(stop)
	l.switchOff("n0001")
	l.apply(fleet.SetRollout{Name: first, State: fleet.RolloutAborted})
	l.apply(fleet.SetRollout{Name: l.begin(stop), State: fleet.RolloutPaused})
	l.begin(OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: "n0002", Reason: "fan"})
	plan, said := l.plan(OperationRequest{Purpose: fleet.PurposeClusterStart})
	if got := hostlist.Fold(slices.Concat(plan.Waves...)); got != "n[0001,0003-0007]" {
		t.Errorf("the start has %s, and says %q", got, said)
	}
}

func TestAViewNamesTheNodesThatItWaitsFor(t *testing.T) {
	l := newHall(t)
	name := l.begin(OperationRequest{Purpose: fleet.PurposeReboot, Select: "n[0000,0006-0007]"})
	stages := map[string]fleet.Stage{"n0006": fleet.StageReboot}
	l.apply(fleet.StepRollout{Name: name, Stages: stages, After: l.state.LastStep()})
	one, _ := l.state.Rollout(name)
	v := l.cluster().View(one)
	want := []string{
		"waiting for n0006: about to reboot",
		"waiting for n0007: profile storage may have 1 node down at once, and has n0006 down",
		"waiting for n0000: profile storage must be ready first, and lacks n0006",
	}
	if got := v.WaitLines(); !slices.Equal(got, want) || v.Stalled != "" {
		t.Errorf("got %q, stalled by %q, want %q", got, v.Stalled, want)
	}
}

func TestAPlainPowerActionIsWarnedOfTheLimits(t *testing.T) {
	l := newHall(t)
	l.switchOff("n0000")
	l.switchOff("n0001")
	for _, c := range []struct {
		action      power.Action
		nodes, want string
	}{
		{power.Off, "n0006", ""},
		{power.Off, "n[0006-0007]", "profile storage may have 1 node down at once, and would have 2"},
		{power.On, "n[0002-0005]", ""},
		{power.On, "n[0000-0001]", "with --wait"},
		{power.Cycle, "n[0002-0003]", "with --drain"},
	} {
		nodes, _ := hostlist.Expand(c.nodes)
		got := strings.Join(l.cluster().Oversteps(c.action, nodes), "\n")
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s %s: got %q, want %q", c.action, c.nodes, got, c.want)
		}
	}
}

func TestEachProfileAndKindOfHardwareGetsACanary(t *testing.T) {
	gpus := func(b *fleet.Boot) { b.Health.Hardware = fleet.Hardware{CPUs: 64, GPUs: 8} }
	for what, c := range map[string]struct {
		given func(*rolloutLab)
		want  string
	}{
		"two profiles": {func(*rolloutLab) {}, "[n0000 n0006]"},
		"two kinds of machines in one": {func(l *rolloutLab) {
			for _, node := range []string{"n0000", "n0001"} {
				l.report(node, func(b *fleet.Boot) { b.Health.Hardware.CPUs = 8 })
			}
			l.report("n0003", gpus)
			l.report("n0004", gpus)
		}, "[n0000 n0003 n0006]"},
		"a machine that is unlike all others": {func(l *rolloutLab) { l.report("n0003", gpus) }, "[n0000 n0006]"},
		"a node that is off":                  {func(l *rolloutLab) { l.switchOff("n0006") }, "[n0000 n0007]"},
		"a profile that is off": {func(l *rolloutLab) {
			l.switchOff("n0006")
			l.switchOff("n0007")
		}, "[n0000]"},
		"a cluster that is off": {func(l *rolloutLab) { clear(l.latest) }, "[n0000 n0006]"},
		"a node in maintenance": {func(l *rolloutLab) {
			l.begin(OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: "n0000", Reason: "fan"})
		}, "[n0001 n0006]"},
	} {
		l := newHall(t)
		c.given(l)
		plan, err := l.cluster().Plan(RolloutRequest{Image: l.image, Select: "n[0000-0007]"}, hostlist.Expand)
		if err != nil || fmt.Sprint(plan.Waves[0]) != c.want {
			t.Errorf("%s: got %v and %v, want the canaries %s", what, plan.Waves, err, c.want)
		}
	}
}

func TestARolloutPausesWhenTheOnlyCanaryOfAProfileFails(t *testing.T) {
	l := newHall(t)
	l.apply(fleet.Put(fleet.Profile{Name: "storage"}, fleet.Profile{Name: "compute"}))
	l.broken["n0006"] = "no disks"
	q := RolloutRequest{Name: "r", Image: l.image, Select: "n[0000-0007]", MaxFailures: "3"}
	plan, err := l.cluster().Plan(q, hostlist.Expand)
	if err != nil {
		t.Fatal(err)
	}
	l.apply(fleet.StartRollout{Rollout: plan})
	if r := l.pass(time.Hour); r.Wave() != 1 || r.Reason != "n0006 failed, which is the canary of profile storage" {
		t.Errorf("the rollout is %s in wave %d: %s", r.State, r.Wave(), r.Reason)
	}
}

func TestResultsOfBurnInsAreRecordedOnce(t *testing.T) {
	l := newRolloutLab(t, 4)
	l.pass(time.Second)
	l.set(func(n *fleet.Node) {
		mac := fleet.MAC{2, 0, 0, 0, 0, n.Name[len(n.Name)-1]}
		n.BurnIn, n.Interfaces = map[string]string{"cpu": "true"}, []fleet.Interface{{Name: "eth0", MAC: mac}}
		l.report(n.Name, func(b *fleet.Boot) { b.MAC = mac })
	})
	unfinished := func(r fleet.BurnInReport) func(*fleet.Boot) {
		return func(b *fleet.Boot) { b.Phases, b.Health.BurnIn = b.Phases[:1], r }
	}
	l.report("n0001", unfinished(fleet.BurnInReport{Running: "cpu"}))
	l.report("n0002", unfinished(fleet.BurnInReport{Failure: "too hot"}))
	l.report("n0003", func(b *fleet.Boot) { b.MAC = fleet.MAC{9} }) // its machine was replaced since
	present := func(node string) fleet.Boot { return l.latest[node] }
	l.apply(fleet.RecordBurnIns{Results: BurnInResults(l.state, present)})
	var got []string
	for _, v := range BurnIns(l.state, []string{"n0000", "n0001", "n0002", "n0003"}, l.latest, l.now) {
		got = append(got, fmt.Sprintf("%q %q %d", v.Due, v.Running, len(v.BurnIns)))
	}
	want := []string{`"" "" 0`, `"new machine" "cpu" 0`, `"new machine" "" 1`, `"new machine" "" 0`}
	if again := BurnInResults(l.state, present); !slices.Equal(got, want) || len(again) > 0 {
		t.Errorf("got %v and then the results %v, want %v and none", got, again, want)
	}
}

// A controller that cannot write its log answers with no more than the name and the purpose of a new operation.
func TestAnOperationWithoutItsStagesCanBeDescribed(t *testing.T) {
	view := newHall(t).cluster().View(fleet.Rollout{Name: "end", Purpose: fleet.PurposeMaintenanceEnd})
	if got := Describe(view).Name; got != "end" {
		t.Errorf("the description has the name %q", got)
	}
}

func askedOperation(s *scenario) (q OperationRequest) {
	s.decode(&q, s.request)
	return q
}

func TestARequestForAnOperationHasItsCommand(t *testing.T) {
	play(t, func(s *scenario) []string {
		q := askedOperation(s).Confirmed(fleet.Rollout{Waves: [][]string{{"c1"}}})
		must(s.t, q.check())
		return printed(q.Command())
	}, `
		ask purpose=reboot => samara reboot c1 --drain
		ask purpose=reboot power=reset timeout_ns=5m => samara power reset c1 --drain --stage-timeout 5m0s
		ask purpose=power-on => samara power on c1 --wait
		ask purpose=power-off => samara power soft c1 --drain
		ask purpose=burn-in wave_size=2 => samara burn-in start c1 --wave 2
		ask purpose=cluster-stop no_drain => samara cluster stop --no-drain
		ask purpose=cluster-start no_power => samara cluster start --no-power
		ask purpose=maintenance-end burn_in => samara maintenance end c1 --burn-in
		ask purpose=maintenance-end no_reboot => samara maintenance end c1 --no-reboot
		ask purpose=maintenance-start reason=fan:
			ask power=off => samara maintenance start c1 -m fan --power off
			ask until=2030-01-02T03:00:00Z => samara maintenance start c1 -m fan --until 2030-01-02T03:00:00Z
	`)
}

func TestThePlanOfAnOperationFollowsItsRequest(t *testing.T) {
	play(t, func(s *scenario) []string {
		plan, _, err := s.PlanOperation(askedOperation(s), hostlist.Expand)
		if err != nil {
			return printed(err)
		}
		return printed(plan.Waves, plan.Stages, plan.Timeout, plan.Method, reasonIf(plan.BurnIn, "burn-in"))
	}, `
		ask purpose=reboot select=c2,c1:
			=> [[c1 c2]] | [drain reboot return] | 30m0s
			ask power=off => invalid operation: there is none *
			ask wave_size=1 => invalid wave_size *
			ask reason=fan => invalid reason *
			deleted => node c1: not found
			set netboot=false => [[c2]] | * | *
			c2 set rack=r1 => [[c1 c2]] | * | *
			set rack=r1 rack_max_starting=2, c2 set rack=r2 rack_max_starting=1 => [[c2 c1]] | * | *
			cluster-stop, c[1-2] set netboot=false => * no nodes: c[1-2]: left out; another server boots them
		c3 set profiles=[] image=debian after=compute, compute after=storage, ask purpose=reboot select=c1,c3,s1
			=> [[s1 c1 c3]] | * | *
		compute max_down=1, c3 dies, ask purpose=power-off:
			ask select=c[2-3] => [[c2 c3]] | [drain shutdown] | 10m0s
			ask select=c[1-2] => invalid selection: * --max-down 3
		c[1-3],s[1-2] set burn_in.cpu=stress, ask purpose=burn-in select=c[1-3],s[1-2]:
			=> [[c1 c2] [c3 s1] [s2]] | [drain reboot return] | 30m0s | reboot | burn-in
			ask wave_size=-1 => invalid wave_size *
		maintenance, ask purpose=maintenance-end select=c1:
			ask burn_in => [[c1]] | [drain reboot return] | 30m0s | reboot | burn-in
			set netboot=false, ask no_reboot => [[c1]] | [return] | * | *
		ask purpose=cluster-stop:
			ask select=c1 => invalid select *
			c[1-2] set bmc.template=, c[2-3] dies, ask no_drain => [[c1 c3 s1 s2]] | [shutdown] | 10m0s
			c[1-3],s[1-2] deleted => * no nodes: none ran, or there are none
		s[1-2] dies, cluster-stop c1,s1, finish, ask purpose=cluster-start:
			deleted => [[c2 c3]] | [start return] | 30m0s
			maintenance, s1 set netboot=false, ask no_power => [[c1 s1]] | [return] | *
			c[1-3] deleted => * deleted or renamed since the stop; to end the stop of the cluster: *
	`)
}

func TestThePlanOfAnOperationWarnsOfWhatItCannotDo(t *testing.T) {
	play(t, func(s *scenario) []string {
		s.do("c[2-3],s[1-2] slurm")
		// The two nodes are not given by name.
		plan, warnings, err := s.PlanOperation(askedOperation(s), func(string) ([]string, error) {
			return []string{"c1", "c2"}, nil
		})
		must(s.t, err)
		return append(warnings, reasonIf(!slices.Contains(plan.Waves[0], "c1"), "without c1"))
	}, `
		ask purpose=reboot:
			=> -
			dies => -
			slurm, dies => c1: shown as dead, so they need no drain*this switches them on
			slurm, dies, at kernel => -
			slurm, boots, at switched, dies => c1: shown as dead*their jobs may be lost*
			set drain=wait, boots, at switched, dies => c1: shown as dead*their jobs may be lost*
			set drain=wait, boots, at image, reports failure=timeout, dies => -
			set drain=wait, boots, at network, dies => -
			slurm, off => c1: somebody has switched them off*
			set drain=wait bmc.template= => -
			set drain=wait bmc.template= bmc.driver=wol, ask power=cycle => c1: no BMC address*
			maintenance => c1: left out; in maintenance* | without c1
		ask purpose=power-on:
			redfish => -
			set bmc.template= => c1: no BMC address, so they cannot be switched
			set bmc.template= bmc.driver=wol => -
			bmc-fault => c1: at the last check, no answer from its BMC
			reboot => -
			cluster-stop => * is stopping the cluster*abort cluster-stop | c1: operation cluster-stop is still *
			cluster-stop, paused => * stops the cluster*--no-power | c1: operation cluster-stop is still *
			firmware, in flash, in skipped => -
		ask purpose=power-off:
			maintenance => -
			slurm, set bmc.template= => c1: no BMC address*; their agents are asked to shut them down*
			slurm, bmc-fault => c1: at the last check, no answer from its BMC; their agents are asked *
			slurm, reboot => c1: this ends their part *
		ask purpose=maintenance-start reason=fan, slurm, reboot => c1: this ends their part *
		ask purpose=maintenance-end, c[1-2] maintenance => -
		ask purpose=maintenance-end, c2 maintenance, maintenance-start:
			=> c1: not drained yet*
			ask no_reboot => -
		ask purpose=cluster-start, cluster-stop, finish, c[1-2] off, +1m:
			=> -
			ordered-off => c1: somebody has switched them off*
			ordered-off, boots => -
		ask purpose=cluster-stop, slurm, reboot => -
		ask purpose=burn-in, compute burn_in.cpu=stress, maintenance => c1: left out; in maintenance | without c1
	`)
}

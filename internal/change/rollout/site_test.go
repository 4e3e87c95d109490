package rollout

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A site is a leader with the nodes c1 and c2, whose machines and scheduler do at once what they are asked.
type site struct {
	Cluster
	t        *testing.T
	runs     map[string]*Run
	before   fleet.State               // without the operation "op"
	requests map[string][]power.Action // by operation and node, as in "op c1"

	orderedOff time.Time      // when a person last switched c1 off
	config     fleet.Revision // that new boots report
	hangs      int            // in how many of its next boots c1 hangs
}

// siteFor returns a site at which an operation of a kind can start, and will come to a stage.
func siteFor(t *testing.T, kind string, stage fleet.Stage) *site {
	s := &site{t: t, runs: map[string]*Run{}, requests: map[string][]power.Action{}}
	s.Now, s.Latest = time.Now().UTC().Add(time.Hour), map[string]fleet.Boot{}
	s.Precedence = s.orders
	var nodes []fleet.Node
	for _, name := range []string{"c1", "c2"} {
		n := fleet.Node{Name: name}
		n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: fleet.MAC{2, name[1]}}}
		n.Image, n.BMC.Template, n.BurnIn = fleet.ImageRef{Name: "debian"}, "bmc", map[string]string{"cpu": "stress"}
		if n.Repair = new(true); kind != "rollout" || stage != stageImplicit {
			n.Scheduler = fleet.SchedulerSlurm
		}
		nodes = append(nodes, n)
	}
	s.State = statetest.Cluster(t, fleet.Put(nodes...),
		fleet.Put(fleet.ClusterSettings{Services: fleet.Services{BIOSWrite: new(true)}}))
	img, _ := s.State.Image("debian")
	s.apply(fleet.AddImageVersion{Image: "debian", Version: img.Versions[0], Stage: true, Holders: []string{"head1"}})
	nodes[0].Comment = "tpyo"
	s.apply(fleet.Put(nodes[0]))
	s.boot("c1")
	s.boot("c2")
	s.Now = s.Now.Add(time.Hour)
	s.tick()
	switch kind {
	case "power-on":
		s.obey(power.Off, "c1")
		s.obey(power.Off, "c2")
	case "maintenance-end", "cluster-start":
		must(t, s.begin("earlier", map[bool]string{true: "cluster-stop", false: "maintenance-start"}[kind[0] == 'c'], ""))
		s.settle()
	case "repair":
		s.hangs = 1
		s.boot("c1")
		s.hangs = map[fleet.Stage]int{fleet.StageCycle: 1}[stage]
	}
	s.before = s.State
	return s
}

// siteIn returns a site whose operation "op" has just moved c1 into a stage, and has not acted on that yet.
func siteIn(t *testing.T, kind string, stage fleet.Stage) *site {
	s := siteFor(t, kind, stage)
	must(t, s.begin("op", kind, stage))
	if stage == stageScheduled {
		return s
	}
	for range 100 {
		s.tick()
		if one, _ := s.State.Rollout("op"); one.Wave() > 0 && one.Progress["c1"].Stage == stage {
			clear(s.requests)
			return s
		}
	}
	t.Fatalf("c1 does not come to the stage %s", stage)
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// clone returns a site that goes on by itself from where s is.
func (s *site) clone(t *testing.T) *site {
	c := *s
	c.t, c.Latest, c.runs, c.requests = t, maps.Clone(s.Latest), map[string]*Run{}, map[string][]power.Action{}
	for name, run := range s.runs {
		c.runs[name] = NewRun(run.elected)
		c.runs[name].TakeWave(run.own, run.since)
		for node, a := range run.attempts {
			c.runs[name].attempts[node] = new(*a)
		}
	}
	c.Precedence = c.orders
	return &c
}

// orders is Cluster.Precedence.
func (s *site) orders(node string, at time.Time) observe.Precedence {
	user := reasonIf(node == "c1" && s.orderedOff.After(at), "mia")
	return observe.Precedence{At: at, OffBy: user, BootedSince: s.Latest[node].Phases[0].At.After(s.orderedOff)}
}

func (s *site) try(c fleet.Command) error {
	next, err := s.State.Apply(fleet.Entry{Command: c, At: s.Now, Author: "mia"}, s.State.Revision()+1)
	if err == nil {
		s.State = next
	}
	return err
}

func (s *site) apply(c fleet.Command) {
	s.t.Helper()
	must(s.t, s.try(c))
}

// plan returns an operation of a kind for some nodes, by default both. It takes the variant that has a stage, if any.
func (s *site) plan(kind string, stage fleet.Stage, nodes ...string) (fleet.Rollout, error) {
	if nodes == nil {
		nodes = []string{"c1", "c2"}
	}
	plan := fleet.Rollout{Waves: [][]string{nodes}, Method: fleet.MethodReboot, Timeout: 10 * time.Minute}
	switch kind {
	case "rollout":
		plan.Image = fleet.ImageRef{Name: "debian", Version: 2}
		return plan, nil
	case "bios", "firmware":
		changes := []fleet.UpdateChange{{Nodes: nodes}}
		plan.Update = &fleet.Update{Flash: reasonIf(kind == "firmware", "flash"), Changes: changes}
		return plan, nil
	case "repair":
		plan = PlanRepair(s.State, "c1", "stuck", "", stage == fleet.StageReboot)
		plan.Timeout = 10 * time.Minute
		return plan, nil
	}
	q := OperationRequest{Purpose: fleet.Purpose(kind), Reason: reasonIf(kind == "maintenance-start", "fan")}
	if kind == "burn-in" {
		q.WaveSize = len(nodes)
	}
	selected := func(string) ([]string, error) { return slices.Clone(nodes), nil }
	for _, q.Power = range []power.Action{"", power.Cycle, power.Reset, power.Off} {
		if plan, _, err := s.PlanOperation(q, selected); err == nil && slices.Contains(plan.Stages, stage) {
			return plan, nil
		}
	}
	q.Power = ""
	plan, _, err := s.PlanOperation(q, selected)
	return plan, err
}

// begin starts an operation. The one named "later" is only for c1.
func (s *site) begin(name, kind string, stage fleet.Stage) error {
	plan, err := s.plan(kind, stage, map[string][]string{"later": {"c1"}}[name]...)
	if plan.Name = name; err != nil {
		return err
	}
	if stage == stageScheduled {
		plan.At = s.Now.Add(10 * time.Minute)
	}
	return s.try(fleet.StartRollout{Rollout: plan})
}

// boot gives a node a new boot with the image that the state has for it.
func (s *site) boot(node string) {
	s.Now = s.Now.Add(time.Millisecond)
	b := fleet.Boot{Node: node, ID: s.Now.String(), LastSeen: s.Now, Image: s.next(node, fleet.Target{}).Image}
	b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: s.Now}, {Phase: fleet.PhaseReady, At: s.Now}}
	b.Config, b.MAC, b.Health.Parts, b.Health.BurnIn.Passed = s.config, fleet.MAC{2, node[1]}, "parts", "cpu"
	b.UserProcesses = new(false)
	if node == "c1" && s.hangs > 0 {
		s.hangs, b.Phases[1].Phase = s.hangs-1, fleet.PhaseSwitched
	}
	s.Latest[node] = b
}

// obey is what the BMC or the agent of a node does with a request.
func (s *site) obey(a power.Action, node string) {
	switch b := s.Latest[node]; {
	case powerplan.SwitchesOff(a):
		b.PoweredOff, b.PoweredOffBy = s.Now, "mia"
		s.Latest[node] = b
	case powerplan.Boots(a) && (a != power.On || !b.PoweredOff.IsZero()):
		s.boot(node)
	}
}

// tick lets a minute pass, in which nodes report, the scheduler is asked, and each operation has one turn.
func (s *site) tick() {
	s.Now = s.Now.Add(time.Minute)
	s.Scheduled, s.Broken = scheduler.View{At: s.Now, Nodes: map[string]scheduler.Node{}}, map[string]string{}
	for _, node := range slices.Sorted(maps.Keys(s.Latest)) {
		b := s.Latest[node]
		if b.PoweredOff.IsZero() {
			b.LastSeen = s.Now
			s.Latest[node] = b
		}
		if s.State.FlashOrderOf(b) != nil && b.PoweredOff.IsZero() {
			s.boot(node)
		}
		isOut, isReady := s.State.Withholds(node) != "", b.IsReady(s.Now)
		s.Scheduled.Nodes[node] = scheduler.Node{Drained: isOut, Own: isOut, Lost: !isReady}
		if !isReady && b.PoweredOff.IsZero() {
			s.Broken[node] = "stuck"
		}
	}
	if results := BurnInResults(s.State, func(node string) fleet.Boot { return s.Latest[node] }); results != nil {
		s.apply(fleet.RecordBurnIns{Results: results})
	}
	for one := range s.State.Outages() {
		if next := s.NextOfOutage(one, Clocks{s.Now}); next != nil && one.State == fleet.RolloutScheduled {
			s.apply(*next)
		}
	}
	for one := range s.State.Operations() {
		if one, _ = s.State.Rollout(one.Name); IsActive(one) {
			s.turn(one)
		}
	}
}

func (s *site) turn(one fleet.Rollout) {
	run := s.runs[one.Name]
	if run == nil {
		run = NewRun(s.Now.Add(-time.Hour))
		run.TakeWave(false, s.Now)
		s.runs[one.Name] = run
	}
	due := run.Next(one, s.Cluster)
	for _, a := range slices.Sorted(maps.Keys(due.Switch)) {
		for _, node := range due.Switch[a] {
			if err := run.Veto(one, node, s.Cluster); err != nil {
				s.t.Errorf("%s asks for %s of %s, and withdraws that at once: %v", one.Name, a, node, err)
			}
			key := fmt.Sprint(one.Name, " ", node)
			s.requests[key] = append(s.requests[key], a)
			s.obey(a, node)
			run.Switched(a, power.Result{Node: node}, s.Now)
		}
	}
	if due.Step != nil {
		s.apply(*due.Step)
		if due.Step.Begin > 0 {
			run.TakeWave(true, s.Now)
		}
	}
}

// settle lets time pass until no operation has anything to do, or none has changed for longer than its timeouts.
func (s *site) settle() {
	goesOn := func(one fleet.Rollout) bool {
		return IsActive(one) || one.State == fleet.RolloutScheduled && one.At.Sub(s.Now) < time.Hour
	}
	for quiet := 0; quiet < 30 && slices.ContainsFunc(outage.WithOperations(s.State), goesOn); quiet++ {
		before := s.State.Revision()
		if s.tick(); s.State.Revision() != before {
			quiet = 0
		}
	}
}

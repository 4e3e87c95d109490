package quarantine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/repair"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/faultrecord"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/quarantine"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A site has a controller and the nodes n0 to n99. All have the profile all, and n0 to n4 also have the profile gpu.
// Only the nodes that were given faults report.
type site struct {
	t        *testing.T
	state    fleet.State
	now      time.Time
	journal  *observe.Journal
	chooser  *quarantine.Chooser
	recorder faultrecord.Recorder
	isOld    bool // another controller runs 0.4.0
	reports  map[string]fleet.Report
	answers  map[string]fleet.ReportResponse
}

func newSite(t *testing.T, format int) *site {
	s := &site{t: t, now: time.Now(), reports: map[string]fleet.Report{}, answers: map[string]fleet.ReportResponse{}}
	var nodes []fleet.Node
	for i := range 100 {
		n := fleet.Node{Name: fmt.Sprint("n", i)}
		n.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, byte(i)}}}
		if n.Profiles = []string{"all"}; i < 5 {
			n.Profiles = []string{"gpu"}
		}
		nodes = append(nodes, n)
	}
	all, gpu := fleet.Profile{Name: "all"}, fleet.Profile{Name: "gpu"}
	all.Drain, all.Repair, all.Image = "wait-for-jobs", new(true), fleet.ImageRef{Name: "debian"}
	gpu.Profiles = []string{"all"}
	made := statetest.Cluster(t)
	cluster, _ := made.Cluster()
	_, version, _ := made.ImageVersion(all.Image)
	cluster.Format = format
	s.state = statetest.Apply(t, fleet.State{}, fleet.InitCluster{Cluster: cluster},
		&fleet.AddImageVersion{Image: "debian", Holders: []string{"head1"}, Version: version},
		fleet.Put(all, gpu), fleet.Put(nodes...))
	s.restart()
	s.forget()
	return s
}

// restart stands for any controller that has the facts, and has not chosen yet: a new leader, or one that has started.
func (s *site) restart() { s.chooser = new(quarantine.Chooser) }

// forget loses all observations.
func (s *site) forget() {
	nodeOf := func(mac fleet.MAC) (string, bool) { n, ok := s.state.NodeByMAC(mac); return n.Name, ok }
	s.journal = observe.New(nodeOf, func() time.Time { return s.now })
}

func (s *site) each(nodes string, do func(node string)) {
	names, err := hostlist.Expand(nodes)
	if err != nil {
		s.t.Fatal(err)
	}
	for _, name := range names {
		do(name)
	}
}

// has replaces the faults of some running nodes, and lets two minutes pass.
func (s *site) has(nodes string, faults ...fleet.Fault) {
	s.gets(nodes, faults...)
	s.pass(2 * time.Minute)
}

func (s *site) gets(nodes string, faults ...fleet.Fault) {
	s.each(nodes, func(node string) {
		r, runs := s.reports[node]
		if !runs {
			r.BootID, r.Health = "first", fleet.HealthReport{CountsLinkLosses: true}
		}
		r.Phases = []fleet.PhaseReport{{Phase: fleet.PhaseAgent}, {Phase: fleet.PhaseReady}}
		r.Faults, r.Health.Compared = faults, true
		s.reports[node] = r
	})
}

// reboots gives a node a boot that has not compared its machine yet.
func (s *site) reboots(node string) {
	s.reports[node] = fleet.Report{BootID: "second", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}}
	s.pass(time.Minute)
}

// hadBefore gives nodes faults that a controller of 0.4.0 records and stores.
func (s *site) hadBefore(nodes string, faults ...fleet.Fault) {
	s.gets(nodes, faults...)
	s.each(nodes, func(node string) {
		n, _ := s.state.Node(node)
		s.journal.RecordReport(node, n.Interfaces[0].MAC, s.reports[node])
	})
	s.store()
}

func (s *site) store() {
	if c, found := s.recorder.Changes(s.state, s.journal.HardwareFaults(), s.journal.Latest, s.now); found {
		s.state = statetest.Apply(s.t, s.state, c)
	}
}

func (s *site) set(nodes string, change func(*fleet.Node)) {
	s.each(nodes, func(node string) {
		n, _ := s.state.Node(node)
		change(&n)
		s.state = statetest.Apply(s.t, s.state, fleet.Put(n))
	})
}

func (s *site) pass(d time.Duration) {
	for end := s.now.Add(d); s.now.Before(end); {
		s.now = s.now.Add(5 * time.Second)
		q := quarantine.Reports{Journal: s.journal, Chooser: s.chooser, IsUpgraded: func() bool { return !s.isOld }}
		pipeline := agentreport.Pipeline{
			Journal: s.journal,
			Before:  []agentreport.Handler{q.MarkFaults, q.Impose},
			After:   []agentreport.Handler{agentreport.Health, faultrecord.AnswerReport, q.Answer},
		}
		for node, r := range s.reports {
			n, _ := s.state.Node(node)
			r.Faults = slices.Clone(r.Faults)
			x := &agentreport.Exchange{State: s.state, Now: s.now, Node: n, Interface: n.Interfaces[0], Report: r}
			s.answers[node] = pipeline.Answer(x)
			if n.OnFault == "" && s.answers[node].Health.Quarantine {
				s.t.Fatalf("the agent of %s is told to quarantine it for every fault", node)
			}
		}
		s.chooser.Update(s.state, s.journal.Broken(), s.now)
		s.store()
	}
}

func (s *site) summary() nodestate.Summary {
	from := nodestate.Source{Now: s.now, Latest: s.journal.Latest(), Ran: s.journal.LastImage}
	return nodestate.New(nodestate.NewRoster(s.state, s.state.ResolveAll()), from).Sum(s.state.Nodes())
}

// outcome returns the nodes that are kept from jobs, and then those that are broken and spared.
func (s *site) outcome() string {
	var withdrawn []string
	for node, a := range s.answers {
		if a.Withdrawal != nil {
			withdrawn = append(withdrawn, node)
		}
	}
	return fleet.FoldNames(withdrawn) + " | " + fleet.FoldNames(s.chooser.Excess())
}

func part(code string, class fleet.FaultClass) fleet.Fault {
	h := fleet.HardwareError{ID: "first." + code, Code: code, Class: class, Slot: code}
	return fleet.Fault{Kind: fleet.FaultHardware, Name: "the part", Reason: "is broken", Hardware: h}
}

func mount(path string) fleet.Fault {
	return fleet.Fault{Kind: fleet.FaultMount, Name: path, Reason: "not mounted"}
}

var (
	dimm, gpu = part("memory-uncorrected", fleet.ClassPerson), part("xid-79", fleet.ClassReboot)
	flapping  = part("link-flapping", fleet.ClassPerson)
	home      = mount("/home")
	unit      = fleet.Fault{Kind: fleet.FaultUnit, Name: "a.service", Reason: "failed"}
	port      = fleet.Fault{Kind: fleet.FaultInterface, Name: "eth1", Reason: "no carrier"}
)

func TestControllersChooseTheNodesToQuarantine(t *testing.T) {
	reports := func(n *fleet.Node) { n.OnFault = fleet.FaultsReport }
	for name, c := range map[string]struct {
		do   func(*site)
		want string
	}{
		"a fault for a person":    {func(s *site) { s.has("n7", dimm) }, "n7 | "},
		"a fault for a reboot":    {func(s *site) { s.has("n7", gpu) }, "n7 | "},
		"a mount":                 {func(s *site) { s.has("n7", unit, home) }, "n7 | "},
		"a unit and an interface": {func(s *site) { s.has("n7", unit, port) }, " | "},
		"a mount for a moment":    {func(s *site) { s.gets("n7", home); s.pass(50 * time.Second) }, " | "},
		"a fault that ends":       {func(s *site) { s.has("n7", home); s.gets("n7"); s.pass(time.Second) }, " | "},
		"on_fault report":         {func(s *site) { s.set("n7", reports); s.has("n7", dimm) }, " | "},
		"a maintenance frees a place": {func(s *site) {
			s.has("n[1-2]", dimm)
			start := fleet.Rollout{Purpose: fleet.PurposeMaintenanceStart, Waves: [][]string{{"n1"}}}
			start.Stages, start.Why, start.Timeout = []fleet.Stage{fleet.StageDrain}, "DIMM", time.Hour
			s.state = statetest.Apply(s.t, s.state, fleet.StartRollout{Rollout: start})
			s.pass(10 * time.Second)
		}, "n2 | "},
		"released by on_fault": {func(s *site) {
			s.has("n7", dimm)
			s.set("n7", reports)
			s.pass(time.Second)
		}, " | "},

		"a tenth":          {func(s *site) { s.has("n[10-21]", dimm) }, "n[10-19] | n[20-21]"},
		"a small profile":  {func(s *site) { s.has("n[1-3]", dimm) }, "n1 | n[2-3]"},
		"a nested profile": {func(s *site) { s.has("n[10-19]", dimm); s.has("n1", dimm) }, "n[10-19] | n1"},
		"no profile": {func(s *site) {
			s.set("n[7-8]", func(n *fleet.Node) { n.Profiles = nil })
			s.has("n[7-8]", gpu)
		}, "n7 | n8"},
		"hardware comes first": {func(s *site) { s.gets("n1", home); s.has("n2", gpu) }, "n2 | n1"},
		"the first one stays":  {func(s *site) { s.has("n3", home); s.has("n1", dimm) }, "n3 | n1"},
		"a place becomes free": {func(s *site) { s.has("n[1-2]", gpu); s.has("n1") }, "n2 | "},
		"another controller": {func(s *site) {
			s.has("n3", gpu)
			s.has("n1", gpu)
			s.restart()
			s.pass(time.Second)
		}, "n3 | n1"},
		"another one, later": {func(s *site) {
			s.has("n3", gpu)
			s.has("n1", gpu)
			s.restart()
			s.pass(time.Minute)
		}, "n3 | n1"},
		"during a reboot": {func(s *site) {
			s.has("n3", dimm)
			s.has("n1", dimm)
			s.reboots("n3")
		}, "n3 | n1"},
		"a reboot does not cure": {func(s *site) {
			s.has("n3", dimm)
			s.has("n1", dimm)
			s.reboots("n3")
			s.has("n3", dimm)
		}, "n3 | n1"},
		"a reboot cures": {func(s *site) {
			s.has("n3", gpu)
			s.has("n1", dimm)
			s.reboots("n3")
			s.has("n3")
		}, "n1 | "},

		"a few lose a mount":      {func(s *site) { s.has("n[10-16]", home) }, "n[10-16] | "},
		"many lose a mount":       {func(s *site) { s.has("n[10-17]", home) }, " | n[10-17]"},
		"much of a small profile": {func(s *site) { s.has("n[1-2]", home) }, " | n[1-2]"},
		"the others notice later": {func(s *site) { s.has("n10", home); s.has("n[11-30]", home) }, " | n[10-30]"},
		"different mounts": {func(s *site) {
			s.has("n[10-13]", home)
			s.has("n[14-17]", mount("/opt"))
		}, "n[10-17] | "},
		"one also loses a DIMM": {func(s *site) {
			s.gets("n[10-17]", home)
			s.has("n12", dimm, home)
		}, "n12 | n[10-11,13-17]"},
		"the last to remount": {func(s *site) { s.has("n[10-17]", home); s.has("n[10-16]") }, " | n17"},
		"one never remounts": {func(s *site) {
			s.has("n[10-17]", home)
			s.has("n[10-16]")
			s.pass(5 * time.Minute)
		}, "n17 | "},

		"old faults": {func(s *site) { s.hadBefore("n[1-3]", dimm, home); s.pass(2 * time.Minute) }, " | "},
		"old, after a reboot": {func(s *site) {
			s.hadBefore("n1", dimm, home)
			s.reboots("n1")
			s.has("n1", dimm, home)
		}, " | "},
		"old, and only stored": {func(s *site) {
			s.hadBefore("n1", dimm)
			s.forget()
			s.pass(2 * time.Minute)
		}, " | "},
		"an old and a new fault": {func(s *site) { s.hadBefore("n1", dimm); s.has("n1", dimm, gpu) }, "n1 | "},
		"an old mount fails anew": {func(s *site) {
			s.hadBefore("n1", home)
			s.has("n1")
			s.has("n1", home)
		}, "n1 | "},
		"during the upgrade": {func(s *site) {
			s.isOld = true
			s.has("n1", dimm)
			s.isOld = false
			s.pass(2 * time.Minute)
		}, " | "},
		"a link flaps": {func(s *site) { s.has("n1", flapping) }, "n1 | "},
		"an old agent's flaps": {func(s *site) {
			s.reports["n1"] = fleet.Report{BootID: "old"}
			s.has("n1", flapping)
		}, " | "},
		"an old agent's DIMM": {func(s *site) {
			s.reports["n1"] = fleet.Report{BootID: "old"}
			s.has("n1", dimm)
		}, "n1 | "},
	} {
		for _, format := range []int{18, fleet.Format} {
			s := newSite(t, format)
			if c.do(s); s.outcome() != c.want || s.state.Format() != format {
				t.Errorf("%s, at format %d: got %q at format %d, want %q", name, format, s.outcome(), s.state.Format(), c.want)
			}
		}
	}
}

func TestAQuarantineDrainsTheNodeAndStartsNoRepair(t *testing.T) {
	s := newSite(t, fleet.Format)
	s.set("n8", func(n *fleet.Node) { n.Scheduler = fleet.SchedulerSlurm })
	s.gets("n9")
	failing := s.reports["n9"]
	failing.Health.Failure, failing.Health.ByDefault = "health check disks fails", true
	s.reports["n9"] = failing
	s.has("n[7-9]", gpu)
	for node, want := range map[string]string{"n7": "wait-for-jobs", "n8": ""} {
		a, failure := s.answers[node], s.journal.Present(node).Health.Failure
		if a.Withdrawal == nil || a.Withdrawal.Drain != want || a.Drain != "" || !strings.HasPrefix(failure, gpu.String()) {
			t.Errorf("%s has the failure %q and the answer %+v, want the drain %q and no reboot", node, failure, a, want)
		}
	}
	nodes := s.summary()
	if got := nodes.States[nodestate.StateQuarantined]; got != 3 || nodes.ToDrain["n7"].Text != "" {
		t.Errorf("%d nodes are quarantined, and these are not drained: %v; want 3, and n7 drained", got, nodes.ToDrain)
	}
	if got := repair.Assess(s.state, nodes).Broken; len(got) != 1 || got["n9"] == "" {
		t.Errorf("these get repairs: %v; want only the node that fails a check", got)
	}
}

func TestABootingNodeIsHeldUntilItIsSoundOrSpared(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(*site)
		want bool
	}{
		"it has not compared": {func(s *site) { s.reboots("n1") }, true},
		"it is sound":         {func(s *site) { s.has("n1", unit) }, false},
		"it is undecided":     {func(s *site) { s.gets("n1", home); s.pass(time.Second) }, true},
		"it is quarantined":   {func(s *site) { s.has("n1", home) }, true},
		"it is spared":        {func(s *site) { s.gets("n[1-2]", home); s.pass(10 * time.Second) }, false},
		"its fault is old":    {func(s *site) { s.hadBefore("n1", home); s.pass(time.Second) }, false},
		"on_fault report": {func(s *site) {
			s.set("n1", func(n *fleet.Node) { n.OnFault = fleet.FaultsReport })
			s.reboots("n1")
		}, false},
	} {
		s := newSite(t, fleet.Format)
		if c.do(s); s.answers["n1"].Faults.Hold != c.want {
			t.Errorf("%s: want it held: %t", name, c.want)
		}
	}
}

// With on_fault quarantine, an agent quarantines its node for each fault that is enforced, and without a limit.
func TestAnUpgradeDoesNotEnforceFaultsThatNeverCounted(t *testing.T) {
	for name, c := range map[string]struct {
		storedSwitch bool
		old, now     []fleet.Fault
		want         bool
	}{
		"they counted":       {true, []fleet.Fault{dimm}, []fleet.Fault{dimm}, true},
		"they did not count": {false, []fleet.Fault{dimm}, []fleet.Fault{dimm}, false},
		"there is a new one": {false, []fleet.Fault{dimm}, []fleet.Fault{dimm, gpu}, true},
		"there are none":     {false, nil, nil, true},
	} {
		s := newSite(t, 18)
		settings := fleet.ClusterSettings{Services: fleet.Services{HardwareFaults: &c.storedSwitch}}
		s.state = statetest.Apply(t, s.state, fleet.Put(settings))
		s.set("n[1-3]", func(n *fleet.Node) { n.OnFault = fleet.FaultsQuarantine })
		s.hadBefore("n[1-3]", c.old...)
		s.has("n[1-3]", c.now...)
		if a := s.answers["n3"]; a.Faults.Enforced != c.want || !a.Health.Quarantine || s.outcome() != " | " {
			t.Errorf("%s: got %+v and %q, want the agent to decide, with enforced faults: %t", name, a, s.outcome(), c.want)
		}
	}
}

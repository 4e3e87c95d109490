package rollout

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// play runs a table of scenarios. Each row is "step, step => result", where the result is what inspect returns after
// those steps. A line that ends with a colon has the first steps of the indented rows below it, and a line that begins
// with => or | continues a row. In a result, | separates lines, * stands for any part of a line, and - for no lines.
func play(t *testing.T, inspect func(*scenario) []string, table string) {
	t.Helper()
	var shared string
	for line := range strings.Lines(regexp.MustCompile(`([^:])\n\t+(=>|\|)`).ReplaceAllString(table, "$1 $2")) {
		steps, want, isRow := strings.Cut(strings.TrimSpace(line), "=> ")
		switch {
		case steps == "" && !isRow, strings.HasPrefix(steps, "#"):
			continue
		case !isRow && strings.HasSuffix(steps, ":"):
			shared = strings.TrimSuffix(steps, ":") + ", "
			continue
		case strings.HasPrefix(line, "\t\t\t"):
			steps = shared + steps
		}
		t.Run("", func(t *testing.T) {
			t.Log(steps)
			s := newScenario(t)
			s.do(steps)
			got := cmp.Or(strings.Join(slices.DeleteFunc(inspect(s), func(l string) bool { return l == "" }), " | "), "-")
			pattern := strings.ReplaceAll(regexp.QuoteMeta(want), `\*`, `[^|]*`)
			if got != want && !regexp.MustCompile("^"+pattern+"$").MatchString(got) {
				t.Errorf("\ngot  %s\nwant %s", got, want)
			}
		})
	}
}

// A scenario is a site at which only its steps change anything. The nodes c1 to c3 of the profile compute, and s1 and
// s2 of storage, have been ready with debian:1 for an hour. debian:2 is staged.
type scenario struct {
	site
	current fleet.Rollout // the plan of the operation that steps and results are about
	request []string      // words for the function that inspects it

	answer   *power.Result // of all BMCs and agents; nil if they hang
	mute     map[string]bool
	offSince map[string]time.Time    // when mia has ordered a power-off
	earlier  map[string][]fleet.Boot // the latest first
	pending  map[string]map[string]string
	faults   map[string]string // of BMCs
}

func newScenario(t *testing.T) *scenario {
	s := &scenario{
		site:     site{t: t, runs: map[string]*Run{}},
		answer:   &power.Result{},
		mute:     map[string]bool{},
		offSince: map[string]time.Time{},
		earlier:  map[string][]fleet.Boot{},
		pending:  map[string]map[string]string{},
		faults:   map[string]string{},
	}
	s.Now, s.Latest, s.Broken = time.Now().UTC(), map[string]fleet.Boot{}, map[string]string{}
	s.Scheduled = scheduler.View{Nodes: map[string]scheduler.Node{}, Unknown: map[string]bool{}}
	s.Precedence = func(node string, at time.Time) observe.Precedence {
		off := s.offSince[node]
		return observe.Precedence{
			At: at, OffBy: reasonIf(off.After(at), "mia"), BootedSince: s.Latest[node].After(off),
			IsOff: !s.Latest[node].PoweredOff.IsZero(),
		}
	}
	s.BMCFault = func(n fleet.Node) string { return s.faults[n.Name] }
	s.Machines = func(node string) inventory.Machine {
		return inventory.Machine{BMC: inventory.Reading{Pending: s.pending[node]}}
	}
	s.Ran = func(node string) fleet.ImageRef { return s.Latest[node].Image }
	var nodes []fleet.Node
	for _, name := range allScenarioNodes() {
		n := fleet.Node{Name: name, Profiles: []string{map[byte]string{'c': "compute", 's': "storage"}[name[0]]}}
		n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: fleet.MAC{2, name[0], name[1]}}}
		n.BMC.Template = "bmc"
		nodes = append(nodes, n)
	}
	settings := fleet.Settings{Image: fleet.ImageRef{Name: "debian"}, Repair: new(true)}
	s.State = statetest.Cluster(t,
		fleet.Put(fleet.Profile{Name: "compute", Settings: settings}, fleet.Profile{Name: "storage", Settings: settings}),
		fleet.Put(nodes...), fleet.Put(fleet.ClusterSettings{Services: fleet.Services{BIOSWrite: new(true)}}))
	s.do("import, c[1-3] boots, s[1-2] boots, +1h")
	return s
}

func allScenarioNodes() []string { return []string{"c1", "c2", "c3", "s1", "s2"} }

// do takes some steps. A step about nodes begins with their names, unless it is about c1.
func (s *scenario) do(steps string) {
	for step := range strings.SplitSeq(steps, ", ") {
		words, nodes := strings.Fields(step), []string{"c1"}
		if len(words) == 0 {
			continue
		}
		if strings.ContainsAny(words[0][:1], "cs") && strings.ContainsAny(words[0], "123") {
			words, nodes = words[1:], s.expand(words[0])
		}
		for _, node := range nodes {
			verb, args := words[0], words[1:]
			if !s.changeBoot(node, verb, args) && !s.changeNode(node, verb, args) && !s.changeCluster(verb, args) &&
				!s.changeOperation(node, verb, args) {
				s.planKind(verb, args)
				s.do("start, turn, +1s")
			}
		}
	}
}

// changeBoot has the steps that change what controllers have observed of a node.
func (s *scenario) changeBoot(node, verb string, args []string) (known bool) {
	b := s.Latest[node]
	switch verb {
	case "boots": // what the state has for it, and is ready
		if b.Node != "" {
			s.earlier[node] = slices.Insert(s.earlier[node], 0, b)
		}
		b = fleet.Boot{Node: node, ID: s.Now.String(), MAC: fleet.MAC{2, node[0], node[1]}, LastSeen: s.Now}
		b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: s.Now}, {Phase: fleet.PhaseReady, At: s.Now}}
		b.Image, b.Config, b.Health.Parts = s.next(node, fleet.Target{}).Image, s.State.HeldAt(node), "parts"
		b.Files.System.Revision = cmp.Or(b.Config, s.State.LastEdit())
		b.UserProcesses = new(false)
		delete(s.Broken, node)
	case "at": // its boot has come only as far as a phase
		b.Phases = []fleet.PhaseEvent{{Phase: fleet.Phase(args[0]), At: b.Phases[0].At}}
	case "reports":
		s.decode(&b, args)
	case "health":
		s.decode(&b.Health, args)
	case "prefetch":
		s.decode(&b.Prefetch, args)
	case "refreshes":
		b.Files.Held = s.State.HeldAt(node)
	case "flashes":
		b.Health.Flash.ID = s.State.FlashOrderOf(b).ID
	case "quarantined":
		b.Health.Failure, s.Broken[node] = "no GPU", verb
	case "degraded":
		b.Faults = append(b.Faults, fleet.Fault{Kind: fleet.FaultMount, Name: "/home", Reason: "gone", Since: s.Now})
	case "dies":
		b.Lost, s.Broken[node], s.mute[node] = s.Now, "dead", true
	case "off":
		b.PoweredOff, b.PoweredOffBy, s.mute[node] = s.Now, "mia", true
	case "found-off": // by its BMC, and without an order
		b.PoweredOff, s.mute[node] = s.Now, true
	case "restarting":
		b.Restarting = true
	case "stopping":
		b.ShuttingDown = true
	case "unconfirmed":
		b.Unconfirmed = true
	default:
		return false
	}
	s.Latest[node], s.mute[node] = b, s.mute[node] && verb != "boots"
	return true
}

// changeNode has the other steps about one node.
func (s *scenario) changeNode(node, verb string, args []string) (known bool) {
	switch verb {
	case "set":
		n, _ := s.State.Node(node)
		s.decode(&n, args)
		s.apply(fleet.Put(n))
	case "slurm":
		s.do(node + " set scheduler=slurm")
	case "redfish":
		s.do(node + " set bmc.template= bmc.driver=redfish bmc.address=10.9.0." + node[1:])
	case "deleted":
		s.apply(fleet.Delete(fleet.ObjectNode, node))
	case "hold", "unhold":
		s.apply(fleet.HoldNodes{Names: []string{node}, Hold: verb == "hold"})
	case "wipe":
		s.apply(fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{{Node: node, Disks: []fleet.WipeDisk{{Serial: "A"}}}}})
	case "unwipe":
		s.apply(fleet.CancelWipe{Nodes: []string{node}})
	case "fetches":
		s.apply(fleet.StartPrefetch{Image: "debian", Versions: map[string]int{node: int(args[0][0] - '0')}})
	case "maintenance": // it is drained already
		current := s.current
		s.do(fmt.Sprintf("maintenance-start %s name=m-%[1]s, %[1]s in drain, %[1]s in done, finish", node))
		s.current = current
	case "unseen":
		delete(s.Latest, node)
	case "mute": // it sends no more reports
		s.mute[node] = true
	case "ordered-off":
		s.offSince[node] = s.Now
	case "bmc-fault":
		s.faults[node] = "no answer from its BMC; check it"
	case "pending":
		s.pending[node] = map[string]string{"NUMA": "Off"}
	case "seen": // by its scheduler
		var seen scheduler.Node
		s.decode(&seen, args)
		s.Scheduled.Nodes[node] = seen
	case "unknown": // to its scheduler
		s.Scheduled.Unknown[node] = true
	case "job": // it has one job, which ends after a time, is in a state, or is a pod; or it has none
		job, list := scheduler.Job{ID: node[1:], Owner: "mia", State: args[0], Pod: args[0] == "pod"}, scheduler.JobList{}
		if left, err := time.ParseDuration(args[0]); err == nil {
			job.State, job.Ends = "running", s.Now.Add(left)
		}
		if args[0] != "none" {
			list = scheduler.JobList{Jobs: []scheduler.Job{job}, JobCount: 1}
		}
		if s.Jobs == nil {
			s.Jobs = scheduler.NodeJobs{}
		}
		s.Jobs[node] = list
	case "blocked": // in its scheduler
		w := scheduler.Wait{Nodes: []string{node}}
		s.decode(&w, args)
		s.SchedulerWaits = append(s.SchedulerWaits, w)
	default:
		return false
	}
	return true
}

// changeCluster has the steps about the whole cluster. "+1m" lets time pass in which the leader has no turn.
func (s *scenario) changeCluster(verb string, args []string) (known bool) {
	switch verb {
	case "compute", "storage":
		p, _ := s.State.Profile(verb)
		s.decode(&p, args)
		s.apply(fleet.Put(p))
	case "cluster":
		var settings fleet.ClusterSettings
		s.decode(&settings, args)
		s.apply(fleet.Put(settings))
	case "staged": // a limit that holds nobody up, so that rollouts have stages
		s.do("storage rack_max_starting=9")
	case "edit": // a revision that changes no boot
		s.do(fmt.Sprint("s2 set comment=r", s.State.Revision()))
	case "forget": // all of the history
		s.do(strings.Repeat("edit, ", fleet.MaxHistory))
	case "old-format": // a first step: the log has no place for skips and their reasons
		was := s.State
		s.State = newRolloutLab(s.t, 1).state
		for p := range was.Profiles() {
			s.apply(fleet.Put(fleet.Profile{Name: p.Name, Settings: p.Settings}))
		}
		for n := range was.Nodes() {
			s.apply(fleet.Put(fleet.Node{Name: n.Name, Profiles: n.Profiles}))
		}
	case "disks":
		s.apply(fleet.EnableDisks{Enabled: true})
	case "overlay":
		o := fleet.Overlay{Name: args[0], Files: []fleet.OverlayFile{{Path: args[1], Type: "directory"}}}
		s.decode(&o, args[2:])
		s.apply(fleet.Put(o))
	case "import":
		_, v, _ := s.State.ImageVersion(fleet.ImageRef{Name: "debian"})
		s.decode(&v, args)
		s.apply(fleet.AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: []string{"head1"}})
	case "promote":
		s.apply(fleet.PromoteImage{Image: "debian", Version: int(args[0][0] - '0')})
	case "record":
		s.apply(fleet.RecordBurnIns{Results: BurnInResults(s.State, func(n string) fleet.Boot { return s.Latest[n] })})
	case "answer":
		s.answer = &power.Result{}
		s.decode(s.answer, args)
	case "hang":
		s.answer = nil
	case "scheduler-fails":
		s.Scheduled.Failures = map[fleet.Scheduler]string{fleet.SchedulerSlurm: "no slurmctld"}
	case "outbreak":
		s.Outbreak = "too many are broken"
	case "settling":
		s.Settling = true
	case "restore":
		must(s.t, s.restore())
	case "outage":
		s.Epoch += "next"
	case "ask":
		s.request = append(s.request, args...)
	default:
		d, err := time.ParseDuration(verb)
		if err != nil {
			return false
		}
		s.Now = s.Now.Add(d)
		s.Scheduled.At = s.Now
		for node, b := range s.Latest {
			if b.LastSeen = s.Now; !s.mute[node] {
				s.Latest[node] = b
			}
		}
	}
	return true
}

// changeOperation has the steps about the current operation. The name of a kind is a step too, which plans and starts
// an operation, and begins its first wave.
func (s *scenario) changeOperation(node, verb string, args []string) (known bool) {
	name := s.current.Name
	step := fleet.StepRollout{Name: name, After: s.State.LastStep()}
	switch verb {
	case "plan":
		s.planKind(args[0], args[1:])
	case "start":
		s.apply(fleet.StartRollout{Rollout: s.current})
		s.runs[name] = NewRun(s.Now.Add(-time.Hour))
	case "plan-outage":
		s.planOutage(args[0], args[1:])
	case "comes": // the time of that outage
		one, _ := s.State.Outage(name)
		s.do("+" + one.At.Sub(s.Now).String())
		s.apply(*s.NextOfOutage(one, Clocks{s.Now}))
		s.do("elect, turn")
	case "see":
		s.current, _ = Find(s.State, args[0])
	case "turn":
		nextTurn(s)
	case "after": // a turn before each of these times
		for _, d := range args {
			s.do("turn, +" + d)
		}
	case "elect":
		s.runs[name] = NewRun(s.Now)
		s.runs[name].TakeWave(false, s.Now)
	case "in": // this leader moves the node to a stage
		step.Stages = map[string]fleet.Stage{node: fleet.Stage(args[0])}
		step.Boots = map[string]string{node: reasonIf(step.Stages[node].Writes(), s.Latest[node].ID)}
		s.apply(step)
		s.runs[name].attempts[node] = &attempt{staged: true}
	case "failed":
		step.Failed = map[string]string{node: "broken"}
		s.apply(step)
	case "skipped", "taken": // by operation skip, or by another order
		s.apply(fleet.SkipNodes{Nodes: map[string][]string{name: {node}}, Reason: verb, Keep: verb == "skipped"})
	case "wave":
		step.Begin, step.Staged = s.one().Wave()+1, logsStages(s.State, s.one())
		s.apply(step)
		s.runs[name].TakeWave(true, s.Now)
	case "finish", "halt": // as its gate does
		step.State = map[string]fleet.RolloutState{"finish": fleet.RolloutDone, "halt": fleet.RolloutPaused}[verb]
		step.Reason = strings.Join(args, " ")
		s.apply(step)
	case "paused", "running", "aborted":
		s.apply(fleet.SetRollout{Name: name, State: fleet.RolloutState(verb), Force: true})
	default:
		return false
	}
	return true
}

// planKind plans an operation with the name of its kind and a timeout of ten minutes. args are its waves, by default
// c1, and fields as name=value. A rollout is of debian:2, and has the variants restart, revision, refresh and rollback.
func (s *scenario) planKind(kind string, args []string) {
	var waves [][]string
	for ; len(args) > 0 && !strings.Contains(args[0], "="); args = args[1:] {
		waves = append(waves, s.expand(args[0]))
	}
	if waves == nil {
		waves = [][]string{{"c1"}}
	}
	plan, err := s.plan("rollout", "")
	switch kind {
	case "restart":
		plan.Target = fleet.Target{}
	case "revision":
		plan.Target = fleet.Target{Config: s.State.LastEdit()}
	case "refresh":
		plan.Target, plan.Method = fleet.Target{Config: s.State.LastEdit()}, fleet.MethodRefresh
	case "rollback":
		plan.Undoes = slices.Repeat([]time.Time{s.Now.Add(-time.Minute)}, len(waves))
	default:
		plan, err = s.plan(kind, "", slices.Concat(waves...)...)
	}
	must(s.t, err)
	plan.Name, plan.Waves, plan.Timeout = kind, waves, 10*time.Minute
	s.decode(&plan, args)
	s.current = plan
}

// one returns the current operation, or its plan if it has not started.
func (s *scenario) one() fleet.Rollout {
	if one, started := s.State.Rollout(s.current.Name); started {
		return one
	}
	return s.current
}

func (s *scenario) view() RolloutView { return s.View(s.one()) }

func (s *scenario) expand(names string) []string {
	nodes, err := hostlist.Expand(names)
	must(s.t, err)
	return nodes
}

// decode sets fields by their names in JSON: "a.b=value", "list=x+y", or "flag" for true.
func (s *scenario) decode(into any, fields []string) {
	for _, field := range fields {
		path, value, hasValue := strings.Cut(field, "=")
		if d, err := time.ParseDuration(value); err == nil {
			value = fmt.Sprint(int64(d))
		} else if !hasValue {
			value = "true"
		}
		fits := func(text string) bool {
			for _, name := range slices.Backward(strings.Split(path, ".")) {
				text = fmt.Sprintf("{%q:%s}", name, text)
			}
			d := json.NewDecoder(strings.NewReader(text))
			d.DisallowUnknownFields()
			return d.Decode(into) == nil
		}
		if !fits(value) && !fits(`"`+value+`"`) && !fits(`["`+strings.ReplaceAll(value, "+", `","`)+`"]`) {
			s.t.Fatalf("%T cannot have %s", into, field)
		}
	}
}

// nextTurn gives the current operation a turn, and returns all that it does.
func nextTurn(s *scenario) (lines []string) {
	run := s.runs[s.current.Name]
	due := run.Next(s.one(), s.Cluster)
	due.Switch = maps.Collect(maps.All(due.Switch))
	due.Switch[power.Status] = due.Look
	for _, a := range slices.Sorted(maps.Keys(due.Switch)) {
		for _, node := range due.Switch[a] {
			onlyIfOn, restarts := due.OnlyIfOn[node]
			lines = append(lines, fmt.Sprint(a, " ", node, reasonIf(restarts && !onlyIfOn, " even if off")))
			if s.answer == nil {
				continue
			}
			if s.answer.Node = node; a == power.Status {
				run.Looked(*s.answer, s.Now)
			} else {
				run.Switched(a, *s.answer, s.Now)
			}
		}
	}
	lines = append(lines, labelled("wake", due.Wake), labelled("agent", due.PowerOff),
		labelled("going off", due.PoweringOff))
	if step := due.Step; step != nil {
		if s.apply(*step); step.Begin > 0 {
			run.TakeWave(true, s.Now)
		}
		for _, node := range allScenarioNodes() {
			stage, failure, why := step.Stages[node], step.Failed[node], step.LeftOut[node]
			lines = append(lines, reasonIf(stage != "" && stage != fleet.StageFailed, node+" to "+string(stage)),
				reasonIf(failure != "", node+" fails: "+failure), reasonIf(why != "", node+" left out: "+why))
		}
		lines = append(lines, labelled("give", step.Give), reasonIf(step.Begin > 0, fmt.Sprint("wave ", step.Begin)),
			string(step.State)+reasonIf(step.Reason != "", ": "+step.Reason))
	}
	return append(lines, reasonIf(s.one().Obstacle != "", "obstacle: "+s.one().Obstacle))
}

// labelled returns a line with some nodes, or "" if there are none.
func labelled(label string, nodes []string) string {
	return reasonIf(len(nodes) > 0, label+" "+strings.Join(nodes, " "))
}

// printed returns a line for each value.
func printed(values ...any) (lines []string) {
	for _, v := range values {
		lines = append(lines, fmt.Sprint(v))
	}
	return lines
}

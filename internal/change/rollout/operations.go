package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file plans the operations that a person starts, other than rollouts.

// An OperationRequest describes such an operation.
type OperationRequest struct {
	Purpose fleet.Purpose `json:"purpose"`          // any but repair
	Select  string        `json:"select,omitempty"` // nodes, as in package selection; none to stop or start the cluster

	// Power is reboot, cycle or reset for a reboot, and soft or off for a power-off. The first is the default. With
	// off, the start of a maintenance shuts its nodes down.
	Power power.Action `json:"power,omitempty"`

	Reason  string    `json:"reason,omitempty"`   // of a maintenance
	Until   time.Time `json:"until,omitzero"`     // when a maintenance is meant to end
	BurnIn  bool      `json:"burn_in,omitempty"`  // the end of a maintenance includes a burn-in
	NoDrain bool      `json:"no_drain,omitempty"` // the stop of the cluster does not wait for jobs

	NoReboot bool `json:"no_reboot,omitempty"` // a maintenance ends at once, and its nodes are not checked
	NoPower  bool `json:"no_power,omitempty"`  // the start of the cluster only ends its stop

	fleet.Schedule // of a maintenance or a stop

	Message string `json:"-"` // of the change, which a stop of the cluster keeps as its reason

	WaveSize int           `json:"wave_size,omitempty"`  // of a burn-in; default: a quarter of its nodes
	Timeout  time.Duration `json:"timeout_ns,omitempty"` // of each stage of a node, apart from its jobs and its burn-in
}

// DefaultStopTimeout is how long a machine has to shut down before its power is cut.
const DefaultStopTimeout = 10 * time.Minute

// stages returns the program of the operation.
func (q OperationRequest) stages() ([]fleet.Stage, error) {
	if program := q.kind().program; program != nil && program(q) != nil {
		return program(q), nil
	}
	return nil, fmt.Errorf("%w operation: there is none with the purpose %.40q and the power action %.20q",
		fleet.ErrInvalid, string(q.Purpose), string(q.Power))
}

// check refuses the fields that the purpose of q would ignore.
func (q OperationRequest) check() error {
	kind := q.kind()
	takes := func(name string) bool { return slices.Contains(strings.Fields(kind.options), name) }
	for _, f := range []struct {
		name      string
		set, fits bool
	}{
		{"select", q.Select != "", !kind.IsClusterWide},
		{"reason", q.Reason != "", takes("reason")},
		{"until", !q.Until.IsZero(), takes("until")},
		{"time or deadline", q.Schedule != fleet.Schedule{}, takes("schedule")},
		{"burn_in", q.BurnIn, takes("burn_in")},
		{"no_reboot", q.NoReboot, takes("no_reboot")},
		{"no_power", q.NoPower, takes("no_power")},
		{"no_drain", q.NoDrain, takes("no_drain")},
		{"wave_size", q.WaveSize != 0, takes("wave_size") && q.WaveSize > 0},
	} {
		if f.set && !f.fits {
			return fmt.Errorf("%w %s of an operation with the purpose %s", fleet.ErrInvalid, f.name, q.Purpose)
		}
	}
	if q.BurnIn && q.NoReboot {
		return fmt.Errorf("%w end of a maintenance: a burn-in needs a reboot; leave out --burn-in or --no-reboot",
			fleet.ErrInvalid)
	}
	return nil
}

// Confirmed returns q with the nodes of its plan. While a person reads that, a selection may come to stand for others.
func (q OperationRequest) Confirmed(plan fleet.Rollout) OperationRequest {
	if !q.kind().IsClusterWide {
		q.Select = hostlist.Fold(slices.Concat(plan.Waves...))
	}
	return q
}

// Command returns the command that makes a valid request, for a shell.
func (q OperationRequest) Command() string {
	args := q.kind().command(q)
	add := func(given bool, words ...string) {
		if given {
			args = append(args, words...)
		}
	}
	add(!q.At.IsZero(), "--at", q.At.Format(time.RFC3339))
	add(q.Deadline != 0, "--deadline", q.Deadline.String())
	add(q.EndJobs, "--end-jobs")
	add(!q.Until.IsZero(), "--until", q.Until.Format(time.RFC3339))
	add(q.BurnIn, "--burn-in")
	add(q.NoDrain, "--no-drain")
	add(q.NoPower, "--no-power")
	add(q.NoReboot, "--no-reboot")
	add(q.WaveSize != 0, "--wave", strconv.Itoa(q.WaveSize))
	add(q.Timeout != 0, "--stage-timeout", q.Timeout.String())
	return phrase.Command(args...)
}

// PlanOperation returns the operation that a request asks for, without a name, and warnings about it. selectNodes
// returns the names that a selection stands for.
func (c Cluster) PlanOperation(
	q OperationRequest, selectNodes func(string) ([]string, error),
) (plan fleet.Rollout, warnings []string, err error) {
	plan = fleet.Rollout{Purpose: q.Purpose, Why: q.Reason, Until: q.Until, Timeout: cmp.Or(q.Timeout, DefaultTimeout)}
	plan.Schedule = q.Schedule
	if plan.Stages, err = q.stages(); err != nil {
		return plan, nil, err
	}
	if err := q.check(); err != nil {
		return plan, nil, err
	}
	if stops(plan) {
		plan.Timeout = cmp.Or(q.Timeout, DefaultStopTimeout)
	}
	nodes, warnings, err := c.nodesOf(q, selectNodes)
	if err := cmp.Or(err, c.checkDeadline(plan, nodes)); err != nil {
		return plan, nil, err
	}
	plan.Waves, plan.MaxFailures = [][]string{c.byUrgency(nodes)}, len(nodes)
	kind := q.kind()
	if kind.IsClusterWide {
		plan.Epoch = c.Epoch
	}
	if kind.plan != nil {
		err = kind.plan(c, q, &plan, nodes)
	}
	return plan, slices.Concat(warnings, c.operationWarnings(plan, nodes), c.PendingBIOS(plan), c.Undrainable(plan)), err
}

// nodesOf returns the nodes of a request, and warnings about those that it leaves out.
func (c Cluster) nodesOf(
	q OperationRequest, selectNodes func(string) ([]string, error),
) (nodes, warnings []string, err error) {
	kind := q.kind()
	if kind.IsClusterWide {
		nodes, err = kind.nodes(c, q)
	} else {
		nodes, err = c.existing(selectNodes(q.Select))
	}
	if err != nil {
		return nil, nil, err
	}
	slices.SortFunc(nodes, hostlist.Compare)
	if stages, _ := q.stages(); slices.ContainsFunc(stages, fleet.Stage.Boots) &&
		!kind.avoidsMaintenance && !kind.ownsMaintenance {
		spared := powerplan.SpareMaintenance(c.State, q.Select, nodes)
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return spared.LeftOut[node] != "" })
		warnings = spared.Warnings
	}
	resolve, left := c.State.Resolver(), map[string][]string{}
	nodes = slices.DeleteFunc(nodes, func(name string) bool {
		n, _ := resolve(name)
		why := c.whyOmitted(q, n)
		if why != "" {
			left[why] = append(left[why], name)
		}
		return why != ""
	})
	for _, why := range slices.Sorted(maps.Keys(left)) {
		warnings = append(warnings, fleet.FoldNames(left[why])+": left out; "+why)
	}
	if len(nodes) == 0 {
		_, stopped := c.State.Stopped()
		return nil, nil, fmt.Errorf("%w operation: it would have no nodes: %s%s",
			fleet.ErrInvalid, cmp.Or(phrase.List(warnings, len(warnings)), "none ran, or there are none"),
			reasonIf(stopped && kind.IsClusterWide, "; to end the stop of the cluster: samara cluster start --no-power"))
	}
	return nodes, warnings, nil
}

// whyOmitted returns why the plan of a request leaves out a resolved node, or "".
func (c Cluster) whyOmitted(q OperationRequest, n fleet.Node) string {
	stages, _ := q.stages()
	switch kind := q.kind(); {
	case n.Name == "":
		return "deleted or renamed since the stop"
	case q.NoPower:
		return ""
	case n.BootsLocally() && kind.restarts(stages):
		return bootsOwnDisk + "; to restart them: samara power soft NODES --drain, and then samara power on NODES --wait"
	case !q.NoReboot && !n.BootsLocally() && !c.State.Netboots(n):
		return "another server boots them"
	case kind.avoidsMaintenance && c.State.InMaintenance(n.Name):
		return "in maintenance"
	case kind.omit != nil:
		return kind.omit(c, n)
	}
	return ""
}

// reasonIf returns a reason if it applies, and else "".
func reasonIf(applies bool, reason string) string {
	if applies {
		return reason
	}
	return ""
}

func hasBMC(n fleet.Node) bool { return n.BMC.Address.IsValid() || n.BMC.Template != "" }

// byUrgency returns nodes in the order in which they are to take free places. That order ends soonest if it begins with
// the nodes that others wait for, and then with the racks that have the most rounds ahead of them.
func (c Cluster) byUrgency(nodes []string) []string {
	l := c.limits()
	chains := map[*group]int{} // by profile: the longest chain of profiles that wait for it
	var chainOf func(m *member) int
	chainOf = func(m *member) (longest int) {
		for _, p := range m.profiles {
			if _, known := chains[p]; !known && p.dependents != nil {
				chains[p] = 1
				for _, dependent := range p.dependents.members {
					chains[p] = max(chains[p], 1+chainOf(dependent))
				}
			}
			longest = max(longest, chains[p])
		}
		return longest
	}
	type urgency struct {
		chain  int
		rounds float64
	}
	urgencies, behind := map[string]urgency{}, map[*group]int{}
	for _, node := range slices.Backward(nodes) {
		m := cmp.Or(l.nodes[node], &member{}) // another server may boot it
		u := urgency{chain: chainOf(m)}
		if m.rack != nil && m.rack.limit > 0 {
			behind[m.rack]++
			u.rounds = float64(behind[m.rack]) / float64(m.rack.limit)
		}
		urgencies[node] = u
	}
	return slices.SortedStableFunc(slices.Values(nodes), func(a, b string) int {
		x, y := urgencies[a], urgencies[b]
		return cmp.Or(cmp.Compare(y.chain, x.chain), cmp.Compare(y.rounds, x.rounds))
	})
}

// checkBudgets refuses to take more nodes of a profile out of service than its budget, since they would stay out and
// the operation could never end.
func (c Cluster) checkBudgets(_ OperationRequest, _ *fleet.Rollout, nodes []string) error {
	l := c.limits()
	for _, p := range l.profilesOf(nodes) {
		inService := l.inService(p, nodes)
		if p.limit > 0 && len(inService) > p.limit {
			return fmt.Errorf("%w selection: profile %s may have %s down at once, and %s would stay down; "+
				"select fewer, or raise the budget: samara profile set %[2]s --max-down %[5]d", fleet.ErrInvalid,
				p.name, phrase.Count(p.limit, "node"), fleet.FoldNames(inService), len(inService)+p.count(isDown))
		}
	}
	return nil
}

// operationWarnings returns what a plan cannot do for some of its nodes, or may do to them.
func (c Cluster) operationWarnings(plan fleet.Rollout, nodes []string) (warnings []string) {
	drains := slices.Contains(plan.Stages, fleet.StageDrain)
	switches := slices.ContainsFunc(plan.Stages, func(s fleet.Stage) bool {
		return s.Stops() || s.Boots() && s != fleet.StageReboot
	})
	var dead, unreachable []string
	for n := range nodestate.Resolve(c.State, nodes) {
		switch b := c.Latest[n.Name]; {
		case !drains || c.State.InMaintenance(n.Name):
		case !c.lacksDrain(n) && (nodestate.MayHaveJobs(b) || nodestate.IsComingUp(b)) &&
			b.IsSilent(c.Now) && b.PoweredOff.IsZero():
			dead = append(dead, n.Name)
		}
		if switches && !hasBMC(n) && (n.BMC.Driver != fleet.BMCWakeOnLAN || plan.Stages[0] != fleet.StageStart) {
			unreachable = append(unreachable, n.Name)
		}
	}
	warnings = append(warnings, lineAbout(dead, "shown as dead, so they need no drain; "+
		"if they are only cut off from the network, their jobs may be lost"+
		reasonIf(boots(plan), "; if they are off, this switches them on"))...)
	warnings = append(warnings, lineAbout(unreachable, "no BMC address, so they cannot be switched"+byAgents(plan))...)
	if switches {
		warnings = append(warnings, c.warnOfBMCFaults(plan, nodes)...)
	}
	warnings = append(warnings, c.warnOfLocalBoots(plan, nodes)...)
	if slices.ContainsFunc(plan.Stages, func(s fleet.Stage) bool { return s.Stops() || s.Restarts() }) {
		warnings = append(warnings, c.warnOfBrokenUpdates(nodes)...)
	}
	kind := KindOf(plan)
	if kind.warn != nil && boots(plan) {
		warnings = append(warnings, kind.warn(c, nodes)...)
	}
	if kind.ownsMaintenance && kind.alwaysDrains {
		warnings = append(warnings, c.warnOfOtherMaintenances(nodes)...)
	}
	if plan.EndJobs {
		warnings = append(warnings, "at the deadline, a job that has one of these nodes ends on all its nodes")
	}
	switch _, endsStop := c.EndOfStop(plan); {
	case !plan.At.IsZero():
		warnings = append(warnings, c.warnOfOutage(plan, nodes)...)
	case kind.IsClusterWide:
	case kind.alwaysDrains || stops(plan):
		warnings = append(warnings, c.warnOfOverruled(nodes)...)
	case endsStop:
		warnings = append(warnings, "this starts all nodes that ran before the stop of the cluster, and so ends it")
	default:
		warnings = slices.Concat(warnings, c.warnOfStop(), c.warnOfPowerOffs(nodes))
	}
	return warnings
}

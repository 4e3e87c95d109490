package monitor

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/change/repair"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/explain"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Check is the whole cluster at one time, with its problems.
type Check struct {
	problem.Result
	Facts      problem.Facts // what the problems follow from
	Nodes      nodestate.Observations
	Operations rollout.Cluster
}

// Problems checks the cluster in a state. It waits a few seconds at most for the files of nodes to be checked.
func (v *View) Problems(ctx context.Context, state fleet.State) Check {
	c := v.gather(state, v.survey(ctx, state))
	c.Result = v.problems.Check(c.Facts)
	return c
}

// gather returns a Check without its Result.
func (v *View) gather(state fleet.State, survey problem.Survey) Check {
	nodes := v.Nodes(state)
	summary, operations := nodes.Sum(state.Nodes()), v.OperationsWith(state, nodes.Latest())
	if rollout.NeedsAssessment(state) {
		operations.Assessment = repair.Assess(state, summary)
	}
	facts := v.facts(state, summary, func() rollout.Cluster { return operations })
	facts.Survey = survey
	return Check{Facts: facts, Nodes: nodes, Operations: operations}
}

// facts returns what the checks look at, without a survey. It calls operations for each one that runs.
func (v *View) facts(state fleet.State, nodes nodestate.Summary, operations func() rollout.Cluster) problem.Facts {
	f := problem.Facts{Now: v.from.Now(), State: state, Nodes: nodes, BannedPeers: read(v.from.BannedPeers)}
	if v.from.Controllers != nil {
		f.Self, f.Controllers = v.from.Controllers()
	}
	f.Unknown, f.Schedulers = v.UnknownMachines(), read(v.from.Schedulers)
	f.BMCFaults, f.Unquarantined = v.from.Inventory.BMCFaults(), v.Quarantines.Excess()
	f.Self.Loaders = v.missingLoaders(state, nodes.SecureBoot)
	f.Self.Revoked, f.Self.Modules = v.secureBootObstacles(state, nodes.SecureBoot)
	f.ImageSecrets = v.publishedSecrets(state)
	if v.from.Notifier != nil {
		f.Webhooks = v.from.Notifier.Failing(state)
	}
	for _, r := range outage.WithOperations(state) {
		if r.State == fleet.RolloutRunning || r.State == fleet.RolloutScheduled && !f.Now.Before(r.At) {
			f.Rollouts = append(f.Rollouts, operations().View(r))
		}
	}
	return f
}

// ImageSecrets returns the cache of the secrets in images.
func (v *View) ImageSecrets() *secretscan.Cache { return v.from.Secrets }

// publishedSecrets returns the secrets in images. It waits for the disk no longer than missingLoaders does.
func (v *View) publishedSecrets(state fleet.State) map[fleet.ImageRef][]secretscan.Secret {
	ctx, cancel := context.WithTimeout(context.Background(), loadersWait)
	defer cancel()
	return v.from.Secrets.Published(ctx, state)
}

// loadersWait bounds how long a check of the cluster waits for the disk to find loaders.
const loadersWait = 2 * time.Second

// missingLoaders returns why this controller has no loaders for some of the images that nodes boot with secure_boot.
func (v *View) missingLoaders(state fleet.State, images map[fleet.ImageRef][]string) map[fleet.ImageRef]error {
	if v.from.Chains == nil || len(images) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), loadersWait)
	defer cancel()
	missing := map[fleet.ImageRef]error{}
	for image := range images {
		_, version, err := state.ImageVersion(image)
		if err != nil {
			continue // that is a problem of its own
		}
		if err := v.from.Chains.Lacks(ctx, image.Name, version); err != nil {
			missing[image] = err
		}
	}
	return missing
}

// secureBootObstacles returns the nodes whose next loaders are revoked, and those with untrusted modules.
func (v *View) secureBootObstacles(
	state fleet.State, images map[fleet.ImageRef][]string,
) (revoked, modules []secureboot.Obstacle) {
	if v.from.Chains == nil || len(images) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), loadersWait)
	defer cancel()
	nodes := slices.Concat(slices.Collect(maps.Values(images))...)
	slices.Sort(nodes)
	moves := secureboot.Change{Before: state, After: state, Nodes: nodes, Boots: v.Boots, All: true}.Moves()
	revoked = v.from.Chains.Revoked(ctx, moves)
	// A later check has the modules that are still being read, and an unreadable image is a problem of its own.
	modules, _ = v.from.Chains.UntrustedModules(ctx, moves)
	return revoked, modules
}

// survey returns what is wrong with the values and the files of all nodes. It waits a few seconds at most for files.
func (v *View) survey(ctx context.Context, state fleet.State) problem.Survey {
	find := func() problem.Stored { return problem.FindStored(state, state.ResolveAll()) }
	survey := problem.Survey{Stored: v.stored.Get(state.LastChange(), find), Current: true}
	if v.from.Files != nil {
		survey.Files, survey.Current = v.from.Files.Findings(ctx)
	}
	return survey
}

// How often Run checks the cluster. Each check looks at all nodes, so the interval grows with their number.
const (
	minMonitorInterval     = 2 * time.Second
	monitorIntervalPerNode = time.Millisecond
	surveyAfter            = time.Minute // without a change; until then, only a request starts a survey
)

// Run records in a log when nodes and problems come and go, and feeds the notifier, until ctx ends.
func (v *View) Run(ctx context.Context, log *events.Log) error {
	for cursor := (events.Cursor{}); ctx.Err() == nil; v.Step(ctx, log) {
		interval := max(minMonitorInterval, time.Duration(v.from.State().CountNodes())*monitorIntervalPerNode)
		pause, cancel := context.WithTimeout(ctx, interval)
		for pause.Err() == nil {
			var news []events.Event
			news, cursor = log.After(pause, cursor)
			v.Learn(news, log.Controller)
		}
		cancel()
	}
	return nil
}

// Learn takes note of new events in the log of the controller self. It must have had all of them before each Step.
func (v *View) Learn(news []events.Event, self string) {
	for _, e := range news {
		v.problems.Learn(e, self)
	}
}

// Step checks the cluster once, records the events that are due, and passes the problems to the notifier.
func (v *View) Step(ctx context.Context, log *events.Log) {
	state := v.from.State()
	v.Quarantines.Update(state, v.Broken(), v.from.Now())
	if state.LastChange() != v.lastChange {
		v.lastChange, v.changedAt = state.LastChange(), v.from.Now()
	}
	var survey problem.Survey
	if v.stored.Has(state.LastChange()) || v.from.Now().Sub(v.changedAt) > surveyAfter {
		survey = v.survey(ctx, state)
	}
	if ctx.Err() != nil {
		return
	}
	c := v.gather(state, survey)
	c.Facts.Crashes = v.Crashes()
	for _, e := range v.problems.Events(c.Facts, c.Nodes.Presences(state.Nodes())) {
		log.Record(e)
	}
	if v.from.Notifier != nil {
		v.from.Notifier.Observe(&v.problems, c.Facts)
	}
}

// Explain returns how a node would boot now, and its problems. With secrets, the reasons may reveal some.
func (v *View) Explain(ctx context.Context, state fleet.State, node string, secrets bool) (explain.Explanation, error) {
	n, err := explain.Resolve(state, node)
	if err != nil {
		return explain.Explanation{}, err
	}
	failures, observed := v.fileFailures(ctx, n.Name), v.Node(state, n)
	e, err := explain.Node(ctx, state, n, explain.Facts{
		Now:          v.from.Now(),
		Addresses:    read(v.from.Addresses),
		Disks:        v.Disks(),
		Chains:       v.from.Chains,
		Files:        failures,
		View:         observed.View(n),
		Boot:         v.Present(n.Name),
		ReadsSecrets: secrets,
	})
	if err != nil {
		return e, err
	}
	alone := slices.Values([]fleet.Node{n})
	observed.FabricFails = v.problems.HasFound(problem.CodeFabricFailing, n.Name)
	summary := observed.Sum(alone)
	if v.problems.HasFound(problem.CodeNodesDown, n.Name) {
		summary.MarkDiedWithOthers()
	}
	facts := v.facts(state, summary, sync.OnceValue(func() rollout.Cluster { return v.Operations(state) }))
	facts.Survey = problem.Survey{Stored: problem.FindStored(state, alone), Files: overlay.Findings(failures)}
	found, q := v.problems.Date(problem.Check(facts), facts.Now), problem.Query{Node: n.Name, Secrets: secrets}
	e.Problems = found.Problems(q)
	q.Silenced = true
	e.Problems = append(e.Problems, found.Problems(q)...)
	return e, nil
}

// fileFailures returns what is wrong with the files of a node.
func (v *View) fileFailures(ctx context.Context, node string) []*overlay.Failure {
	if v.from.Files == nil {
		return nil
	}
	failures, err := v.from.Files.CheckNode(ctx, node)
	if err != nil {
		return []*overlay.Failure{{Node: node, Reason: "its files cannot be checked: " + err.Error()}}
	}
	return failures
}

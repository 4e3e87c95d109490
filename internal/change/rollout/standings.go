package rollout

import (
	"cmp"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file counts what uses the budgets and the pace: all operations together, and what nodes do by themselves.

// A standing is a set of things that are true of a node, and that limits count.
type standing uint16

const (
	isDown      standing = 1 << iota // it is not ready, or is out of service
	isStopped                        // it is down, and does not even run, or may stop at any moment
	isMissing                        // it is not ready, and no maintenance explains that
	isServing                        // it is ready, and no operation is about to end that
	isExpected                       // an operation boots it, or is about to switch it on
	isBooting                        // an operation boots it, and it has not come as far as its burn-in
	isStarting                       // its machine is between power-on and the end of its init
	isOverdue                        // its report is late, or it was told to stop: it counts as down, and may still run
	isRepairing                      // a repair restarts it
)

// A member is a node that controllers boot, or that boots its own disk.
type member struct {
	name     string
	profiles []*group
	awaits   []*group
	rack     *group // nil if it has none
	standing standing
	holder   string // the operation in which it is under way
	starter  string // a running operation that is to switch it on, if it has no holder
	kexec    *bool  // its setting
	hasAgent bool   // that can be asked to reboot it
}

// A group is the nodes of a profile, a rack or the cluster.
type group struct {
	name       string
	members    []*member
	limit      int // the budget of a profile, or the pace of a rack or the cluster; 0: none
	counts     map[standing]int
	dependents *group // of a profile: the nodes that wait for it; nil if none does
}

func (g *group) add(m *member) { g.members = append(g.members, m) }

// count returns how many members have one standing.
func (g *group) count(s standing) int {
	n, known := g.counts[s]
	if !known {
		for _, m := range g.members {
			if m.standing&s != 0 {
				n++
			}
		}
		g.counts[s] = n
	}
	return n
}

// countBeside is count without one of the members.
func (g *group) countBeside(m *member, s standing) int {
	if m.standing&s != 0 {
		return g.count(s) - 1
	}
	return g.count(s)
}

func newGroup(name string) *group { return &group{name: name, counts: map[standing]int{}} }

// limits are the budgets, the order and the pace of a cluster, and what uses them now.
type limits struct {
	Cluster
	nodes    map[string]*member
	profiles map[string]*group
	racks    map[string]*group
	all      *group
	stop     string // see runningStop
	resolve  func(string) (fleet.Node, bool)

	running map[runningKey][]*member // see stillRunning
}

type runningKey struct {
	operation  string
	dependents *group
}

func (c Cluster) limits() *limits {
	l := &limits{
		Cluster: c, nodes: map[string]*member{}, profiles: map[string]*group{}, racks: map[string]*group{},
		all: newGroup(""), resolve: c.State.Resolver(), running: map[runningKey][]*member{},
	}
	l.all.limit, l.stop = c.State.Limits().MaxStarting, runningStop(c.State)
	for p := range c.State.Profiles() {
		l.profiles[p.Name] = newGroup(p.Name)
	}
	for n := range c.State.ResolveAll() {
		if c.State.Netboots(n) || n.BootsLocally() { // nothing is known about the others
			l.addNode(n)
		}
	}
	for p := range c.State.Profiles() {
		l.profiles[p.Name].limit, _ = p.Budget(len(l.profiles[p.Name].members))
	}
	for one := range c.State.Operations() {
		if !one.State.Ended() {
			l.addOperation(one)
		}
	}
	for _, m := range l.all.members {
		if m.starter != "" && m.holder == "" { // its holder may wait for the nodes that would wait for it
			m.standing |= isExpected
		}
	}
	return l
}

func (l *limits) addNode(n fleet.Node) {
	m := &member{name: n.Name, standing: l.observed(n.Name), kexec: n.Kexec}
	m.hasAgent = nodestate.HasAgent(l.Latest[n.Name], l.Now)
	l.nodes[n.Name] = m
	l.all.add(m)
	for _, name := range l.State.ProfileOrder(n.Profiles) {
		if !nodestate.LacksReadyPort(n) { // otherwise it would count as down for ever
			m.profiles = append(m.profiles, l.profiles[name])
			l.profiles[name].add(m)
		}
	}
	for _, name := range l.State.Awaits(n) {
		p := l.profiles[name]
		if p.dependents == nil {
			p.dependents = newGroup(name)
		}
		m.awaits = append(m.awaits, p)
		p.dependents.add(m)
	}
	if n.Rack == "" {
		return
	}
	if l.racks[n.Rack] == nil {
		l.racks[n.Rack] = newGroup(n.Rack)
	}
	m.rack = l.racks[n.Rack]
	m.rack.add(m)
	if pace := n.RackMaxStarting; pace > 0 && (m.rack.limit == 0 || pace < m.rack.limit) {
		m.rack.limit = pace
	}
}

// observed returns the standing of a node apart from the stages of operations.
func (l *limits) observed(node string) (s standing) {
	b := l.Latest[node]
	switch {
	case nodestate.IsUp(b, l.Now) && (l.Now.Sub(b.LastSeen) > fleet.ReportsWithin || b.ShuttingDown):
		s = isDown | isMissing | isStopped | isOverdue
	case b.IsReady(l.Now) && !b.Draining:
		s = isServing
	case nodestate.IsUp(b, l.Now):
		s = isDown | isMissing
	case nodestate.IsOnItsWay(b, l.Now):
		s = isDown | isMissing | isStopped | isStarting
	default:
		s = isDown | isMissing | isStopped
	}
	switch m, ok := l.State.Maintenance(node); {
	case !ok:
	case m.Stage == fleet.StageWaiting:
		s &^= isMissing
	case m.Stage == fleet.StageDrain:
		s = s&^isMissing | isDown
	default:
		s = s&isStarting | isDown | isStopped
	}
	return s
}

func (l *limits) addOperation(one fleet.Rollout) {
	starts := one.State == fleet.RolloutRunning && slices.Contains(one.Program(), fleet.StageStart)
	for i, wave := range one.Waves {
		for _, node := range wave {
			m, b := l.nodes[node], l.Latest[node]
			switch p, staged := one.Progress[node]; {
			case m == nil:
			case p.Stage == fleet.StageStart: // an earlier report may be the last one before it lost its power
				l.hold(m, one, p.Stage, b.LastSeen.After(p.Since) && !b.ShuttingDown)
			case p.Stage.UnderWay():
				l.hold(m, one, p.Stage, l.State.Updated(one, i, b))
			case starts && !p.Stage.Ended() && m.standing&isServing == 0:
				m.starter = one.Name
			case !staged && i == one.Wave()-1 && l.rebootsImplicitly(one, node):
				l.hold(m, one, fleet.StageReboot, false)
			}
		}
	}
}

// rebootsImplicitly reports whether a node of the present wave that has stageImplicit is still to reboot.
func (l *limits) rebootsImplicitly(one fleet.Rollout, node string) bool {
	if one.State != fleet.RolloutRunning || one.Method == fleet.MethodRefresh || one.Failed[node] != "" {
		return false
	}
	n, _ := l.resolve(node)
	b, wave := l.Latest[node], one.Wave()-1
	return isOnInWave(one, wave, b, l.Now) && !l.State.Updated(one, wave, b) && !l.State.LeavesOut(one, n)
}

// limitedAs returns the stage whose limits a node must respect in a stage.
func limitedAs(stage fleet.Stage) fleet.Stage { return cmp.Or(ruleOf(stage).reserves, stage) }

// hold counts a node as being in a stage of an operation. isNew is whether its present boot is the one that the stage
// wants.
func (l *limits) hold(m *member, one fleet.Rollout, stage fleet.Stage, isNew bool) {
	if later := limitedAs(stage); later != stage {
		stage, isNew = later, false
	}
	b, was := l.Latest[m.name], m.standing
	m.holder = one.Name
	m.standing |= isDown
	hasBooted, isReady := isNew && nodestate.IsUp(b, l.Now), isNew && b.IsReady(l.Now)
	if stage.Stops() || stage.Boots() && !isReady {
		m.standing = m.standing&^isServing | isStopped | isMissing
	}
	if stage.Boots() && m.standing&isMissing != 0 {
		m.standing |= isExpected
		if !isNew || b.Health.BurnIn.Running == "" {
			m.standing |= isBooting
		}
	}
	if m.usesFirmware(one, stage) && !hasBooted {
		m.standing |= isStarting
	}
	if l.isStuckInFlash(one, m.name) { // it uses the budget, but nobody waits for its boot
		m.standing &^= isExpected | isBooting | isStarting
	}
	if stage.Restarts() && KindOf(one).automatic {
		m.standing |= isRepairing
	}
	l.recount(m, was)
}

// recount updates the counts of the groups of a node whose standing has changed.
func (l *limits) recount(m *member, was standing) {
	groups := append([]*group{l.all, m.rack}, m.profiles...)
	for _, p := range m.awaits {
		groups = append(groups, p.dependents)
	}
	for _, g := range groups {
		if g == nil {
			continue
		}
		for s := range g.counts {
			if was&s != 0 {
				g.counts[s]--
			}
			if m.standing&s != 0 {
				g.counts[s]++
			}
		}
	}
}

// usesFirmware reports whether a stage starts the node's machine, and not only its kernel or its user space.
func (m *member) usesFirmware(one fleet.Rollout, stage fleet.Stage) bool {
	if stage != fleet.StageReboot || !m.hasAgent {
		return stage.Boots()
	}
	n := fleet.Node{Settings: fleet.Settings{Kexec: m.kexec}}
	return one.Method != fleet.MethodSoftReboot && !one.Method.UsesKexec(n)
}

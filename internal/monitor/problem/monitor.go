package problem

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A Monitor knows since when problems exist, and makes the events of problems and nodes that come and go. The log of
// events is its memory, so that both outlast a restart and a change of the leader. The zero value is ready. Its methods
// are safe for concurrent use.
type Monitor struct {
	mu    sync.Mutex
	found map[key]time.Time // when this process first found each present problem
	begun map[key]beginning // problems with a beginning that no event has ended
	nodes map[string]nodestate.Presence

	crashes map[string]time.Time // by node, the time of its last event with events.CodeCrash

	ran map[string]bool // by node, whether its last event shows it ready or booting; deleted nodes stay

	previous map[key]bool // the problems of the last call of Events
	alarmed  bool         // this controller has recorded no-leader since it was last cut off
}

// A beginning is the events by which a problem has begun. Controllers that do not see each other may each record one.
type beginning struct {
	at     time.Time // of the first
	events []events.ID
}

// Learn takes note of an event, of any controller. self is the id of this one.
func (m *Monitor) Learn(e events.Event, self string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.begun == nil {
		m.begun, m.nodes = map[key]beginning{}, map[string]nodestate.Presence{}
		m.crashes, m.ran = map[string]time.Time{}, map[string]bool{}
	}
	switch {
	case e.Kind == events.KindNode:
		for _, name := range e.Nodes.Names() {
			m.nodes[name] = nodestate.Presence{State: e.Code, Since: e.Time}
			m.ran[name] = e.Code != nodestate.StateSilent
		}
	case e.Kind == events.KindReboot && e.Code == events.CodeCrash:
		for _, name := range e.Nodes.Names() {
			m.crashes[name] = e.Time
		}
	case e.Kind == events.KindProblem && (e.Controller == self || Code(e.Code).scope() != onSelf):
		isEnded := endedBy(e)
		for _, f := range (finding{key: key{code: Code(e.Code), subject: e.Subject}}).of(e.Nodes.Names()) {
			b := m.begun[f.key]
			if e.Outcome == events.Ended {
				b.events = slices.DeleteFunc(b.events, isEnded)
			} else {
				b = beginning{cmp.Or(b.at, e.Time), append(b.events, e.ID)}
			}
			if m.begun[f.key] = b; len(b.events) == 0 {
				delete(m.begun, f.key)
			}
		}
	}
}

// endedBy returns the test for the beginnings that an event ends. Its Data is a cursor after those that its controller
// knew, so an end that arrives late leaves a newer beginning alone. An end of an earlier release ends all.
func endedBy(e events.Event) func(events.ID) bool {
	known, _ := events.ParseCursor(e.Data) // empty after an error
	return func(id events.ID) bool { return len(known) == 0 || id.Seq <= known[id.Origin] }
}

// kindsByCode returns all kinds. Callers must not change the map.
var kindsByCode = sync.OnceValue(func() map[Code]Kind {
	all := map[Code]Kind{}
	for _, k := range Kinds() {
		all[k.Code] = k
	}
	return all
})

func (c Code) scope() scope { return kindsByCode()[c].scope }

// hides reports whether facts cannot show that a problem of this scope has begun or ended.
func (s scope) hides(k key, facts Facts) bool {
	if s == byProbe {
		return !facts.isProbed(k)
	}
	if s == byScheduler {
		return !facts.isAnswered(k)
	}
	if s != byAnswer {
		// Without its key, a controller renders no files.
		return s == bySurvey && (!facts.Survey.Current || facts.Self.Authority != nil)
	}
	return slices.ContainsFunc(facts.Controllers, func(c Controller) bool {
		ownBlobs := k.code == "blobs-missing" && c.ID == facts.Self.ID && c.BlobsMissing > 0 // see anyBlobsMissing
		return c.ID == k.subject && (!c.Alive || ownBlobs)
	})
}

// Check runs all checks on the facts of all nodes, and gives each problem the time at which it began.
func (m *Monitor) Check(facts Facts) Result {
	r := Check(facts)
	found := make(map[key]time.Time, len(r.findings))
	m.mu.Lock()
	for k, at := range m.found {
		if k.code.scope().hides(k, facts) {
			found[k] = at
		}
	}
	for _, f := range r.findings {
		found[f.key] = cmp.Or(m.found[f.key], facts.Now)
	}
	m.found = found
	m.mu.Unlock()
	return m.Date(r, facts.Now)
}

// HasFound reports whether the last check has found a node in a problem. That is for the problems of many nodes, which
// the facts of one node cannot show.
func (m *Monitor) HasFound(code Code, node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, found := m.found[key{code: code, node: node}]
	return found
}

// RanLast reports whether a node was ready or booting at its last event. Nothing else is known of a deleted node.
func (m *Monitor) RanLast(node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ran[node]
}

// Date gives the problems of a result the time at which they began, and now to those that m does not know.
func (m *Monitor) Date(r Result, now time.Time) Result {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, f := range r.findings {
		since := cmp.Or(f.since, m.begun[f.key].at)
		if since.IsZero() || since.Sub(now) > fleet.MaxClockSkew { // the latter is from a clock that was ahead
			since = cmp.Or(m.found[f.key], now)
		}
		r.findings[i].since = since
	}
	return r
}

// Events returns the events that are due. It is to be called at intervals: a problem begins or ends once two calls
// agree on it. One controller has the events of the whole cluster, and each has those that only it can find.
func (m *Monitor) Events(facts Facts, nodes iter.Seq2[string, nodestate.Presence]) []events.Event {
	r, mine, forAll := m.Check(facts), records(facts), recordsForAll(facts)
	m.mu.Lock()
	defer m.mu.Unlock()
	present := make(map[key]bool, len(r.findings))
	var began, ended []finding
	for _, f := range r.findings {
		if facts.Nodes.Restarted[f.node] && slices.Contains(deaths(), f.code) && m.hasRecordedDeath(f.node) {
			continue // Its events stay as they are, or the last nodes of a rack to come back would each get some.
		}
		present[f.key] = true
		if _, has := m.begun[f.key]; !has && m.previous[f.key] && mine(f.key) {
			f.since, f.secret = m.found[f.key], ""
			began = append(began, f)
		}
	}
	began = m.withoutRecentDeaths(began, facts)
	// If a leader has ended no-leader, it knows better than a controller that is cut off.
	cutOff, noLeader := IsCutOff(facts.Self.Leader, facts.Controllers), key{code: codeNoLeader}
	if m.alarmed && cutOff {
		began = slices.DeleteFunc(began, func(f finding) bool { return f.key == noLeader })
	}
	m.alarmed = cutOff && (m.alarmed || present[noLeader] && m.previous[noLeader] && mine(noLeader))
	known := events.Cursor{}
	for k, b := range m.begun {
		unobserved := k.code.scope() == byNode && facts.Nodes.Unobserved[k.node] && !isLeftBehind(k, present)
		if k.code == codeProbesUnsent { // only a probe that is sent shows that it has ended
			unobserved = facts.Self.Starting || facts.Nodes.Unobserved[k.node]
		}
		if !present[k] && m.previous != nil && !m.previous[k] && mine(k) && !unobserved {
			ended = append(ended, finding{key: k, since: facts.Now})
			for _, id := range b.events {
				known[id.Origin] = max(known[id.Origin], id.Seq)
			}
		}
	}
	slices.SortFunc(ended, func(a, b finding) int {
		return cmp.Or(cmp.Compare(a.code, b.code), cmp.Compare(a.subject, b.subject))
	})
	m.previous = present
	due := problemEvents(ended, events.Ended)
	for i := range due {
		due[i].Data = known.String()
	}
	due = append(due, problemEvents(began, events.Began)...)
	if forAll {
		due = slices.Concat(due, m.crashEvents(facts), m.nodeEvents(facts, nodes))
	}
	return slices.DeleteFunc(due, func(e events.Event) bool {
		return !receivesAll(facts) && e.Kind == events.KindNode && e.Code == nodestate.StateSilent
	})
}

// deaths returns the problems of a node that has died.
func deaths() []Code { return []Code{CodeNodesDown, CodeNodeSilent, CodeNodePanicked} }

// hasRecordedDeath reports whether one of those has begun for a node. The caller holds m.mu.
func (m *Monitor) hasRecordedDeath(node string) bool {
	return slices.ContainsFunc(deaths(), func(c Code) bool {
		_, has := m.begun[key{code: c, node: node}]
		return has
	})
}

// isLeftBehind reports whether a node of nodes-down is still dead while so many others are back that it has only its
// own problem now.
func isLeftBehind(k key, present map[key]bool) bool {
	has := func(code Code) bool { return present[key{code: code, node: k.node}] }
	return k.code == CodeNodesDown && (has(CodeNodeSilent) || has(CodeNodePanicked))
}

// deathSpread is the longest time between finding the first and the last of nodes that have died at the same moment.
const deathSpread = 15 * time.Second

// withoutRecentDeaths returns the findings that are to begin, without the deaths that more nodes may yet turn out to
// share. Those of nodes-down begin together. The caller holds m.mu.
func (m *Monitor) withoutRecentDeaths(began []finding, facts Facts) []finding {
	isRecent := func(f finding) bool { return facts.Now.Sub(m.found[f.key]) < deathSpread }
	complete := slices.ContainsFunc(began, func(f finding) bool { return f.code == CodeNodesDown && !isRecent(f) })
	return slices.DeleteFunc(began, func(f finding) bool {
		return f.code == CodeNodesDown && !complete || f.code == CodeNodeSilent && facts.Nodes.Overdue > 0 && isRecent(f)
	})
}

// records returns a function that reports whether this controller decides that a problem has begun or ended.
func records(f Facts) func(key) bool {
	forAll, cutOff := recordsForAll(f), IsCutOff(f.Self.Leader, f.Controllers)
	return func(k key) bool {
		kind, known := kindsByCode()[k.code] // a later release may have more kinds
		s := kind.scope
		switch {
		case k.code == codeNoCertificates:
			return k.subject == f.Self.ID
		case !known || s == onSelf:
			return known
		case cutOff && s != byAnswer && k.code != codeNoLeader: // it would undo the events of a leader elsewhere
			return false
		}
		return forAll && !s.hides(k, f) && (receivesAll(f) || k.node == "")
	}
}

// receivesAll reports whether this controller has the reports of all nodes. Without a leader it may be the one that is
// cut off, and nodes report to the others.
func receivesAll(f Facts) bool { return f.Self.Leader != "" }

// recordsForAll reports whether this controller records the events of the whole cluster: the leader does, and without
// a quorum the first controller that is alive. While it sees a quorum, others may have a leader that it cannot reach.
func recordsForAll(f Facts) bool {
	if f.Self.Leader != "" {
		return f.Self.Leader == f.Self.ID
	}
	var q Quorum
	first := f.Self.ID
	for _, c := range f.Controllers {
		if q.Add(c.Voter, c.Alive, c.Suspended != ""); c.Alive {
			first = min(first, c.ID)
		}
	}
	return q.Tolerates() < 0 && first == f.Self.ID
}

// problemEvents returns an event for each group of findings. Findings without a node get one of their own, since Learn
// takes an event with nodes for those of its nodes alone.
func problemEvents(findings []finding, outcome events.Outcome) (all []events.Event) {
	hasNode := func(f finding) bool { return f.node != "" }
	without := slices.DeleteFunc(slices.Clone(findings), hasNode)
	with := slices.DeleteFunc(findings, func(f finding) bool { return !hasNode(f) })
	for _, p := range slices.Concat(describe(without), describe(with)) {
		text := string(p.Code) + " " + string(outcome)
		if detail := cmp.Or(p.What, p.Subject); detail != "" {
			text += ": " + detail
		}
		all = append(all, events.Event{
			Time:    p.Since,
			Kind:    events.KindProblem,
			Nodes:   events.Fold(p.Nodes),
			Text:    text,
			Code:    string(p.Code),
			Subject: p.Subject,
			Outcome: outcome,
		})
	}
	return all
}

// crashEvents returns an event for the nodes that have booted again after a crash, which may have been too quick for a
// problem. A node gets none once it is recorded as ready, since that would read as a second crash. The caller holds
// m.mu.
func (m *Monitor) crashEvents(facts Facts) []events.Event {
	var names []string
	for name, booted := range facts.Crashes {
		was, isKnown := m.nodes[name] // a node that was just renamed is unknown, and has its event already
		isBack := was.State == nodestate.StateReady && was.Since.After(booted)
		recorded := m.crashes[name] // it is in the future if a clock was ahead
		isRecorded := booted.Sub(recorded) <= fleet.MaxClockSkew && recorded.Sub(facts.Now) <= fleet.MaxClockSkew
		if isKnown && !isBack && !isRecorded && !facts.State.InMaintenance(name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []events.Event{{
		Time:  facts.Now,
		Kind:  events.KindReboot,
		Nodes: events.Fold(names),
		Text:  "booted after a crash, a reset or a loss of power",
		Code:  events.CodeCrash,
	}}
}

// nodeEvents returns an event for all nodes that have come into the same state. The caller holds m.mu.
func (m *Monitor) nodeEvents(facts Facts, nodes iter.Seq2[string, nodestate.Presence]) (all []events.Event) {
	changed := map[nodestate.Presence][]string{}
	for name, is := range nodes {
		was := m.nodes[name]
		bootedAgain := is.State == nodestate.StateReady && is.Since.Sub(was.Since) > fleet.MaxClockSkew
		if is.State != was.State || bootedAgain {
			is.Since = time.Time{}
			changed[is] = append(changed[is], name)
		}
	}
	maps.DeleteFunc(m.nodes, func(name string, _ nodestate.Presence) bool {
		_, exists := facts.State.Node(name)
		return !exists
	})
	for is, names := range changed {
		text := is.State
		if !is.Image.IsZero() {
			text += " with " + is.Image.String()
		}
		if is.Down != "" {
			text = is.Down
		}
		e := events.Event{Time: facts.Now, Kind: events.KindNode, Nodes: events.Fold(names), Text: text, Code: is.State}
		all = append(all, e)
	}
	slices.SortFunc(all, func(a, b events.Event) int { return cmp.Compare(a.Text, b.Text) })
	return all
}

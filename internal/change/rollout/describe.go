package rollout

// This file has the words for rollouts, which the command line prints and the API serves.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Description is a rollout in words. Names of nodes are cut as by fleet.FoldNames, and lists are never nil.
// Texts may quote users and nodes, and are not escaped.
type Description struct {
	Name    string    `json:"name"`
	State   string    `json:"state"` // a fleet.RolloutState, or "planned"
	Target  string    `json:"target"`
	Purpose string    `json:"purpose,omitempty"` // empty for a rollout
	Author  string    `json:"author"`
	Started time.Time `json:"started,omitzero"`
	At      time.Time `json:"at,omitzero"` // see outage.PlannedFor
	Summary string    `json:"summary"`     // Progress, in which the nodes of a rollout are "ready" and not "done"

	// Progress is one line, without the name.
	Progress string `json:"progress"`

	Nodes  int `json:"nodes"`
	Ready  int `json:"ready"`
	Failed int `json:"failed"`

	Facts    []RolloutFact   `json:"facts"`
	Forecast []RolloutFact   `json:"forecast,omitempty"` // what nodes will fetch, and what rules out a soft reboot
	Waves    []WaveRow       `json:"waves"`
	Notes    []string        `json:"notes"`    // what nodes wait for, which are off, and what an abort did
	Warnings []string        `json:"warnings"` // why it is blocked or paused, and why nodes failed
	Actions  []RolloutAction `json:"actions"`  // those that fit its state

	// Only a plan has the question that a person answers before it starts, the command that starts it, and the request
	// to send after that answer: see RolloutRequest.Confirmed.
	Question string          `json:"question,omitempty"`
	Command  string          `json:"command,omitempty"`
	Request  *RolloutRequest `json:"request,omitempty"`

	Operation *OperationRequest `json:"operation,omitempty"` // in place of Request, if it has a Purpose
}

// A RolloutFact is one property of an operation, such as its method, its gate or a peak load.
type RolloutFact struct {
	Name string `json:"name"` // such as method, gate, limit or stages; in a forecast, fetch or note
	Text string `json:"text"`
}

// A WaveRow is one wave of a Description.
type WaveRow struct {
	Number int    `json:"number"` // from 1
	Nodes  string `json:"nodes"`
	Count  int    `json:"count"`
	Ready  int    `json:"ready"`
	Failed int    `json:"failed"`
	State  string `json:"state"` // waits, skipped, left out, or a fleet.RolloutState
}

// A RolloutAction is a change of a rollout's state that a user can make.
type RolloutAction struct {
	Verb    string             `json:"verb"`  // pause, resume or abort
	State   fleet.RolloutState `json:"state"` // to ask for
	Command string             `json:"command"`
	Role    fleet.UserRole     `json:"role"` // the least that may do it
}

// maxGroups bounds the lines about groups of nodes in a Description: each node may fail for a reason of its own.
const maxGroups = 10

// Describe returns a rollout in words, without Command and Request: they need the request.
func Describe(v RolloutView) Description {
	d := Description{
		Name:     v.Name,
		State:    v.stateText(),
		Target:   v.Describe(),
		Purpose:  string(v.Purpose),
		Author:   v.Author,
		Started:  v.Started,
		At:       outage.PlannedFor(v.Rollout),
		Summary:  v.summary("ready"),
		Progress: v.Summary(),
		Nodes:    v.CountNodes(),
		Ready:    v.CountReady(),
		Failed:   len(v.Failed),
		Facts:    v.facts(),
		Forecast: v.forecast(),
		Waves:    v.waveRows(),
		Notes:    append([]string{}, v.notes()...),
		Warnings: append([]string{}, v.warnings()...),
		Actions:  v.actions(),
	}
	if v.State == "" {
		d.Question = v.question()
	}
	return d
}

// Command returns the command that makes this request, for a shell. why may be empty.
func (q RolloutRequest) Command(why string) string {
	args := []string{"rollout", "start"}
	switch {
	case !q.Image.IsZero():
		args = append(args, q.Image.String())
	case q.Revision != "":
		args = append(args, "--revision", q.Revision)
	case q.BIOS:
		args = append(args, "--bios")
	case q.Firmware != "":
		args = append(args, "--firmware", q.Firmware)
	default:
		args = append(args, "--reboot")
	}
	args = append(args, q.Select)
	add := func(given bool, words ...string) {
		if given {
			args = append(args, words...)
		}
	}
	add(q.Name != "", "--name", q.Name)
	add(q.Method != "", "--method", string(q.Method))
	add(q.Canaries != "", "--canaries", q.Canaries)
	add(q.GroupBy != "", "--group-by", q.GroupBy)
	add(q.WaveSize != 0, "--wave", strconv.Itoa(q.WaveSize))
	add(q.MaxFailures != "" && (q.MaxFailures != DefaultMaxFailures || q.IsUpdate()), "--max-failures", q.MaxFailures)
	for _, name := range q.Only {
		args = append(args, "--only", name)
	}
	add(len(q.SuccessStatuses) > 0, "--success-status", q.joinStatuses(","))
	add(q.Timeout != 0 && q.Timeout != DefaultTimeout, "--timeout", q.Timeout.String())
	add(q.Rollback, "--rollback")
	add(q.NoPrefetch, "--no-prefetch")
	add(q.Promote, "--promote")
	add(why != "", "--message", why)
	return phrase.Command(args...)
}

// Nodes returns the nodes of all waves.
func (v RolloutView) Nodes() []string { return slices.Concat(v.Waves...) }

// CountNodes returns the number of nodes in all waves.
func (v RolloutView) CountNodes() (n int) {
	for _, wave := range v.Waves {
		n += len(wave)
	}
	return n
}

// CountReached returns the number of nodes whose wave has begun, and that it has not left without its target.
func (v RolloutView) CountReached() (n int) {
	for _, wave := range v.Waves[:v.Wave()] {
		n += len(wave)
	}
	if v.Target == (fleet.Target{}) { // it has nothing for the next boot
		return n - len(v.Skipped) - len(v.Off)
	}
	return n - len(v.Lacking)
}

// CountReady returns the number of nodes that are done.
func (v RolloutView) CountReady() (n int) {
	for _, ready := range v.Ready {
		n += ready
	}
	return n
}

func (v RolloutView) stateText() string { return cmp.Or(string(v.State), "planned") }

// intoTarget returns " into debian:5", or "" for a rollout that only reboots nodes.
func (v RolloutView) intoTarget() string {
	if v.Target == (fleet.Target{}) {
		return ""
	}
	return " into " + v.Describe()
}

// Summary returns "running, wave 2 of 4, 3 of 40 nodes done, 1 failed, about 12 min left".
func (v RolloutView) Summary() string { return v.summary("done") }

// summary is Summary with another word for the nodes that are up with the target.
func (v RolloutView) summary(finished string) string {
	if !KindOf(v.Rollout).IsRollout {
		return v.operationSummary()
	}
	if len(v.Waves) == 0 && v.Update != nil {
		return "nothing to do: all these nodes have the " + v.Describe() + " of their baselines"
	}
	if len(v.Waves) == 0 && v.Config != 0 {
		return "nothing to do: none of these nodes is held at another revision, or needs a reboot for " + v.Describe() +
			"; those that are off get it when they boot"
	}
	if len(v.Waves) == 0 {
		return "nothing to do: all these nodes run " + v.Describe() + " already"
	}
	text := fmt.Sprintf("%s, wave %d of %d, %d of %s %s",
		v.stateText(), v.Wave(), len(v.Waves), v.CountReady(), phrase.Count(v.CountNodes(), "node"), finished)
	add := func(n int, what string) {
		if n > 0 {
			text += fmt.Sprintf(", %d %s", n, what)
		}
	}
	add(len(v.Failed), "failed")
	add(len(v.Awaited), "waiting for the image")
	add(len(v.Unseen), "unseen")
	add(len(v.Silent), "silent")
	add(len(v.InMaintenance), "in maintenance")
	add(len(v.Lacking), "without "+v.Describe())
	reached, explained := v.CountReached(), v.CountReady()+len(v.Failed)+len(v.Off)+len(v.Busy)
	if v.State.Ended() && !v.Frozen && reached > explained {
		text += "; it had reached " + phrase.Count(reached, "node") + " when it ended"
	}
	if v.State == fleet.RolloutDone && !v.Image.IsZero() && len(v.Off) == v.CountNodes() {
		text += "; all are off, and boot " + v.Describe() + " when they are switched on"
	}
	return text + v.estimate()
}

func (v RolloutView) facts() []RolloutFact {
	if len(v.Waves) == 0 {
		return []RolloutFact{}
	}
	if !KindOf(v.Rollout).IsRollout {
		return append(v.operationFacts(), v.limitFacts()...)
	}
	then := "pause"
	if v.Rollback != (fleet.Target{}) {
		then = "return to " + v.Rollback.Describe()
	} else if v.RollsBack() {
		then = "restore the earlier settings"
	}
	facts := []RolloutFact{
		{"method", cmp.Or(string(v.Method), "kexec where it is set, else reboot")},
		{"gate", fmt.Sprintf("ready within %s; %s if more than %d fail", v.Timeout, then, v.MaxFailures)},
	}
	if v.Update != nil {
		when := fmt.Sprintf("if more than %d fail", v.MaxFailures)
		if v.MaxFailures == 0 {
			when = "at the first failure"
		}
		facts[1].Text = fmt.Sprint("ready with these changes within ", v.Timeout)
		if v.MaxFailures < v.CountNodes() {
			facts[1].Text += "; " + then + " " + when
		}
		facts = append(v.updateFacts(), facts...)
	}
	for _, text := range v.Moves {
		facts = append(facts, RolloutFact{"move", text})
	}
	if v.Promote {
		facts = append(facts, RolloutFact{"finish", "promote " + v.Image.String() + ", and remove the pins"})
	}
	if p := v.Peak; p.Egress > 0 {
		facts = append(facts, RolloutFact{"egress", "up to " + phrase.Size(p.Egress) + " from controllers in one wave"})
	}
	if p := v.Peak; p.Rack != "" {
		text := fmt.Sprintf("up to %s of one rack (%s) in one wave", phrase.Count(p.RackNodes, "node"), p.Rack)
		if p.RackWatts > 0 {
			text += fmt.Sprintf(", %.1f kW", float64(p.RackWatts)/1000)
		}
		facts = append(facts, RolloutFact{"power", text})
	}
	return append(facts, v.limitFacts()...)
}

func (v RolloutView) forecast() (facts []RolloutFact) {
	var downloads []string
	for _, d := range v.Downloads {
		downloads = append(downloads, d.String())
	}
	for _, text := range v.cut(downloads) {
		facts = append(facts, RolloutFact{"fetch", text})
	}
	for _, o := range v.Obstacles[:min(len(v.Obstacles), maxGroups)] {
		facts = append(facts, RolloutFact{"note", o.String()})
	}
	return facts
}

func (v RolloutView) waveRows() []WaveRow {
	off := setOf(v.Off)
	rows := make([]WaveRow, len(v.Waves))
	for i, wave := range v.Waves {
		row := WaveRow{Number: i + 1, Nodes: fleet.FoldNames(wave), Count: len(wave), Ready: v.Ready[i], State: "waits"}
		for _, node := range wave {
			if v.Failed[node] != "" {
				row.Failed++
			}
		}
		switch over := row.Number < v.Wave() || v.State == fleet.RolloutDone; {
		case over && len(wave) > 0 && !slices.ContainsFunc(wave, func(node string) bool { return !off[node] }):
			row.State = "skipped"
		case over:
			row.State = "done"
		case row.Number == v.Wave():
			row.State = string(v.State)
		case v.State.Ended():
			row.State = "left out"
		}
		rows[i] = row
	}
	return rows
}

func (v RolloutView) actions() []RolloutAction {
	action := func(verb string, state fleet.RolloutState) RolloutAction {
		return RolloutAction{verb, state, phrase.Command(v.Noun(), verb, v.Name), KindOf(v.Rollout).Role}
	}
	switch v.State {
	case fleet.RolloutRunning, fleet.RolloutScheduled:
		return []RolloutAction{action("pause", fleet.RolloutPaused), action("abort", fleet.RolloutAborted)}
	case fleet.RolloutPaused:
		return []RolloutAction{action("resume", fleet.RolloutRunning), action("abort", fleet.RolloutAborted)}
	default:
		return []RolloutAction{}
	}
}

func (v RolloutView) notes() []string {
	var prefetch []string
	for _, g := range v.Prefetching {
		line := fmt.Sprintf("%s: prefetch of %s: %s, %s", fleet.FoldNames(g.Nodes), g.Image, g.State, g.Detail())
		prefetch = append(prefetch, strings.TrimSuffix(line, ", "))
	}
	return slices.Concat(v.cut(prefetch), v.WaitLines(), v.OffLines(fleet.FoldNames), v.AbortLines(fleet.FoldNames),
		v.PinLines())
}

func (v RolloutView) warnings() []string {
	lines := slices.Concat(v.WarningLines(), v.ReasonLines(), v.cut(v.FailureLines()))
	for i, line := range lines { // earlier releases have stored the text of nodes as it came
		lines[i] = phrase.Blank(line, "")
	}
	return lines
}

// cut returns the first maxGroups lines, and one that counts the others.
func (v RolloutView) cut(lines []string) []string {
	if len(lines) <= maxGroups {
		return lines
	}
	more := phrase.Count(len(lines)-maxGroups, "more group")
	return append(lines[:maxGroups],
		fmt.Sprintf("and %s of nodes; samara %s status %s shows all", more, v.Noun(), v.Name))
}

// Detail returns "in RAM, 40%": where a group of nodes keeps the image, how much it has, and why it has no more.
func (g PrefetchGroup) Detail() string {
	var details []string
	if g.Store != "" && g.State != PrefetchFailed {
		details = append(details, map[fleet.PrefetchStore]string{
			fleet.PrefetchToCache: "in the cache", fleet.PrefetchToRAM: "in RAM",
		}[g.Store])
	}
	if done, total := g.Progress(); (g.State == PrefetchFetching || g.State == PrefetchStalled) && total > 0 {
		details = append(details, fmt.Sprintf("%d%%", done*100/total))
	}
	if g.Reason != "" {
		details = append(details, g.Reason)
	}
	return strings.Join(details, ", ")
}

// WaitLines returns which nodes wait for the image, which for the end of their jobs, and which for something else.
func (v RolloutView) WaitLines() (lines []string) {
	lines = lineAbout(v.Awaited, "they keep taking jobs until they have the image")
	lines = append(lines, lineAbout(v.Busy, "jobs run there; they reboot when the jobs have ended")...)
	for _, w := range v.Waits {
		lines = append(lines, "waiting for "+fleet.FoldNames(w.Nodes)+": "+w.Reason)
	}
	return slices.Concat(lines, v.JobLines(), v.SkipLines())
}

// SkipLines returns which nodes the operation has left out, and why.
func (v RolloutView) SkipLines() (lines []string) {
	explained := setOf(v.InMaintenance)
	for _, o := range v.Omitted {
		lines = append(lines, fleet.FoldNames(o.Nodes)+": left out; "+o.Reason)
		maps.Copy(explained, setOf(o.Nodes))
	}
	isOther := func(node string) bool { return !explained[node] }
	return append(lines, warnOf(v.Skipped, isOther, "skipped; "+v.whySkipped())...)
}

// OffLines returns a line for each state of the nodes that are off, and for those that are in maintenance or lack the
// target. fold formats their names.
func (v RolloutView) OffLines(fold func([]string) string) (lines []string) {
	var then, next string // for the nodes that are off, and for those in maintenance
	switch {
	case v.State == fleet.RolloutAborted:
	case v.Target == fleet.Target{}:
		then = "; they are not rebooted"
		next = then
	case v.State == fleet.RolloutDone:
		then = "; they boot" + v.intoTarget() + " when they are switched on"
		next = "; their next boot has " + v.Describe()
	default:
		then = "; they stay off, and get " + v.Describe() + " with their wave"
		next = "; they are not rebooted, and their wave sets their next boot once the canaries have passed"
	}
	if len(v.Unseen) > 0 {
		lines = append(lines, "unseen  "+fold(v.Unseen)+": off or never booted"+then)
	}
	if len(v.Silent) > 0 {
		lines = append(lines, "silent  "+fold(v.Silent)+": off or crashed"+then)
	}
	if len(v.InMaintenance) > 0 {
		lines = append(lines, fold(v.InMaintenance)+": in maintenance"+next)
	}
	if len(v.Lacking) > 0 {
		lines = append(lines, fold(v.Lacking)+": did not get "+v.Describe()+
			"; another rollout can give it to those that still exist")
	}
	if len(lines) == 0 && len(v.Off) > 0 { // an earlier release does not distinguish them
		lines = append(lines, "unseen or silent  "+fold(v.Off)+then)
	}
	return lines
}

// AbortLines returns what an abort did to nodes. fold formats their names.
func (v RolloutView) AbortLines(fold func([]string) string) (lines []string) {
	a := v.Abort
	if a == nil {
		return nil
	}
	target := a.Target.Describe()
	for _, r := range a.Returned {
		to := cmp.Or(r.To.Describe(), "no image")
		lines = append(lines, fmt.Sprintf("%s: never ran %s; returned to %s", fold(r.Nodes), target, to))
	}
	if len(a.Kept) > 0 {
		lines = append(lines, fmt.Sprintf("%s: stay on %s, which they have run", fold(a.Kept), target))
	}
	if len(a.Untried) > 0 {
		why := "it is their version without the rollout too, or their earlier one is gone; give them another image"
		if a.Target.Config != 0 {
			why = "they were not held at another revision that the history has; correct the configuration"
		}
		nodes := fold(a.Untried)
		lines = append(lines, fmt.Sprintf("warning: %s never ran %s and still get it: %s", nodes, target, why))
	}
	if len(a.Undrained) > 0 {
		lines = append(lines, fold(a.Undrained)+": not drained by the time of the abort, and no longer in maintenance")
	}
	return lines
}

// WarningLines returns why a rollout is blocked, and its other warnings.
func (v RolloutView) WarningLines() []string {
	lines := slices.Clone(v.Warnings)
	if v.Stalled != "" {
		lines = slices.Insert(lines, 0, "it waits for a person, since "+v.Stalled)
	}
	if v.Blocked != "" {
		lines = slices.Insert(lines, 0, v.Blocked)
	}
	return lines
}

// ReasonLines returns why a rollout is paused or has ended early, if it has.
func (v RolloutView) ReasonLines() []string {
	if v.Reason == "" {
		return nil
	}
	return []string{fmt.Sprintf("%s: %s", v.State, v.Reason)}
}

// FailureLines returns a line for each group of nodes that failed for the same reason.
func (v RolloutView) FailureLines() (lines []string) {
	for _, f := range v.Failures() {
		lines = append(lines, f.Nodes+" failed: "+f.Reason)
	}
	return lines
}

// A FailureGroup is nodes that failed for the same reason.
type FailureGroup struct{ Nodes, Reason string }

// Failures returns the nodes that failed, by reason.
func (v RolloutView) Failures() (groups []FailureGroup) {
	nodes := map[string][]string{}
	for node, reason := range v.Failed {
		nodes[reason] = append(nodes[reason], node)
	}
	for _, reason := range slices.Sorted(maps.Keys(nodes)) {
		groups = append(groups, FailureGroup{fleet.FoldNames(nodes[reason]), reason})
	}
	return groups
}

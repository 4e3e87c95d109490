package events

import (
	"context"
	"fmt"
	"slices"
)

// Act records an action on nodes: the request before it calls do, so that a crash leaves a record, and afterwards which
// nodes are done and which are not. do returns why it has failed for single nodes, or an error for all of them. What
// fails once ctx has ended counts as Interrupted. e.Text names the action, such as "power off".
func (l *Log) Act(ctx context.Context, e Event, do func() (failures map[string]string, err error)) {
	with := func(outcome Outcome, nodes Nodes, reason string) Event {
		one := e
		one.Outcome, one.Nodes, one.Text = outcome, nodes, fmt.Sprintf("%s %s%s", e.Text, outcome, reason)
		return one
	}
	l.Commit(with(Requested, e.Nodes, ""))
	failures, err := do()
	unfinished := Failed
	if ctx.Err() != nil {
		unfinished = Interrupted
	}
	if err != nil {
		l.Commit(with(unfinished, e.Nodes, ": "+err.Error()))
		return
	}
	done := e.Nodes.Names()
	failed := slices.DeleteFunc(slices.Clone(done), func(node string) bool { return failures[node] == "" })
	done = slices.DeleteFunc(done, func(node string) bool { return failures[node] != "" })
	var outcomes []Event
	if len(done) > 0 || len(failed) == 0 {
		outcomes = append(outcomes, with(Done, Fold(done), ""))
	}
	if len(failed) > 0 {
		reason := ": " + failures[failed[0]]
		if slices.ContainsFunc(failed, func(node string) bool { return failures[node] != failures[failed[0]] }) {
			reason = ", such as " + failed[0] + reason
		}
		outcomes = append(outcomes, with(unfinished, Fold(failed), reason))
	}
	l.Commit(outcomes...)
}

package rollout

import (
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// reports is whether a node has reported lately. Otherwise it is off, as far as controllers know.
func reports(b fleet.Boot, now time.Time) bool { return now.Sub(b.LastSeen) <= fleet.SilentAfter }

// isOn reports whether a node of a wave, from 0, reports, or is silent only since the present wave rebooted it.
func isOn(r fleet.Rollout, wave int, b fleet.Boot, now time.Time) bool {
	if wave == r.Wave()-1 && r.State == fleet.RolloutRunning {
		now = r.WavesBegun[wave]
	}
	return reports(b, now)
}

// harm returns why a boot with the target fails its gate, or "": it fails a health check, or it has faults that
// appeared after its wave began.
func harm(b fleet.Boot, began time.Time) string {
	if b.Health.Failure != "" || !b.Reached(fleet.PhaseReady) {
		return b.Health.Failure
	}
	var faults []string
	for _, f := range b.Faults {
		if f.Since.After(began) {
			faults = append(faults, f.String())
		}
	}
	if len(faults) == 0 {
		return ""
	}
	const named = 3 // the reason is stored for each node
	if more := len(faults) - named; more > 0 {
		faults = append(faults[:named], fmt.Sprintf("%d more", more))
	}
	return "degraded: " + strings.Join(faults, "; ")
}

// proved reports whether a node runs the target of a rollout, is ready, and was not made worse. A node that failed
// counts once it is repaired.
func proved(r fleet.Rollout, state fleet.State, latest map[string]fleet.Boot, now time.Time) bool {
	for i, began := range r.WavesBegun {
		for _, node := range r.Waves[i] {
			b := latest[node]
			up := reports(b, now) && b.Reached(fleet.PhaseReady) && !b.Rebooting
			applied := r.Method != fleet.MethodRefresh || b.Files.Failure == ""
			if up && applied && state.Updated(r, i, b) && harm(b, began) == "" {
				return true
			}
		}
	}
	return false
}

// lackOfProof returns why no node can prove the target of a rollout, and what to do about it. It is "" if one of the
// nodes that have the target may still do so. Before the first wave, these are the canaries.
func lackOfProof(r fleet.Rollout, state fleet.State, latest map[string]fleet.Boot, now time.Time) string {
	var unseen, silent, failed, deleted []string
	for i, wave := range r.Waves[:max(r.Wave(), 1)] {
		for _, node := range wave {
			_, exists := state.Node(node)
			switch b := latest[node]; {
			case !exists:
				deleted = append(deleted, node)
			case r.Failed[node] != "":
				failed = append(failed, node)
			case b.Node == "":
				unseen = append(unseen, node)
			case !isOn(r, i, b, now):
				silent = append(silent, node)
			default:
				return ""
			}
		}
	}
	var causes []string
	for i, nodes := range [][]string{unseen, silent, failed, deleted} {
		if len(nodes) > 0 {
			causes = append(causes, fleet.FoldNames(nodes)+" "+[]string{"unseen", "silent", "failed", "deleted"}[i])
		}
	}
	what, fix := unproved(r), "abort and start again with other --canaries"
	if r.Wave() == 0 {
		what, fix = "the rollout will stop at its first wave, since no canary runs", "choose other --canaries"
	}
	if len(unseen)+len(silent) > 0 {
		fix = "switch one on, or " + fix
	} else if len(failed) > 0 {
		fix = "repair one, or " + fix
	}
	return fmt.Sprintf("%s (%s): %s", what, strings.Join(causes, ", "), fix)
}

// unproved returns "no node has proved debian:5".
func unproved(r fleet.Rollout) string {
	if r.Target == (fleet.Target{}) {
		return "no node has come back from its reboot"
	}
	return "no node has proved " + r.Describe()
}

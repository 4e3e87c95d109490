package rules

import (
	"encoding/json"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
)

// MaxNodes is how many nodes a cluster may have. One change can set all of them, and the history then still has room
// to undo it: see fleet.MaxHistoryBytes.
const MaxNodes = 50_000

// CheckSize refuses an edit that takes a cluster above MaxNodes, or that is too large for the log. It takes little
// time, so that it can come before the edit is applied. A cluster that already has more nodes can be changed, but not
// grow.
func CheckSize(s fleet.State, e fleet.Edit) error {
	nodes := s.CountNodes()
	for _, o := range e.Puts {
		if o.Node == nil {
			continue
		}
		if _, exists := s.Node(o.Node.Name); !exists {
			nodes++
		}
	}
	for _, r := range e.Deletes {
		if _, exists := s.Node(r.Name); exists && r.Kind == fleet.ObjectNode {
			nodes--
		}
	}
	if nodes > max(MaxNodes, s.CountNodes()) {
		return fmt.Errorf("%w change: the cluster would have %d nodes, and may have %d; add fewer, or delete others",
			fleet.ErrInvalid, nodes, MaxNodes)
	}
	return checkBytes(e.Puts)
}

// checkBytes refuses objects that exceed fleet.MaxUncompressed because a short request has given a large value to
// each of them. Such objects are alike, so the others are measured only if the first one is large.
func checkBytes(puts []fleet.Object) error {
	size := 0
	for i, o := range puts {
		b, _ := json.Marshal(o) // fleet.EncodeEntry reports errors
		if size += len(b); i == 0 && size*len(puts) <= fleet.MaxUncompressed {
			break
		}
		if size > fleet.MaxUncompressed {
			return fmt.Errorf("%w change: more than %d MiB; put what nodes share into a profile, "+
				"or change fewer at a time", fleet.ErrInvalid, fleet.MaxUncompressed>>20)
		}
	}
	return nil
}

// Package drift has what agents find when they compare the disks of their nodes with the overlays. Package reconcile
// makes the comparison, and package driftpoll takes it to the person who asked.
package drift

import (
	"encoding/json"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// AgentPath is the route to which an agent posts a Result.
const AgentPath = "/v1/agent/inspection"

// MaxResult bounds a Result in JSON, in bytes.
const MaxResult = 512 << 10

// A Kind says what a Difference means.
type Kind string

// The kinds.
const (
	Drifted   Kind = "drift"     // a file of an overlay is not as it should be
	Repaired  Kind = "repaired"  // it was not, and has been written again
	Unchecked Kind = "unchecked" // a file of an overlay cannot be compared
	Other     Kind = "other"     // something else was written over the image
)

// A Difference is what is wrong with one file of a node.
type Difference struct {
	Path    string   `json:"path"`
	Overlay string   `json:"overlay,omitempty"`
	Kind    Kind     `json:"kind"`           // drift, repaired, unchecked or other
	What    []string `json:"what"`           // such as "missing" or "mode 0644, want 0400"
	Diff    string   `json:"diff,omitempty"` // unified, from the wanted content to that on the node; none of a secret
}

// A Result is an agent's answer to a fleet.Inspection.
type Result struct {
	ID          string       `json:"id"`     // of the inspection
	Serial      int          `json:"serial"` // fleet.OverlayStatus.Inspections of the first report that follows it
	Differences []Difference `json:"differences,omitempty"`
	Incomplete  bool         `json:"incomplete,omitempty"` // there are more differences
	Failure     string       `json:"failure,omitempty"`    // why the node was not compared or repaired completely
}

// Trim makes r fit MaxResult. It keeps the first differences, and leaves out texts before it leaves out files.
func (r *Result) Trim() {
	left := MaxResult - len(encode(Result{ID: r.ID, Failure: r.Failure})) - 100 // for the other fields
	for i, d := range r.Differences {
		d.Diff = ""
		if left -= len(encode(d)) + 1; left < 0 {
			r.Differences, r.Incomplete = r.Differences[:i], true
			break
		}
	}
	for i, d := range r.Differences {
		if size := len(`,"diff":`) + len(encode(d.Diff)); size > left {
			r.Differences[i].Diff = ""
		} else if d.Diff != "" {
			left -= size
		}
	}
}

func encode(v any) []byte {
	b, _ := json.Marshal(v) // strings and numbers always encode
	return b
}

// Summary names the first few paths, for a line in a status.
func Summary(all []Difference) string {
	var paths []string
	for _, d := range all {
		paths = append(paths, d.Path)
	}
	return phrase.List(paths, 3)
}

// A Shared is a difference, and all nodes that have it.
type Shared struct {
	Nodes []string `json:"nodes"`
	Difference
}

package problem

import (
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/replacement"
)

func replacementRequested(f Facts) (all []finding) {
	for m := range f.State.Maintenances() {
		if r := m.Replacement; r != nil {
			what := fmt.Sprintf("%s asks for %s for {nodes}", r.Author, replacement.Describe(*r))
			confirm := Remedy{
				Label: "Confirm", Command: replacement.ConfirmCommand(m.Node, *r), Role: fleet.UserOperator, Edits: true,
				Route: "POST /v1/nodes/" + m.Node + "/replacement/confirm", Body: object{"revision": r.Revision},
			}
			// The command is in the text, so that alike requests for two nodes stay two problems.
			fix := confirm.Command + "; or: samara replacement cancel {nodes}"
			all = append(all, maintenanceFinding(m, what, fix, r.At, always(confirm)))
		}
	}
	return all
}

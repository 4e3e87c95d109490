package access

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Leftovers returns warnings about what a user has begun, and what stays in force when the user is deleted.
func Leftovers(state fleet.State, u fleet.User, now time.Time) (warnings []string) {
	author := string(u.Role) + "/" + u.Name
	var silences, maintenances, requests, operations []string
	for _, s := range state.Silences(now) {
		if s.Author == author {
			silences = append(silences, s.Code+" until "+s.Until.Format(time.DateOnly))
		}
	}
	for m := range state.Maintenances() {
		if m.Author == author {
			maintenances = append(maintenances, m.Node)
		}
		if m.Replacement != nil && m.Replacement.Author == author {
			requests = append(requests, m.Node)
		}
	}
	for _, r := range outage.WithOperations(state) {
		if r.Author == author && !r.State.Ended() {
			operations = append(operations, fmt.Sprintf("%s (%s)", r.Name, r.State))
		}
	}
	const most = 10
	warn := func(what, list, command string) {
		if list != "" {
			warnings = append(warnings, fmt.Sprintf("%s leaves behind %s %s; see: %s", u.Name, what, list, command))
		}
	}
	warn("silences of", phrase.List(silences, most), "samara problem silences")
	warn("the maintenance of", fleet.FoldNames(maintenances), "samara maintenance list")
	warn("requests for new parts of", fleet.FoldNames(requests), "samara maintenance list")
	warn("the operations", phrase.List(operations, most), "samara operation list")
	return warnings
}

package nodestate

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// The causes for which a node is down. Whether it is down is decided in observe/dead.go.
const (
	DownOff       = "off"       // somebody has switched it off through a controller
	DownRebooting = "rebooting" // it was rebooted in order, and its firmware has not asked for anything yet
	DownPanic     = "panic"     // its console shows a kernel panic
	DownDead      = "dead"      // it has stopped within the last day, and nobody has ordered that
)

// The labels that are neither a state nor a cause for which a node is down.
const (
	LabelUnknown  = "unknown"
	LabelFlapping = "flapping"

	LabelMaintenance = "maintenance"
	LabelBurnIn      = "burn-in"
	LabelUpdating    = "updating"

	LabelLocal   = "local"
	LabelUnready = "unready"
)

// Labels returns the words that tables show in place of a state.
func Labels() []string {
	return []string{
		DownOff, DownRebooting, DownPanic, DownDead, LabelUnknown, LabelFlapping, LabelMaintenance, LabelBurnIn,
		LabelUpdating, LabelLocal, LabelUnready,
	}
}

// flappingReboots is the number of reboots without an order, in one hour, from which a node is flapping.
const flappingReboots = 3

// Liveness is what the state of a node does not show about its being up. The zero value is that of a healthy node.
type Liveness struct {
	Down        string `json:"down,omitempty"`        // why it does not run: off, rebooting, panic or dead
	Unconfirmed bool   `json:"unconfirmed,omitempty"` // this controller is cut off, and shows the last known state

	UnorderedReboots int  `json:"unordered_reboots,omitempty"` // in the last hour
	Flapping         bool `json:"flapping,omitempty"`          // those are three or more

	ProbesBlocked bool `json:"probes_blocked,omitempty"` // so its death would be noticed only after five minutes

	InMaintenance bool `json:"in_maintenance,omitempty"`
	BurningIn     bool `json:"burning_in,omitempty"` // it runs its long checks, and is not ready yet

	// UpdatingFirmware is set from the start of a rollout's firmware update until the node is back.
	UpdatingFirmware bool `json:"updating_firmware,omitempty"`

	// LocalSystem is ready, unready or unchecked for a machine that boots its own disk, by its ready port.
	LocalSystem string `json:"local_system,omitempty"`

	// Service is waiting, draining, drained or off in a maintenance, and draining or drained while another operation
	// has the node in the stage drain.
	Service string `json:"service,omitempty"`
}

// Label returns the word that tables show in place of the state.
func (v NodeView) Label() string { return v.label(v.State) }

// Label returns the word that tables show in place of the state.
func (b Brief) Label() string { return b.label(b.State) }

func (l Liveness) label(state string) string {
	switch {
	case l.UpdatingFirmware:
		return LabelUpdating
	case l.InMaintenance:
		return LabelMaintenance
	case l.Down != "":
		return l.Down
	case l.LocalSystem == LocalUnready:
		return LabelUnready
	case l.LocalSystem != "":
		return LabelLocal
	case l.BurningIn:
		return LabelBurnIn
	case l.Unconfirmed:
		return LabelUnknown
	case l.Flapping && state == StateReady:
		return LabelFlapping
	}
	return state
}

// liveness returns the liveness of a node that has the diagnosis d.
func (f nodeObservation) liveness(d diagnosis, now time.Time) Liveness {
	b := f.boot
	if d.state == StateExternal {
		l := f.local.liveness(f.placeholders.state, f.node.Name, now)
		l.Service = f.service
		return l
	}
	l := Liveness{
		Unconfirmed:      b.Unconfirmed,
		UnorderedReboots: b.UnorderedReboots,
		Flapping:         b.UnorderedReboots >= flappingReboots,
		ProbesBlocked:    b.ProbesBlocked && b.AnswersProbes && d.state != StateSilent,
		InMaintenance:    f.placeholders.state.InMaintenance(f.node.Name),
		UpdatingFirmware: f.placeholders.state.FlashedBy(f.node.Name) != "",
		BurningIn:        b.Health.BurnIn.Running != "" && d.state == string(fleet.PhaseBooted),
		Service:          f.service,
	}
	switch {
	case b.PoweredOffBy != "" && d.state != StateFailing:
		l.Down = DownOff
	case f.isLongSilent(now):
	case !b.Panicked.IsZero():
		l.Down = DownPanic
	case b.Restarting && d.state != StateFailing:
		l.Down = DownRebooting
	case d.state == StateSilent && !l.UpdatingFirmware: // An update may take the network or the power away.
		l.Down = DownDead
	}
	return l
}

// livenessConditions returns what is wrong with a node that has died, or keeps rebooting.
func (f nodeObservation) livenessConditions(d diagnosis, l Liveness) (all []Condition) {
	b := f.boot
	add := func(cause Cause, since time.Time, r Reason) {
		all = append(all, Condition{f.node.Name, cause, since, r})
	}
	own := func(pattern string) Reason { return OwnReason(f.node.Name, pattern) }
	switch {
	case l.Down == DownPanic:
		r := QuotedReason(f.node, "kernel panic: "+b.Panic)
		r.Text = fmt.Sprintf("kernel panic at %s UTC: %s", b.Panicked.UTC().Format(time.TimeOnly), b.Panic)
		add(Panicked, b.Panicked, r)
	case l.Down != DownDead:
	case !b.PoweredOff.IsZero():
		add(Lost, b.LastSeen, own(Names+" stopped reporting: the power is off, and no controller has switched it off"))
	case b.Rebooting:
		add(Lost, d.since, own(Names+" did not come back from a reboot"))
	default:
		add(Lost, d.since, own(Names+" stopped reporting: powered off, crashed or disconnected"))
	}
	if l.Flapping && l.Down != DownOff {
		const pattern = "rebooted %s times in the last hour, although no controller ordered it"
		add(Flapping, time.Time{}, Reason{
			Text:    fmt.Sprintf(pattern, fmt.Sprint(l.UnorderedReboots)),
			Pattern: fmt.Sprintf(pattern, fmt.Sprint(flappingReboots, " or more")),
		})
	}
	return all
}

// downAs returns the test for the condition down=value of a selection.
func (o Observations) downAs(value string) (func(node string) bool, error) {
	values := []string{DownOff, DownRebooting, DownPanic, DownDead, "true", "false"}
	if !slices.Contains(values, value) {
		return nil, fmt.Errorf("%w condition down=%.40q: want one of %s",
			fleet.ErrInvalid, value, strings.Join(values, ", "))
	}
	return func(node string) bool {
		f := o.ofNode(fleet.Node{Name: node})
		down := f.liveness(f.diagnose(o.now), o.now).Down
		return value == down || value == fmt.Sprint(down != "")
	}, nil
}

// LivenessNote explains in words why a node is down or out of service, cannot be seen or probed, or has rebooted by
// itself. It is "" for others.
func (v NodeView) LivenessNote() string {
	var notes []string
	if note := v.localNote(); note != "" {
		notes = append(notes, note)
	}
	if v.Down != "" {
		notes = append(notes, map[string]string{
			DownOff:       "it was switched off on purpose",
			DownRebooting: "it was rebooted on purpose, and its firmware has not asked for anything yet",
			DownPanic:     "its console shows a kernel panic",
			DownDead:      "it has stopped, and nobody has ordered that",
		}[v.Down])
	}
	if note := v.serviceNote(); note != "" {
		notes = append(notes, note)
	}
	if v.Unconfirmed {
		notes = append(notes, "this controller is cut off and cannot see it; its last known state is "+v.State)
	}
	if n := v.UnorderedReboots; n > 0 {
		notes = append(notes, "it had "+phrase.Count(n, "reboot")+" in the last hour that nobody ordered")
	}
	if v.ProbesBlocked {
		notes = append(notes, "it "+BlockedProbes)
	}
	return strings.Join(notes, "; ")
}

// BlockedProbes explains Liveness.ProbesBlocked, after the subject of a sentence.
const BlockedProbes = "cannot be probed, so a death would be noticed only after five minutes; " +
	"unless a controller has the problem probes-unsent, check the node's address, " +
	"and let UDP from the controllers reach its swarm port"

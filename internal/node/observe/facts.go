package observe

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Sighting is one thing that a controller saw of a machine, or did to it.
type Sighting struct {
	MAC    fleet.MAC `json:"mac"`
	Kind   Kind      `json:"kind"`
	Stamp  Stamp     `json:"stamp"`
	At     time.Time `json:"at"`
	Detail string    `json:"detail,omitempty"`

	// Sightings of one kind with the same Subject are about the same thing. The one with the highest Version counts,
	// and of those the earliest. Without a subject, a sighting is never replaced.
	Subject string `json:"subject,omitempty"`
	Version int64  `json:"version,omitempty"`

	// These date a loop whose first requests were dropped, as far as the controller knew them. First is when the boot
	// first reached this phase, and Previous is fleet.Boot.Previous.
	First    time.Time         `json:"first,omitzero"`
	Previous *fleet.PhaseEvent `json:"previous,omitempty"`
}

// A Kind is a fleet.Phase before fleet.PhaseAgent, or one of the constants.
type Kind string

const (
	kindPower    = Kind(fleet.PhasePower)
	kindTransfer = Kind("transfer") // it receives more of a kernel or an initramfs
	kindStarted  = Kind("started")  // the agent of the boot Subject has enrolled
	kindReboot   = Kind("reboot")   // the boot Subject ends, as a controller has asked
	kindShutdown = Kind("shutdown") // its BMC has accepted to switch it off for the user Detail
	kindOff      = Kind("off")      // its BMC reports that it is off; Detail is the user who asked for that, if any
	kindPanic    = Kind("panic")    // its console shows a kernel panic with the reason Detail
	kindProbe    = Kind("probe")    // the probes of the controller Subject have the ProbeResult Detail
	kindWave     = Kind("wave")     // its wave of a rollout has begun, which the log has at the time Subject

	kindOperation = Kind("operation") // one has begun, which the log has at the time Subject
	kindOrder     = Kind("order")     // the user Detail has asked to switch it off, whether its BMC obeys or not
)

// limit returns how many sightings of a kind a node keeps. Each kind has its own limit, so that requests, which anybody
// on the boot network can send, push out nothing else. It is 0 for a kind of a later release.
func (k Kind) limit() int {
	switch k {
	case kindStarted, kindReboot, kindPower, kindProbe, kindOperation:
		return 10
	case Kind(fleet.PhaseDHCP), Kind(fleet.PhaseLoader): // several controllers may answer in one boot
		return 2 * maxBootsPerNode
	case Kind(fleet.PhaseScript), Kind(fleet.PhaseKernel), Kind(fleet.PhaseInitramfs), kindOff, kindWave:
		return maxBootsPerNode + 1
	case kindTransfer, kindShutdown, kindPanic, kindOrder:
		return 2
	}
	return 0
}

// A Run is what the agent has reported of one boot.
type Run struct {
	Boot fleet.Boot `json:"boot"` // from its latest report; LastSeen belongs to Heard

	// The latest report is the one with the highest Uptime. Reports of agents that send none are ordered by Stamp.
	Uptime time.Duration `json:"uptime_ns,omitempty"`
	Stamp  Stamp         `json:"stamp"`

	Start Stamp `json:"start"` // when the agent enrolled
	Heard Stamp `json:"heard"` // when a controller last received a report that was not late

	MaxHave int64 `json:"max_have,omitempty"` // of its image: a restarted agent makes no progress before it has more
}

// maxReportDelay is how long a report may be on its way without making its boot look like the newest.
const maxReportDelay = time.Minute

// position orders the runs of a node. It lies between the start and the last report, so that a late report does not
// revive an old boot, and a boot that keeps reporting becomes the newest even if its start is wrong.
func (r Run) position() Stamp { return max(r.Start, r.Heard.Add(-maxReportDelay)) }

// compareAges compares the times of two copies of a fact. It is 0 unless they differ by more than the delay of a
// message explains. Then the later time counts: the other one was loaded by a controller whose clock had been set
// forward while it was down.
func compareAges(a, b time.Time) int {
	if a.Sub(b).Abs() <= maxReportDelay {
		return 0
	}
	return a.Compare(b)
}

// join returns what two records of one boot show together.
func (r Run) join(other Run) Run {
	joined, age := r, compareAges(other.Boot.LastSeen, r.Boot.LastSeen)
	if cmp.Or(cmp.Compare(other.Uptime, r.Uptime), cmp.Compare(other.Stamp, r.Stamp), age) > 0 {
		joined = other
	}
	joined.Start, joined.Heard = min(r.Start, other.Start), max(r.Heard, other.Heard)
	joined.Boot.LastSeen = r.Boot.LastSeen
	if cmp.Or(age, cmp.Compare(other.Heard, r.Heard)) > 0 {
		joined.Boot.LastSeen = other.Boot.LastSeen
	}
	return joined
}

// sameAs reports whether two records of one boot are the same fact.
func (r Run) sameAs(other Run) bool {
	return r.Uptime == other.Uptime && r.Stamp == other.Stamp && r.Start == other.Start && r.Heard == other.Heard &&
		compareAges(r.Boot.LastSeen, other.Boot.LastSeen) == 0
}

// An origin is how a fact got into this journal. It is local to each controller.
type origin struct {
	change uint64 // the number of the change that added the fact; 0 if it was loaded from the file
	from   string // the id of the controller that sent it; "" if this one has observed it
}

type heldRun struct {
	Run
	origin
}

type heldSighting struct {
	Sighting
	origin
}

// The facts of a node are a bounded set. Adding to it is commutative, associative and idempotent, so controllers that
// have received the same facts hold the same ones, in whatever order they came.
//
// Only the times in a fact differ between controllers, since each converts them to its own clock. They measure ages,
// and never decide an order.
type facts struct {
	runs      []heldRun      // by position; the last maxBootsPerNode
	sightings []heldSighting // by compareSightings; of each kind, the last Kind.limit
}

// run returns the run of a boot.
func (f *facts) run(id string) (heldRun, bool) {
	if i := slices.IndexFunc(f.runs, func(r heldRun) bool { return r.Boot.ID == id }); i >= 0 {
		return f.runs[i], true
	}
	return heldRun{}, false
}

// addRun adds a run, and reports whether that changed the facts. Reports, other controllers and the saved journal all
// add their runs here, so this is where the text of nodes is cleaned.
func (f *facts) addRun(r heldRun) bool {
	r.Boot = cleanBoot(r.Boot)
	isSameBoot := func(have heldRun) bool { return have.Boot.ID == r.Boot.ID }
	if have, ok := f.run(r.Boot.ID); ok {
		joined := have.join(r.Run)
		switch {
		case joined.sameAs(have.Run):
			return false
		case !joined.sameAs(r.Run): // no other controller is known to have this combination
			r.Run, r.from = joined, ""
		}
	}
	f.runs = append(slices.DeleteFunc(f.runs, isSameBoot), r)
	f.sortRuns()
	f.runs = slices.Delete(f.runs, 0, max(len(f.runs)-maxBootsPerNode, 0))
	return slices.ContainsFunc(f.runs, isSameBoot)
}

func (f *facts) sortRuns() {
	slices.SortFunc(f.runs, func(a, b heldRun) int {
		return cmp.Or(cmp.Compare(a.position(), b.position()), cmp.Compare(a.Boot.ID, b.Boot.ID))
	})
}

// addSighting adds a sighting, and reports whether that changed the facts.
func (f *facts) addSighting(s heldSighting) bool {
	s.Detail = cleanText(s.Detail)
	at := slices.IndexFunc(f.sightings, func(have heldSighting) bool {
		return have.Kind == s.Kind && have.Subject == s.Subject && (s.Subject != "" || compareSightings(have, s) == 0)
	})
	if at >= 0 {
		have := f.sightings[at]
		if cmp.Or(cmp.Compare(s.Version, have.Version), compareSightings(have, s), compareAges(s.At, have.At)) <= 0 {
			return false
		}
		f.sightings = slices.Delete(f.sightings, at, at+1)
	}
	at, _ = slices.BinarySearchFunc(f.sightings, s, compareSightings)
	f.sightings = slices.Insert(f.sightings, at, s)
	if oldest, count := f.oldest(s.Kind); count > s.Kind.limit() {
		f.sightings = slices.Delete(f.sightings, oldest, oldest+1)
		return oldest != at
	}
	return true
}

// stamps returns the places of all stamps in f.
func (f *facts) stamps() (all []*Stamp) {
	for i := range f.runs {
		all = append(all, &f.runs[i].Start, &f.runs[i].Stamp, &f.runs[i].Heard)
	}
	for i := range f.sightings {
		all = append(all, &f.sightings[i].Stamp)
	}
	return all
}

// oldest returns the index of the oldest sighting of a kind, and how many of that kind there are.
func (f *facts) oldest(kind Kind) (index, count int) {
	for i := range slices.Backward(f.sightings) {
		if f.sightings[i].Kind == kind {
			index, count = i, count+1
		}
	}
	return index, count
}

// newest returns the newest sighting of a kind. It is zero if there is none.
func (f *facts) newest(kind Kind) Sighting {
	for i := range slices.Backward(f.sightings) {
		if f.sightings[i].Kind == kind {
			return f.sightings[i].Sighting
		}
	}
	return Sighting{}
}

// compareSightings orders sightings by their stamps. The other fields only break ties, in the same way everywhere.
func compareSightings(a, b heldSighting) int {
	if a.Stamp != b.Stamp {
		return cmp.Compare(a.Stamp, b.Stamp)
	}
	return cmp.Or(
		cmp.Compare(fleet.Phase(a.Kind).Order(), fleet.Phase(b.Kind).Order()),
		cmp.Compare(a.Kind, b.Kind),
		cmp.Compare(a.Subject, b.Subject),
		cmp.Compare(a.Detail, b.Detail),
		slices.Compare(a.MAC[:], b.MAC[:]),
	)
}

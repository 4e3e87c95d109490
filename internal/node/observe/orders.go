package observe

import (
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file tells whether a person's order to switch a machine off came before or after an operation began. Such an
// order works without a quorum, so the log need not have it. Both are facts of the node, and their stamps decide.
// The facts of a node without a MAC stay with the controller that has recorded them.

// RecordOrder records that a user asks to switch off the machine of a node. Call it before its BMC is asked.
func (j *Journal) RecordOrder(node string, mac fleet.MAC, user string) {
	j.record(node, Sighting{MAC: mac, Kind: kindOrder, Detail: user})
}

// RecordOperation records that this controller has seen the start of an operation with a node. logged is
// fleet.Rollout.Started. As with waves, the earliest of those facts counts.
func (j *Journal) RecordOperation(node string, mac fleet.MAC, logged time.Time) {
	j.record(node, Sighting{MAC: mac, Kind: kindOperation, Subject: subjectOf(logged)})
}

func (j *Journal) record(node string, s Sighting) {
	j.mu.Lock()
	defer j.mu.Unlock()
	s.At = j.now()
	s.Stamp = j.clock.next(s.At)
	j.addSighting(node, "", s)
}

// A Precedence is how the start of an operation or a wave relates to what else is known of one of its nodes.
type Precedence struct {
	At    time.Time // of the start, by this controller's clock
	OffBy string    // the user who has asked since then to switch the machine off; "" if nobody has

	BootedSince bool // a boot has begun after that order
	IsOff       bool // its BMC has shown the machine as off, after all that the node has sent
}

// PrecedenceOf returns the Precedence of the start that the log has at a time. If no controller has recorded that
// start, it must compare clocks.
func (j *Journal) PrecedenceOf(node string, logged time.Time) Precedence {
	j.mu.Lock()
	defer j.mu.Unlock()
	r, subject := j.recordOf(node), subjectOf(logged)
	order := r.newest(kindOrder)
	p, isLater := Precedence{At: logged}, order.At.After(logged)
	p.IsOff = !r.conclusion().boot.PoweredOff.IsZero()
	for i := range slices.Backward(r.sightings) {
		if s := &r.sightings[i]; s.Subject == subject && (s.Kind == kindOperation || s.Kind == kindWave) {
			p.At, isLater = s.At, order.Stamp > s.Stamp
		}
	}
	if isLater {
		p.OffBy, p.BootedSince = order.Detail, r.conclusion().first > order.Stamp
	}
	return p
}

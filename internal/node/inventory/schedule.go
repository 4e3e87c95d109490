package inventory

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
)

// This file decides when a BMC is read. BMCs are slow and fragile, so that happens only for a reason.

const (
	surveyInterval = 24 * time.Hour   // between two readings of everything
	retryInterval  = 15 * time.Minute // after an attempt that has not even read the BIOS settings
)

// IsReadable reports whether the BMC of a resolved node has an inventory.
func IsReadable(bmc fleet.BMC) bool {
	return bmc.Driver == fleet.BMCRedfish && bmc.Address.IsValid() && bmc.Template == ""
}

// Login identifies the settings with which a BMC is reached.
func Login(bmc fleet.BMC) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %q %q %s %q",
		bmc.Address, bmc.Port, bmc.User, string(bmc.Password), bmc.Certificate, bmc.System))
	return hex.EncodeToString(sum[:8])
}

// An Attempt is the last request to a BMC.
type Attempt struct {
	Login    string    `json:"login,omitempty"`
	Boot     string    `json:"boot,omitempty"` // the ID of the boot whose agent had last reported when it began
	Ended    time.Time `json:"ended,omitzero"`
	Surveyed time.Time `json:"surveyed,omitzero"` // when a request for everything with this login was last answered

	Failure  string `json:"failure,omitempty"`  // why not everything was read
	Failed   bool   `json:"failed,omitempty"`   // the BIOS settings were not
	Rejected bool   `json:"rejected,omitempty"` // the BMC has not accepted the password

	// Withheld means that the BMC has withheld the BIOS settings from the last request for everything, and ever since.
	Withheld bool `json:"withheld,omitempty"`
}

// A Request is what is to be read from the BMC of a node, and how the node was before that.
type Request struct {
	Node  string
	Scope hwinventory.Scope

	bmc           fleet.BMC
	boot, partsID string
}

// NewRequest returns a request for the machine m of a resolved node, whose present boot is b.
func NewRequest(n fleet.Node, m Machine, b fleet.Boot, scope hwinventory.Scope) Request {
	return Request{Node: n.Name, Scope: scope, bmc: n.BMC, boot: b.ID, partsID: m.Agent.PartsID}
}

// attempt returns the Attempt that follows last, when q has ended with a result.
func (q Request) attempt(last Attempt, found hwinventory.Hardware, err error, now time.Time) Attempt {
	a := Attempt{Login: Login(q.bmc), Boot: q.boot, Ended: now, Failure: found.Failure, Failed: found.UnreadSettings}
	if last.Login == a.Login {
		a.Surveyed, a.Withheld = last.Surveyed, last.Withheld && (err != nil || found.UnreadSettings)
	}
	if err != nil {
		a.Failure, a.Failed, a.Rejected = err.Error(), true, errors.Is(err, bmc.ErrRejected)
	} else if q.Scope == hwinventory.Everything {
		a.Surveyed, a.Withheld = now, found.Withheld && found.UnreadSettings
	}
	if len(q.bmc.Password) > 0 { // viewers read the failure, and a BMC may repeat the password
		a.Failure = strings.ReplaceAll(a.Failure, string(q.bmc.Password), "***")
	}
	return a
}

// IsDue reports whether the BMC of a resolved node is to be read now with a scope. present returns the present
// boot of a node.
func (m Machine) IsDue(n fleet.Node, present func(string) fleet.Boot, scope hwinventory.Scope, now time.Time) bool {
	if !IsReadable(n.BMC) {
		return false
	}
	a := m.BMC.Attempt
	if a.Login != Login(n.BMC) {
		a = Attempt{}
	}
	// Another controller may have set these times, and its clock may be ahead.
	sinceAttempt, sinceSurvey := now.Sub(a.Ended).Abs(), now.Sub(a.Surveyed).Abs()
	switch {
	case a.Rejected && sinceAttempt < surveyInterval: // BMCs lock a user after a few wrong passwords
		return false
	case scope == hwinventory.Everything:
		isOld := sinceSurvey > surveyInterval || m.BMC.PartsID != m.Agent.PartsID
		return isOld && (!a.Failed || sinceAttempt > retryInterval)
	case len(n.BIOS) == 0 && len(m.BMC.Pending) == 0:
		return false
	}
	boot := present(n.Name).ID
	return a.Ended.IsZero() || boot != "" && boot != a.Boot || a.Failed && sinceAttempt > retryInterval
}

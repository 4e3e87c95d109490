// Package attestation verifies the evidence of package tpm: that a machine has its node's TPM, and has booted what
// controllers sent. It needs only the local replica, except to enroll a TPM.
package attestation

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// The next steps at the end of reasons. nodeName stands for the node's name.
const (
	nodeName     = "{node}"
	bootAgain    = "; boot it again: samara reboot " + nodeName
	findIntruder = "; if that happens again, look for a machine that intercepts boots on its network"
	acceptTPM    = ": samara node attest " + nodeName + " --accept-tpm"
)

// A Verifier judges enrollments at one time.
type Verifier struct {
	State fleet.State
	Now   time.Time
	// Enroll commits the first TPM of a node.
	Enroll func(fleet.EnrollTPM) error
}

// A machine is one that asks to be a node.
type machine struct {
	state fleet.State
	now   time.Time
	node  fleet.Node
	image fleet.ImageRef
}

// Verify returns the attestation of a machine that asks to be node n, in the TLS session with that nonce. If the result
// is a failure, so is the error: it wraps fleet.ErrUnavailable if the same request may succeed later, and otherwise
// fleet.ErrForbidden.
func (v Verifier) Verify(n fleet.Node, r tpm.AttestedRequest, nonce []byte) (fleet.Attestation, error) {
	m, e := machine{v.State, v.Now, n, r.Image}, r.Evidence
	if e.Failure != "" {
		return fail(n, fleet.Attestation{}, fmt.Errorf("the machine reports: %.330s; to do without: "+
			"samara node set %s --attestation off", phrase.ASCII(e.Failure, '?'), n.Name))
	}
	if err := checkQuote(v.State, e, nonce); err != nil {
		return fail(n, fleet.Attestation{}, err)
	}
	a, bootErr := m.measure(e)
	enrolled, ok := v.State.TPM(n.Name)
	switch {
	case ok && enrolled.Key != a.TPM:
		a.Unaccepted = true
		return fail(n, a, fmt.Errorf("another machine asks: it has TPM %s, and %s is enrolled; if the board was replaced%s",
			a.TPM.Short(), enrolled.Key.Short(), acceptTPM))
	case ok && a.Firmware.Programs > enrolled.Firmware.Programs:
		a.Unaccepted = true
		return fail(n, a, fmt.Errorf("%d unknown EFI programs ran before shim, and %d are accepted; "+
			"if they are the firmware's own: samara node attest %s --accept-firmware",
			a.Firmware.Programs, enrolled.Firmware.Programs, n.Name))
	case !ok && (bootErr == nil || v.State.AttestationOf(n) == fleet.AttestationLog):
		if err := v.enroll(fleet.EnrolledTPM{Node: n.Name, Key: a.TPM, Firmware: a.Firmware}, e.Keys); err != nil {
			a.Unaccepted = true
			return fail(n, a, err)
		}
	}
	if bootErr != nil {
		return fail(n, a, bootErr)
	}
	return a, nil
}

// measure returns what a valid quote shows, and why the boot is not the one that controllers sent.
func (m machine) measure(e tpm.Evidence) (a fleet.Attestation, err error) {
	enrolled, _ := m.state.TPM(m.node.Name)
	a = fleet.Attestation{Result: fleet.AttestationVerified, TPM: sha256.Sum256(e.Keys.EK), Chain: chainOf(e.PCRs)}
	a.Firmware = fleet.Firmware{
		Code: e.PCRs[pcrFirmware], OptionROMs: e.PCRs[pcrOptionROMs], Programs: enrolled.Firmware.Programs,
	}
	switch {
	case !m.state.UsesSecureBoot(m.node):
		a.Result = fleet.AttestationIdentified
	case e.Voucher != "":
		a.Via, err = fleet.MethodKexec, m.checkVoucher(e.Voucher, a)
	default:
		var programs int
		if programs, err = checkBoot(e, m.ticket); err == nil {
			a.Firmware.Programs = programs
		}
	}
	return a, err
}

var errNoQuorum = errors.New("the first enrollment of its TPM needs a quorum of controllers, " +
	"which samara controller list shows")

// enroll makes a TPM that of a node which has none.
func (v Verifier) enroll(t fleet.EnrolledTPM, keys tpm.PublicKeys) (err error) {
	if c, _ := v.State.Cluster(); len(c.TPMCAs) > 0 {
		if t.CA, err = checkVendor(c.TPMCAs, keys, v.Now); err != nil {
			return fmt.Errorf("%w; to trust it all the same%s", err, acceptTPM)
		}
	}
	if other := v.State.NodeOfTPM(t.Key); other != "" {
		return fmt.Errorf("it has the TPM of node %s; if that board was moved%s", other, acceptTPM)
	}
	if err = v.Enroll(fleet.EnrollTPM{TPM: t}); err != nil && !fleet.IsRefusal(err) {
		return errNoQuorum
	}
	return err
}

// fail returns the results of Verify for a failure.
func fail(n fleet.Node, a fleet.Attestation, reason error) (fleet.Attestation, error) {
	a.Result, a.Reason = fleet.AttestationFailed, strings.ReplaceAll(reason.Error(), nodeName, n.Name)
	kind := fleet.ErrForbidden
	if errors.Is(reason, errNoQuorum) {
		kind = fleet.ErrUnavailable
	}
	return a, fmt.Errorf("%w%s%s: %s", kind, refusalMark, n.Name, a.Reason)
}

const refusalMark = ": attestation of node "

// QuotesRefusal reports whether the report of an agent repeats an error of Verify.
func QuotesRefusal(report string) bool { return strings.Contains(report, refusalMark) }

// Absent returns the results of Verify for a machine that cannot be asked for evidence.
func Absent(n fleet.Node) (fleet.Attestation, error) {
	return fail(n, fleet.Attestation{}, errors.New("it offers no evidence: it is another machine, "+
		"or has the agent of an earlier release"+bootAgain))
}

// hasStanding reports whether a boot was verified, with the TPM that its node still has.
func hasStanding(state fleet.State, n fleet.Node, a fleet.Attestation) bool {
	enrolled, _ := state.TPM(n.Name)
	return a.Result == fleet.AttestationVerified && a.TPM == enrolled.Key
}

const needsFirmware = "attestation is on, and kexec and soft reboots need a boot that was verified"

// NeedsFirmware reports whether the next boot of a node must be measured, and so go through its firmware.
func NeedsFirmware(state fleet.State, n fleet.Node, present fleet.Attestation) bool {
	return state.AttestationOf(n) != fleet.AttestationOff && state.UsesSecureBoot(n) && !hasStanding(state, n, present)
}

// SoftReboot returns the attestation of a soft reboot, which keeps the kernel and the agent of the boot before. The
// error wraps fleet.ErrForbidden.
func SoftReboot(state fleet.State, n fleet.Node, before fleet.Attestation) (fleet.Attestation, error) {
	if state.AttestationOf(n) == fleet.AttestationRequire && !hasStanding(state, n, before) {
		return before, fmt.Errorf("%w: soft reboot of node %s: %s", fleet.ErrForbidden, n.Name, needsFirmware)
	}
	if before.Result != "" && before.Via == "" {
		before.Via = fleet.MethodSoftReboot
	}
	return before, nil
}

// VoucherSize bounds what PassOn adds to a command line, in characters.
const VoucherSize = 80

// PassOn returns the next boot of a node, so that a kexec keeps the standing of the present boot.
func PassOn(
	state fleet.State, n fleet.Node, present fleet.Attestation, next fleet.NextBoot, now time.Time,
) fleet.NextBoot {
	switch {
	case state.AttestationOf(n) == fleet.AttestationOff:
	case NeedsFirmware(state, n, present):
		next.Kexec, next.SameKernel, next.NeedsFirmware = false, "", needsFirmware
	case hasStanding(state, n, present):
		next.CommandLine = tpm.VoucherArgument + voucher(state, present, now) + " " + next.CommandLine
	}
	return next
}

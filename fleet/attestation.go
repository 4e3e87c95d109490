package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// An AttestationMode is what controllers demand of a node's TPM. "" is AttestationOff.
type AttestationMode string

// The modes.
const (
	AttestationOff     AttestationMode = "off"
	AttestationLog     AttestationMode = "log"     // a machine that fails boots, and is reported
	AttestationRequire AttestationMode = "require" // a machine that fails gets no certificate
)

// AttestationOf returns the mode of a node that need not be resolved. It is never "".
func (s State) AttestationOf(n Node) AttestationMode {
	return cmp.Or(lastValue(s, n, func(of Settings) AttestationMode { return of.Attestation }), AttestationOff)
}

// UsesSecureBoot reports whether a node, which need not be resolved, boots by shim and GRUB.
func (s State) UsesSecureBoot(n Node) bool {
	return isOn(lastValue(s, n, func(of Settings) *bool { return of.SecureBoot }))
}

// The loaders of a node with secure_boot. The detail of PhaseLoader begins with the last one that it has received.
const (
	LoaderShim       = "shim"
	LoaderGRUB       = "GRUB"
	LoaderMokManager = "MokManager"
)

// A SecureBootState is whether the firmware of a machine enforces Secure Boot. "" is unknown.
type SecureBootState string

// The states.
const (
	SecureBootOn  SecureBootState = "on"
	SecureBootOff SecureBootState = "off"
)

// An Attestation is what a controller found when a machine enrolled. It is zero if the node's mode was off.
type Attestation struct {
	Result   AttestationResult `json:"result"`
	Reason   string            `json:"reason,omitempty"` // of a failure, with what to do
	TPM      Digest            `json:"tpm,omitzero"`     // as EnrolledTPM.Key; zero unless the machine proved to have it
	Firmware Firmware          `json:"firmware,omitzero"`
	Chain    Digest            `json:"chain,omitzero"` // of the registers with all that the firmware and GRUB started
	Via      Method            `json:"via,omitempty"`  // by which this boot followed the one that was measured

	// Unaccepted means that it failed because this TPM, or its number of programs, was not the enrolled one.
	Unaccepted bool `json:"unaccepted,omitempty"`
}

// An AttestationResult is the verdict of an Attestation.
type AttestationResult string

// The results.
const (
	AttestationVerified   AttestationResult = "verified"   // the node's TPM measured what controllers sent
	AttestationIdentified AttestationResult = "identified" // the node's TPM answered; a boot by iPXE is not measured
	AttestationFailed     AttestationResult = "failed"
)

// Firmware is what a TPM has measured of a machine before its boot loader.
type Firmware struct {
	Code       Digest `json:"code,omitzero"`        // PCR 0
	OptionROMs Digest `json:"option_roms,omitzero"` // PCR 2
	Programs   int    `json:"programs,omitempty"`   // EFI programs that it started, and that controllers did not send
}

// An EnrolledTPM is the TPM that a node's machine must have.
type EnrolledTPM struct {
	Node     string    `json:"node"`
	Key      Digest    `json:"key"`               // SHA-256 of its public endorsement key, as DER SubjectPublicKeyInfo
	Firmware Firmware  `json:"firmware"`          // as it was last accepted
	CA       string    `json:"ca,omitempty"`      // the vendor's CA that certified the key, if that was checked
	By       string    `json:"by,omitempty"`      // the user who accepted the key; Apply sets it
	Enrolled time.Time `json:"enrolled,omitzero"` // Apply sets it
}

// TPM returns the enrolled TPM of a node.
func (s State) TPM(node string) (EnrolledTPM, bool) { return found(s.tpms, node) }

// NodeOfTPM returns the name of a node that has enrolled the TPM with a key, or "".
func (s State) NodeOfTPM(key Digest) string {
	for node := range s.tpmNodes.under(key[:]) {
		return node
	}
	return ""
}

func (s State) putTPM(t EnrolledTPM) State {
	s = s.dropTPM(t.Node)
	s.tpms, s.tpmNodes = s.tpms.put([]byte(t.Node), &t), s.tpmNodes.put(append(t.Key[:], t.Node...), t.Node)
	return s
}

func (s State) dropTPM(node string) State {
	if t, ok := s.TPM(node); ok {
		s.tpms, s.tpmNodes = s.tpms.drop([]byte(node)), s.tpmNodes.drop(append(t.Key[:], node...))
	}
	return s
}

// moveTPMs gives a changed node the TPM of the node that had one of its MAC addresses before the edit. So a rename
// does not open a node to the next machine that asks.
func (e *editor) moveTPMs() {
	if e.before.tpms.len() == 0 {
		return
	}
	for _, name := range e.changedNodes {
		n, _ := e.Node(name)
		var owners []string
		for _, i := range n.Interfaces {
			if was, ok := e.before.NodeByMAC(i.MAC); ok {
				owners = append(owners, was.Name)
			}
		}
		if len(owners) == 0 || slices.Contains(owners, name) {
			continue
		}
		if t, ok := e.before.TPM(owners[0]); ok {
			t.Node = name
			e.State = e.putTPM(t)
		}
	}
}

func (s State) checkTPM(t EnrolledTPM) error {
	if _, ok := s.Node(t.Node); !ok {
		return fmt.Errorf("node %s: %w", t.Node, ErrNotFound)
	}
	if t.Key.IsZero() || t.Firmware.Programs < 0 {
		return fmt.Errorf("%w TPM of node %s: it has no key, or a negative number of programs", ErrInvalid, t.Node)
	}
	return checkText("CA", t.CA, 256)
}

// EnrollTPM records the TPM of a node that has none. It is refused if another node has that TPM. It leaves no record
// in the history, which the first boot of a large cluster would fill.
type EnrollTPM struct {
	TPM EnrolledTPM `json:"tpm"`
}

// Kind implements Command.
func (EnrollTPM) Kind() string { return "tpm.enroll" }

func (c EnrollTPM) apply(s State, e entryContext) (State, error) {
	t := c.TPM
	if err := s.checkTPM(t); err != nil {
		return s, err
	}
	switch have, ok := s.TPM(t.Node); {
	case have.Key == t.Key:
		return s, nil
	case ok:
		return s, fmt.Errorf("another TPM of node %s %w", t.Node, ErrExists)
	case s.NodeOfTPM(t.Key) != "":
		return s, fmt.Errorf("TPM %s is %w by node %s", t.Key.Short(), ErrInUse, s.NodeOfTPM(t.Key))
	}
	t.By, t.Enrolled = "", e.at.UTC()
	return s.putTPM(t), nil
}

// AcceptTPMs replaces the enrolled TPMs of nodes. For a TPM that its node has already, it replaces only the firmware.
type AcceptTPMs struct {
	TPMs []EnrolledTPM `json:"tpms"`
}

// Kind implements Command.
func (AcceptTPMs) Kind() string { return "tpm.accept" }

func (c AcceptTPMs) apply(s State, e entryContext) (State, error) {
	if len(c.TPMs) == 0 {
		return s, fmt.Errorf("%w change: it names no TPM", ErrInvalid)
	}
	var names []string
	action := "accept firmware of"
	for _, t := range c.TPMs {
		if err := s.checkTPM(t); err != nil {
			return s, err
		}
		have, _ := s.TPM(t.Node)
		if have.Key != t.Key {
			have, action = EnrolledTPM{Node: t.Node, Key: t.Key, By: e.author, Enrolled: e.at.UTC()}, "accept TPM of"
		}
		have.Firmware = t.Firmware
		s, names = s.putTPM(have), append(names, t.Node)
	}
	s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(names), Action: action}
	return s, nil
}

// maxTPMCAs bounds Cluster.TPMCAs, in bytes. A vendor's certificate has about 1,500.
const maxTPMCAs = 256 << 10

// SetTPMCAs replaces Cluster.TPMCAs. TPMs that are enrolled stay so.
type SetTPMCAs struct {
	CAs [][]byte `json:"cas,omitempty"`
}

// Kind implements Command.
func (SetTPMCAs) Kind() string { return "tpm.cas" }

func (c SetTPMCAs) apply(s State, e entryContext) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	if size := len(slices.Concat(c.CAs...)); size > maxTPMCAs {
		return s, fmt.Errorf("%w CAs of TPMs: %d bytes, at most %d; give only those of your machines' TPMs",
			ErrInvalid, size, maxTPMCAs)
	}
	cluster := *s.cluster
	cluster.TPMCAs, cluster.Revision = c.CAs, e.rev
	s.cluster, s.operation = &cluster, &Operation{Kind: "CAs of TPMs", Action: "set"}
	return s, nil
}

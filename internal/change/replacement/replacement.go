// Package replacement lets a technician ask for the MAC addresses and the BMC certificate of a node's new parts, and an
// operator confirm that. They decide who gets the node's secrets and its BMC's password, so a request has no effect.
package replacement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/boot/switchport"
)

// Manager is the fleet.Manager of the fields that a confirmation writes, so that samara apply keeps them.
const Manager = "replacement confirm"

// NewParts is what a technician says about the new parts of a node. A Planner looks for what it lacks.
type NewParts struct {
	MACs        []string `json:"macs,omitempty"`        // each is MAC for the primary interface, or INTERFACE=MAC
	Certificate string   `json:"certificate,omitempty"` // the SHA-256 fingerprint of the BMC's certificate
}

// A Planner completes and checks requests.
type Planner struct {
	State   fleet.State
	Unknown []fleet.UnknownMachine // the newest first
	Sees    func(node string) bool // whether an error may name a node

	// NewCertificate is redfish.NewCertificate. If it is nil, no BMC is asked.
	NewCertificate func(bmc.Machine) (string, error)
}

// Plan returns the request for a node in maintenance, and warnings about what else the repair needs.
func (p Planner) Plan(node string, parts NewParts) (r fleet.Replacement, warnings []string, err error) {
	m, ok := p.State.Maintenance(node)
	if !ok {
		return r, nil, fmt.Errorf("maintenance of %.80s: %w; samara maintenance list shows all", node, fleet.ErrNotFound)
	}
	if r.MACs, err = p.macsOf(m, parts.MACs); err != nil {
		return r, nil, err
	}
	for _, mac := range r.MACs {
		if other, taken := p.State.NodeByMAC(mac); taken && !p.Sees(other.Name) {
			return r, nil, fmt.Errorf("MAC %s %w: another node has it; check it, or ask an operator", mac, fleet.ErrExists)
		}
	}
	r.Certificate = strings.ToLower(strings.ReplaceAll(parts.Certificate, ":", ""))
	machine := bmc.MachineOf(p.State, node)
	if r.Certificate == "" && machine.BMC.Driver == fleet.BMCRedfish && p.NewCertificate != nil {
		if r.Certificate, err = p.NewCertificate(machine); err != nil {
			warnings = append(warnings, fmt.Sprintf("the certificate of the BMC was not read: %v", err))
		}
	}
	if len(r.MACs) == 0 && r.Certificate == "" {
		return r, nil, fmt.Errorf("new parts of node %s: %w: %s; give --mac or --bmc-certificate", node, fleet.ErrNotFound,
			strings.Join(append(warnings, "no unknown machine has asked to boot from its switch port"), "; "))
	}
	edit, err := editOf(p.State, node, r)
	if err == nil {
		_, err = p.State.Apply(fleet.Entry{Command: edit}, p.State.Revision()+1)
	}
	return r, append(warnings, FurtherSteps(p.State, node, r)...), err
}

// macsOf parses NewParts.MACs. Without any, it returns that of the last unknown machine that has asked to boot as the
// node during its maintenance.
func (p Planner) macsOf(m fleet.Maintenance, texts []string) (map[string]fleet.MAC, error) {
	for _, u := range p.Unknown {
		if len(texts) == 0 && u.Node == m.Node && u.Boots() && u.Last.After(m.Since) {
			return map[string]fleet.MAC{switchport.Find(p.State, u).Interface.Name: u.MAC}, nil
		}
	}
	n, _ := p.State.Resolve(m.Node) // a maintenance ends with its node
	primary, _ := p.State.Primary(n.Settings)
	macs := map[string]fleet.MAC{}
	for _, text := range texts {
		name, address, named := strings.Cut(text, "=")
		if !named {
			name, address = cmp.Or(primary.Name, "default"), text
		}
		mac, err := fleet.ParseMAC(address)
		if err != nil {
			return nil, err
		}
		if _, repeated := macs[name]; repeated {
			return nil, fmt.Errorf("%w request: two MAC addresses for interface %.40q; write INTERFACE=MAC",
				fleet.ErrInvalid, name)
		}
		macs[name] = mac
	}
	return macs, nil
}

// Waiting returns the request of a node.
func Waiting(state fleet.State, node string) (fleet.Replacement, error) {
	m, _ := state.Maintenance(node)
	if m.Replacement == nil {
		return fleet.Replacement{}, fmt.Errorf("request for node %.80s: %w; samara maintenance list shows all",
			node, fleet.ErrNotFound)
	}
	return *m.Replacement, nil
}

// Confirm returns the edit that gives a node all that its request asks for, and FurtherSteps. The request must be the
// one with that revision, which is the one that the operator has seen.
func Confirm(state fleet.State, node string, seen fleet.Revision) (fleet.Edit, []string, error) {
	r, err := Waiting(state, node)
	if err != nil {
		return fleet.Edit{}, nil, err
	}
	if r.Revision != seen {
		return fleet.Edit{}, nil, fmt.Errorf("the request for node %s %w: it has the number %d, and %s asks for %s",
			node, fleet.ErrConflict, r.Revision, r.Author, Describe(r))
	}
	edit, err := editOf(state, node, r)
	return edit, FurtherSteps(state, node, r), err
}

func editOf(state fleet.State, node string, r fleet.Replacement) (fleet.Edit, error) {
	n, _ := state.Node(node)
	n.Interfaces, n.BMC.Certificate = slices.Clone(n.Interfaces), cmp.Or(r.Certificate, n.BMC.Certificate)
	for name, mac := range r.MACs {
		at := slices.IndexFunc(n.Interfaces, func(i fleet.Interface) bool { return i.Name == name })
		if at < 0 {
			return fleet.Edit{}, fmt.Errorf("interface %.40q of node %s: %w; samara node show %[2]s",
				name, node, fleet.ErrNotFound)
		}
		n.Interfaces[at].MAC = mac
	}
	return fleet.Put(n.WithoutSecrets()), nil // the password stays as it is
}

// FurtherSteps returns what else ties a node to its old mainboard, if r gives it a new MAC address.
func FurtherSteps(state fleet.State, node string, r fleet.Replacement) (steps []string) {
	if len(r.MACs) == 0 {
		return nil
	}
	n, _ := state.Node(node)
	if _, enrolled := state.TPM(node); enrolled {
		steps = append(steps, fmt.Sprintf("a new mainboard has another TPM; after the confirmation, boot it once and "+
			"have an operator accept that: samara node attest %s --accept-tpm", node))
	}
	if n.AssetKey != "" {
		steps = append(steps, "the machine boots only with the node's asset_key as its asset tag; "+
			"write that into a new mainboard, or have an operator change the setting")
	}
	if n.UUID != "" {
		steps = append(steps, "a new mainboard has another UUID; have an operator change the node's setting uuid")
	}
	return steps
}

// Describe returns what r asks for, such as "the MAC address 52:54:00:12:34:56 on default".
func Describe(r fleet.Replacement) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(r.MACs)) {
		parts = append(parts, fmt.Sprintf("the MAC address %s on %s", r.MACs[name], name))
	}
	if r.Certificate != "" {
		parts = append(parts, "the BMC certificate "+r.Certificate)
	}
	return strings.Join(parts, " and ")
}

// ConfirmCommand returns the command with which an operator confirms the request of a node.
func ConfirmCommand(node string, r fleet.Replacement) string {
	return fmt.Sprintf("samara replacement confirm %s %d", node, r.Revision)
}

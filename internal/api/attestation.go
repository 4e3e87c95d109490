package api

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// AgentAttest is AgentEnroll with evidence from a TPM.
var AgentAttest = Endpoint[tpm.AttestedRequest, fleet.EnrollResponse]{
	route: "POST " + tpm.EnrollPath, allow: anyone, fromRoot: true, limit: tpm.MaxRequest,
	doc: "Issue a node's certificate and manifest to the machine that has the node's address and TPM.",
}

var (
	agentChallenge = Endpoint[tpm.PublicKeys, tpm.Challenge]{
		route: "POST " + tpm.ChallengePath, allow: anyone, fromRoot: true, limit: fleet.MaxAgentRequest,
		doc: "A challenge that only the TPM with these keys can answer.",
	}
	ListAttestations = Endpoint[None, []nodestate.Trust]{
		route: "GET /v1/attestations", allow: viewers, scoped: true, reads: consistentRead, query: []Parameter{selectParam},
		doc: "Secure Boot, TPM and the last attestation of all nodes, or of the selected ones.",
	}
	AcceptAttestations = Endpoint[AcceptRequest, Acceptance]{
		route: "POST /v1/attestations/accept", allow: operators, changes: true, limit: maxNodeList,
		doc: "Accept the other TPM or the other firmware that the machines of nodes have shown.",
	}
	ListTPMCAs = Endpoint[None, []TPMCA]{
		route: "GET /v1/cluster/tpm-cas", allow: viewers, reads: consistentRead,
		doc: "The CAs of the vendors whose TPMs nodes may enroll. Without any, they may enroll every TPM.",
	}
	SetTPMCAs = Endpoint[fleet.SetTPMCAs, TPMCAChange]{
		route: "POST /v1/cluster/tpm-cas", allow: admins, reads: consistentRead, changes: true,
		doc: "Replace those CAs. Each item is a file with certificates in PEM or DER, or a PKCS #7 bundle.",
	}
)

// An AttestationHandler serves the trust in the TPMs and the firmware of nodes.
type AttestationHandler struct {
	Changer *Changer
	View    *monitor.View
}

// Routes implements Handler.
func (h AttestationHandler) Routes() []Route {
	return []Route{
		agentChallenge.Bind(h.challenge),
		ListAttestations.Bind(h.listAttestations),
		AcceptAttestations.Bind(h.acceptAttestations),
		ListTPMCAs.Bind(h.listTPMCAs),
		SetTPMCAs.Bind(h.setTPMCAs),
	}
}

// An AcceptRequest accepts what the machines of nodes have last shown.
type AcceptRequest struct {
	Select   string `json:"select"`             // nodes, as in package selection
	Firmware bool   `json:"firmware,omitempty"` // the firmware of machines with the enrolled TPM; otherwise other TPMs

	// Keys are those of the TPMs that a dry run has listed. If there are any, no other TPM is accepted.
	Keys []fleet.Digest `json:"keys,omitempty"`
}

// An Acceptance is the answer to an AcceptRequest.
type Acceptance struct {
	Revision fleet.Revision      `json:"revision"`
	DryRun   bool                `json:"dry_run,omitempty"`
	Accepted []fleet.EnrolledTPM `json:"accepted"`
}

// A TPMCA is the CA of a vendor of TPMs.
type TPMCA struct {
	Subject string    `json:"subject"`
	Expires time.Time `json:"expires"`
}

// A TPMCAChange has the CAs after a change.
type TPMCAChange struct {
	Revision fleet.Revision `json:"revision"`
	DryRun   bool           `json:"dry_run,omitempty"`
	CAs      []TPMCA        `json:"cas"`
}

func (h AttestationHandler) challenge(_ context.Context, r *Request, k tpm.PublicKeys) (tpm.Challenge, error) {
	return attestation.NewChallenge(r.State, k)
}

func (h AttestationHandler) listAttestations(_ context.Context, r *Request, _ None) ([]nodestate.Trust, error) {
	names, err := r.selectedOrOwn()
	if err != nil {
		return nil, err
	}
	return h.trustOf(r, names)
}

func (h AttestationHandler) trustOf(r *Request, names []string) ([]nodestate.Trust, error) {
	nodes, err := r.nodesNamed(names)
	all := make([]nodestate.Trust, len(nodes))
	for i, n := range nodes {
		all[i] = nodestate.TrustOf(r.State, n, h.View.Present(n.Name), h.View.WarningsOf(n.Name), r.now())
		all[i].NeedsFirmware = all[i].Running && attestation.NeedsFirmware(r.State, n, all[i].Boot)
	}
	return all, err
}

func (h AttestationHandler) acceptAttestations(ctx context.Context, r *Request, q AcceptRequest) (Acceptance, error) {
	r.readNewest(ctx)
	names, err := r.selectNodes(q.Select)
	if err != nil {
		return Acceptance{}, err
	}
	all, err := h.trustOf(r, names)
	if err != nil {
		return Acceptance{}, err
	}
	accepted := []fleet.EnrolledTPM{}
	for _, t := range all {
		shown, ok := t.NewFirmware()
		if !q.Firmware {
			if shown, ok, err = t.NewTPM(); err != nil {
				return Acceptance{}, err
			}
		}
		if ok && len(q.Keys) > 0 && !slices.Contains(q.Keys, shown.Key) {
			return Acceptance{}, fmt.Errorf("the TPM that asks for node %s %w meanwhile; look at it again",
				t.Node, fleet.ErrConflict)
		}
		if ok {
			accepted = append(accepted, shown)
		}
	}
	if len(accepted) == 0 {
		return Acceptance{r.State.Revision(), r.DryRun, accepted}, nil
	}
	done, err := h.Changer.Change(ctx, r, fleet.AcceptTPMs{TPMs: accepted})
	if !q.Firmware {
		r.warnings = append(r.warnings, movedTPMWarnings(r.State, accepted)...)
	}
	return Acceptance{done.Revision, done.DryRun, accepted}, err
}

// movedTPMWarnings names the nodes whose TPM is accepted for another node. They stay enrolled, since a node without an
// enrolled TPM would enroll the next machine that asks.
func movedTPMWarnings(state fleet.State, accepted []fleet.EnrolledTPM) (warnings []string) {
	for _, t := range accepted {
		other := state.NodeOfTPM(t.Key)
		if other != "" && !slices.ContainsFunc(accepted, func(a fleet.EnrolledTPM) bool { return a.Node == other }) {
			warnings = append(warnings, fmt.Sprintf("TPM %s stays enrolled for node %s, too, so its machine can boot as "+
				"either node until you delete %[2]s or accept its next board", t.Key.Short(), other))
		}
	}
	return warnings
}

func (h AttestationHandler) listTPMCAs(_ context.Context, r *Request, _ None) ([]TPMCA, error) {
	c, _ := r.State.Cluster()
	return describeCAs(c.TPMCAs), nil
}

func describeCAs(cas [][]byte) []TPMCA {
	all := []TPMCA{}
	for _, der := range cas {
		if c, err := attestation.ParseCertificate(der); err == nil { // as setTPMCAs has found
			all = append(all, TPMCA{c.Subject.String(), c.NotAfter})
		}
	}
	return all
}

func (h AttestationHandler) setTPMCAs(ctx context.Context, r *Request, q fleet.SetTPMCAs) (TPMCAChange, error) {
	var cas [][]byte
	for i, file := range q.CAs {
		certificates, err := attestation.ParseCAs(file)
		if err != nil {
			return TPMCAChange{}, fmt.Errorf("file %d: %w", i+1, err)
		}
		for _, c := range certificates {
			cas = append(cas, c.Raw)
			if r.now().After(c.NotAfter) {
				r.warnings = append(r.warnings, fmt.Sprintf("CA %.100q has expired, and certifies no TPM; "+
					"ask its vendor for a newer certificate", c.Subject.String()))
			}
		}
	}
	slices.SortFunc(cas, bytes.Compare)
	cas = slices.CompactFunc(cas, bytes.Equal)
	if c, _ := r.State.Cluster(); slices.EqualFunc(c.TPMCAs, cas, bytes.Equal) { // which must not raise the format
		return TPMCAChange{r.State.Revision(), r.DryRun, describeCAs(cas)}, nil
	}
	done, err := h.Changer.Change(ctx, r, fleet.SetTPMCAs{CAs: cas})
	r.warnings = append(r.warnings, done.Warnings...)
	return TPMCAChange{done.Revision, done.DryRun, describeCAs(cas)}, err
}

// rollbackTPMWarnings names the changes of TPMs since a revision, which a rollback does not undo.
func rollbackTPMWarnings(state fleet.State, rev fleet.Revision) (warnings []string) {
	stays := map[string]string{
		fleet.SetTPMCAs{}.Kind():  "the CAs of TPMs have changed since, and stay; samara cluster tpm-cas shows them",
		fleet.AcceptTPMs{}.Kind(): "TPMs or firmware were accepted since, and stay; samara history shows the nodes",
	}
	for record := range state.History() {
		if text, ok := stays[record.Kind]; ok && record.Revision > rev && !slices.Contains(warnings, text) {
			warnings = append(warnings, text)
		}
	}
	return warnings
}

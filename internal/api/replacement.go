package api

import (
	"context"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/change/replacement"
)

// The endpoints of replacements. ListMaintenance has the requests that wait.
var (
	RequestReplacement = Endpoint[replacement.NewParts, ReplacementChange]{
		route: "POST /v1/nodes/{node}/replacement", allow: technicians, scoped: true, changes: true,
		doc: "Ask for new MAC addresses and a new BMC certificate for a node in maintenance.",
	}
	CancelReplacement = Endpoint[None, ReplacementChange]{
		route: "DELETE /v1/nodes/{node}/replacement", allow: technicians, scoped: true, changes: true,
		doc: "Reject or withdraw the request for a node.",
	}
	ConfirmReplacement = Endpoint[ReplacementConfirmation, Change]{
		route: "POST /v1/nodes/{node}/replacement/confirm", allow: operators, changes: true, edits: true,
		doc: "Give a node what its request asks for, unless another request has replaced that one.",
	}
)

// A ReplacementChange has the request that was made or canceled.
type ReplacementChange struct {
	Change
	Replacement fleet.Replacement `json:"replacement"`
}

// A ReplacementConfirmation names the request that an operator has seen.
type ReplacementConfirmation struct {
	Revision fleet.Revision `json:"revision"` // of the request
}

// certificateTimeout is how long a request waits for the TLS handshake of a BMC.
const certificateTimeout = 10 * time.Second

func (h HardwareHandler) requestReplacement(
	ctx context.Context, r *Request, parts replacement.NewParts,
) (ReplacementChange, error) {
	r.readNewest(ctx)
	r.rewindIfRepeated()
	p := replacement.Planner{State: r.State, Unknown: h.View.Unknown(r.State)}
	p.Sees = func(node string) bool { return r.Limit.Has(r.State, node) }
	if r.may(technicians) { // the dry run of a viewer reaches no BMC
		p.NewCertificate = func(m bmc.Machine) (string, error) {
			ctx, cancel := context.WithTimeout(ctx, certificateTimeout)
			defer cancel()
			return redfish.NewCertificate(ctx, m)
		}
	}
	node := r.PathValue("node")
	asked, warnings, err := p.Plan(node, parts)
	if err != nil {
		return ReplacementChange{}, err
	}
	done, err := h.Changer.Change(ctx, r, fleet.RequestReplacement{Node: node, Replacement: &asked})
	done.Warnings = append(done.Warnings, warnings...)
	answer := ReplacementChange{done, asked}
	if !r.DryRun {
		answer.Replacement.Revision = done.Revision
	}
	return answer, err
}

func (h HardwareHandler) cancelReplacement(ctx context.Context, r *Request, _ None) (ReplacementChange, error) {
	r.readNewest(ctx)
	r.rewindIfRepeated()
	waiting, err := replacement.Waiting(r.State, r.PathValue("node"))
	if err != nil {
		return ReplacementChange{}, err
	}
	done, err := h.Changer.Change(ctx, r, fleet.RequestReplacement{Node: r.PathValue("node")})
	return ReplacementChange{done, waiting}, err
}

func (h HardwareHandler) confirmReplacement(
	ctx context.Context, r *Request, q ReplacementConfirmation,
) (Change, error) {
	var steps []string
	compute := func(state fleet.State) (edit fleet.Edit, _ []fleet.Condition, err error) {
		edit, steps, err = replacement.Confirm(state, r.PathValue("node"), q.Revision)
		return edit, state.Unchanged(edit, 1), err
	}
	done, err := h.Changer.ChangeConfig(ctx, r, EditOptions{Manager: replacement.Manager}, compute)
	done.Warnings = append(done.Warnings, steps...)
	return done, err
}

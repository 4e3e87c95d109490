// Package hwinventory reads the parts, firmware versions and BIOS settings of a machine by Redfish.
package hwinventory

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
)

// Hardware is what a Redfish BMC knows of its machine. Texts are printable.
type Hardware struct {
	Parts []fleet.Part

	// Settings are the present BIOS settings as text, without passwords and without what identifies a machine.
	// Pending are those that the next boot changes, with their new values.
	Settings, Pending map[string]string

	// Registry is nil if the BMC has none. It is shared among machines, and must not be changed.
	Registry bios.Registry

	// An error is not an absence: what could not be read completely is named here, and is left out above.
	UnreadKinds    []fleet.PartKind
	UnreadSettings bool   // also Pending and Registry
	Failure        string // the first reason for either; "" if they are only out of scope, or the machine is off
	Withheld       bool   // The BMC does not offer what is unread, as without a license. Another try would not help.

	// Off means that the machine was off. Some BMCs then list only a part of its GPUs, adapters, disks and firmware, so
	// a part that is missing has not been removed for sure.
	Off bool
}

// A Scope is how much Read reads.
type Scope int

// The scopes.
const (
	Everything Scope = iota // takes hundreds of requests
	BIOSOnly                // the BIOS settings; all kinds of parts are in UnreadKinds
)

// Read reads the hardware of a machine, which may be off. The error means that nothing was read. It wraps
// bmc.ErrRejected if the BMC does not accept the password.
func Read(
	ctx context.Context, p *redfish.Pacer, registries *bios.RegistryCache, m bmc.Machine, scope Scope,
) (Hardware, error) {
	var h Hardware
	err := p.InLongSession(ctx, m, func(ctx context.Context, r *redfish.Session) error {
		b, err := bios.Read(ctx, r, registries)
		h.Settings, h.Pending, h.Registry = b.Settings, b.ShownPending(), b.Registry
		h.UnreadSettings, h.UnreadKinds, h.Off = err != nil, fleet.PartKinds(), r.System.IsOff()
		if scope == Everything {
			w := readParts(ctx, r)
			h.Parts, h.UnreadKinds, h.Off = w.result(), w.unreadKinds(), w.off
			err = firstFault(err, w.failed)
		}
		if err == nil {
			return nil
		}
		h.Withheld = isWithheld(err)
		if err = redfish.ExplainInSession(m, err); h.UnreadSettings && len(h.Parts) == 0 {
			return err
		}
		h.Failure, _ = bmc.Describe(err)
		return nil
	})
	if err != nil {
		return Hardware{}, err
	}
	return h, nil
}

// isWithheld reports whether an error means that a BMC does not offer a resource. Supermicro answers Forbidden if it
// lacks a license.
func isWithheld(err error) bool {
	switch redfish.StatusOf(err) {
	case http.StatusPaymentRequired, http.StatusForbidden, http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return true
	}
	return errors.Is(err, bios.ErrNoSettings)
}

// firstFault returns the first of two errors, but does not let a withheld resource hide another error.
func firstFault(a, b error) error {
	if isWithheld(a) && b != nil && !isWithheld(b) {
		return b
	}
	return cmp.Or(a, b)
}

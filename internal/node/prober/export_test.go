//go:build system

package prober

import (
	"net/netip"

	"github.com/samara-hpc/samara/internal/node/agentreport"
)

// The tests with real sockets are in another package, because the lab imports this one.

var ErrNoCarrier = errNoCarrier

// SendAgain sends a probe to a node that has not answered the last one.
func SendAgain(conn *agentreport.Socket, to netip.AddrPort) error {
	return send(conn, Probe{To: to, Datagram: []byte("x"), repeated: true})
}

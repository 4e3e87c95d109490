// Package agentreport passes the report of an agent to the features that read it. Each feature has a Handler in its own
// package, and internal/controller/report.go lists them in order. The package stands alone so that all of them can
// import it.
package agentreport

import (
	"cmp"
	"crypto/x509"
	"net"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// An Exchange is one report and the answer to it. Handlers change only Report, Answer and NeedsOrigin.
type Exchange struct {
	State        fleet.State // the local replica: a report waits for no leader
	Now          time.Time
	Node         fleet.Node          // the sender, without the settings of its profiles
	Interface    fleet.Interface     // the one at which other nodes reach it
	Certificates []*x509.Certificate // the chain that it has shown

	Report      fleet.Report
	Boot        fleet.Boot // the boot as the journal has it after the report; zero until it is recorded
	Answer      fleet.ReportResponse
	NeedsOrigin bool // the peers in Answer do not suffice
}

// A Handler is one feature's part of an exchange. It runs for each report of each node, and for many nodes at once, so
// it must not wait or do work for the whole cluster. It cannot fail: it leaves out of the answer what it
// does not know.
type Handler func(*Exchange)

// A Pipeline records reports in a journal, and calls handlers in order.
type Pipeline struct {
	Journal *observe.Journal
	Before  []Handler // run before the report is recorded, and may limit or complete it
	After   []Handler // run after that, and can read Exchange.Boot
}

// Answer records a report and returns the answer to it.
func (p Pipeline) Answer(x *Exchange) fleet.ReportResponse {
	for _, handle := range p.Before {
		handle(x)
	}
	x.Boot = p.Journal.RecordReport(x.Node.Name, x.Interface.MAC, x.Report)
	for _, handle := range p.After {
		handle(x)
	}
	return x.Answer
}

// Wake asks the agent of a boot for a report or a reboot. The datagram may be lost.
func Wake(conn *net.UDPConn, state fleet.State, b fleet.Boot, w fleet.WakeUp) {
	cluster, _ := state.Cluster()
	n, _ := state.Node(b.Node)
	i, ok := n.Interface(b.MAC)
	if !ok || !i.IP.IsValid() {
		n, _ = state.Resolve(b.Node)
		i, _ = state.Primary(n.Settings)
	}
	if i.IP.IsValid() {
		key := cluster.WakeKey(cmp.Or(b.EnrolledAs, b.Node), b.ID)
		to := netip.AddrPortFrom(i.IP, cluster.SwarmPort())
		_, _ = conn.WriteToUDPAddrPort(fleet.NewWakeUp(key, w, time.Now()), to)
	}
}

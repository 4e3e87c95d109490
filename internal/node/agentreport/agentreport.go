// Package agentreport passes the report of an agent to the features that read it. Each feature has a Handler in its own
// package, and internal/controller/report.go lists them in order. The package stands alone so that all of them can
// import it.
package agentreport

import (
	"cmp"
	"crypto/x509"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// An Exchange is one report and the answer to it. Handlers change only Report, Answer and NeedsOrigin.
type Exchange struct {
	State        fleet.State // the local replica: a report waits for no leader
	Now          time.Time
	Node         fleet.Node          // the sender, without the settings of its profiles
	Interface    fleet.Interface     // the one at which other nodes reach it
	Address      netip.Addr          // of Interface, in the family that the node has booted with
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
	if x.Now.Sub(x.Boot.LastSeen) > fleet.MaxReportGap { // the report was late, so only another one shows a live node
		x.Answer.Interval = time.Second
	}
	x.Answer.CutOff = p.Journal.IsCutOff()
	return x.Answer
}

// Inventory returns a handler that asks for the disks of a node while a journal lacks them.
func Inventory(journal *observe.Journal) Handler {
	return func(x *Exchange) { x.Answer.WantInventory = journal.LacksInventory(x.Node.Name, x.Report.Disks) }
}

// Health answers with a node's health policy, and with changed settings that may mend what the node fails.
func Health(x *Exchange) {
	node := x.Node.Name
	x.Answer.Checks = newChecks(x.State, node, x.Report.Health)
	x.Answer.Undrain = newUndrain(x.State, x.Boot)
	x.Answer.Health = x.State.HealthPolicyOf(x.Node)
	x.Answer.Undeclared = undeclared(x.State.For(node), node, x.Report.Faults)
}

// newChecks returns the present health checks of a node that fails other ones, or nil.
func newChecks(state fleet.State, node string, h fleet.HealthReport) *fleet.HealthChecks {
	if h.Failure == "" {
		return nil
	}
	n, err := state.For(node).Resolve(node)
	if checks := n.HealthChecks(); err == nil && checks.ID() != h.Checks {
		return &checks
	}
	return nil
}

// undeclared returns the interfaces among the faults of a node that it need not have.
func undeclared(state fleet.State, node string, faults []fleet.Fault) (names []string) {
	for _, f := range faults[:min(len(faults), fleet.MaxFaults)] {
		if f.Kind == fleet.FaultInterface {
			names = append(names, f.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	for _, i := range netif.DeclaredOf(state, node) {
		names = slices.DeleteFunc(names, func(name string) bool { return name == i.Name })
	}
	return names
}

// newUndrain returns the present undrain command of a node that may run it next, or nil. Such a node is up and does not
// get ready, or it has run a drain command, which is always the present one.
func newUndrain(state fleet.State, b fleet.Boot) *string {
	isStuck := b.Failure != "" && b.Reached(fleet.PhaseBooted) && !b.Reached(fleet.PhaseReady)
	isWithdrawn := b.Health.Withdrawal == fleet.WithdrawalDraining || b.Health.Withdrawal == fleet.WithdrawalDrained
	if !isStuck && !isWithdrawn && !b.Draining {
		return nil
	}
	n, exists := state.Node(b.Node)
	switch {
	case !exists:
		return nil
	case isWithdrawn || b.Draining:
		return new(state.DrainingOf(n).Undrain)
	}
	return new(state.BootUndrainOf(n))
}

// Wake asks the agent of a boot for a report or a reboot. The datagram may be lost.
func Wake(conn *Socket, state fleet.State, b fleet.Boot, w fleet.WakeUp) {
	if to, datagram := WakeUp(state, b, w, time.Now()); to.IsValid() {
		conn.Send(datagram, to)
	}
}

// WakeUp returns the datagram of Wake, and its destination. That is not valid if the node has no address.
func WakeUp(state fleet.State, b fleet.Boot, w fleet.WakeUp, now time.Time) (to netip.AddrPort, datagram []byte) {
	cluster, _ := state.Cluster()
	key := cluster.WakeKey(cmp.Or(b.EnrolledAs, b.Node), b.ID)
	return AddressOf(state, b.Node, b.MAC), fleet.NewWakeUp(key, w, now)
}

// AddressOf returns where the agent of a node listens for datagrams, if it has booted from the interface with that MAC.
// It is not valid if the node has no address.
func AddressOf(state fleet.State, node string, mac fleet.MAC) netip.AddrPort {
	cluster, _ := state.Cluster()
	n, _ := state.Node(node)
	i, ok := n.Interface(mac)
	if !ok || !state.AddressOf(i).IsValid() {
		n, _ = state.Resolve(node)
		i, _ = state.Primary(n.Settings)
	}
	return netip.AddrPortFrom(state.AddressOf(i), cluster.SwarmPort())
}

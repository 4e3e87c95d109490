package prober

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/agentreport"
)

// probesPerSocket is how many probes of one step share a socket. A probe for a dead node stays in the socket's buffer
// for the 3 s in which the kernel tries ARP, and the default buffer takes about 270 small datagrams. With one socket,
// the probes for a few dead racks would hold up those for the living.
const probesPerSocket = 32

// Run takes a step at every StepInterval and sends its probes, until ctx ends. isCutOff gives the argument of Step.
func (p *Prober) Run(
	ctx context.Context, state func() fleet.State, self string, source agentreport.Source, isCutOff func() bool,
) error {
	var sockets []*agentreport.Socket
	var receiving sync.WaitGroup
	defer func() {
		for _, conn := range sockets {
			_ = conn.Close()
		}
		receiving.Wait()
	}()
	for retry.Sleep(ctx, StepInterval) == nil {
		for i, probe := range p.Step(state(), self, isCutOff()) {
			at := i / probesPerSocket
			if at >= len(sockets) {
				if conn, err := agentreport.OpenSocket(source); err == nil {
					sockets = append(sockets, conn)
					receiving.Go(func() { p.receiveFrom(conn) })
				} else if len(sockets) == 0 {
					p.recordSend(probe, err)
					continue
				}
			}
			p.recordSend(probe, send(sockets[at%len(sockets)], probe))
		}
	}
	return nil
}

var errNoCarrier = errors.New("the link has no carrier")

// send sends a probe, and returns an error if it has not left this machine. The kernel accepts a datagram for a link
// without carrier, so only the route shows that. To save time, it is looked up only if the last probe had no answer.
func send(conn *agentreport.Socket, probe Probe) error {
	if err := conn.TrySend(probe.Datagram, probe.To); err != nil || !probe.repeated {
		return err
	}
	routes, err := netlink.RouteGetWithOptions(probe.To.Addr().AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	if err == nil && len(routes) > 0 && routes[0].Flags&unix.RTNH_F_LINKDOWN != 0 {
		return errNoCarrier
	}
	return nil
}

// receiveFrom receives answers until the socket is closed.
func (p *Prober) receiveFrom(conn *agentreport.Socket) {
	for buffer := make([]byte, 64); ; {
		n, err := conn.Read(buffer)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		p.Receive(buffer[:n])
	}
}

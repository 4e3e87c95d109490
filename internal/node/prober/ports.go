package prober

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// This file probes the machines that boot their own disks. They have no agent, so it connects to their ready ports.

const (
	connectTimeout = 5 * time.Second  // TCP sends three SYNs in this time
	answerInterval = 10 * time.Second // between connections that succeed, which a server such as sshd logs
)

// A Dialer is net.Dialer.DialContext.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// A readyPort is where a node accepts connections once it is ready.
type readyPort struct {
	node    string
	address netip.AddrPort
}

// RunPorts records in a journal which nodes boot their own disks, and whether their ports answer, until ctx ends.
func RunPorts(ctx context.Context, state func() fleet.State, journal *observe.Journal, dial Dialer) error {
	var (
		running sync.WaitGroup
		stops   = map[readyPort]context.CancelFunc{}
		seen    fleet.Revision
	)
	defer running.Wait()
	for err := error(nil); err == nil; err = retry.Sleep(ctx, StepInterval) {
		s := state()
		if s.LastChange() == seen {
			continue
		}
		seen = s.LastChange()
		ports := readyPorts(s)
		journal.SetLocal(ports)
		for p, stop := range stops {
			if ports[p.node] != p.address {
				stop()
				delete(stops, p)
			}
		}
		for node, address := range ports {
			if p := (readyPort{node, address}); address.IsValid() && stops[p] == nil {
				watching, stop := context.WithCancel(ctx)
				stops[p] = stop
				running.Go(func() { p.watch(watching, journal, dial) })
			}
		}
	}
	return nil
}

// readyPorts returns the nodes that boot their own disks. The port of a node without a ready port or an address is not
// valid.
func readyPorts(s fleet.State) map[string]netip.AddrPort {
	ports := map[string]netip.AddrPort{}
	for n := range s.ResolveAll() {
		if !n.BootsLocally() {
			continue
		}
		ports[n.Name] = netip.AddrPort{}
		if i, _ := s.Primary(n.Settings); n.ReadyPort != 0 {
			ports[n.Name] = netip.AddrPortFrom(s.AddressOf(i), uint16(n.ReadyPort))
		}
	}
	return ports
}

// watch connects to the port again and again, until ctx ends.
func (p readyPort) watch(ctx context.Context, journal *observe.Journal, dial Dialer) {
	for pause := time.Duration(0); retry.Sleep(ctx, pause) == nil; {
		connecting, cancel := context.WithTimeout(ctx, connectTimeout)
		conn, err := dial(connecting, "tcp", p.address.String())
		cancel()
		if ctx.Err() == nil {
			journal.RecordPort(p.node, p.address, err == nil)
		}
		pause = retryInterval
		if err == nil {
			_ = conn.Close() // nothing was sent
			pause = answerInterval
		}
	}
}

package bootagent

import (
	"context"
	"net"
	"net/netip"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// listenForWakeUps does what controllers ask for: it triggers a report, or has runReporter reboot the node. Without such requests the node
// reports at intervals.
func (a *agent) listenForWakeUps(ctx context.Context) {
	select {
	case <-a.enrolled:
	case <-ctx.Done():
		return
	}
	at := net.UDPAddrFromAddrPort(netip.AddrPortFrom(a.manifest.Address.Addr(), a.manifest.SwarmPort))
	conn, err := net.ListenUDP("udp4", at)
	if err != nil {
		a.log.Warn("cannot listen for requests to report, reporting at intervals", "err", err)
		return
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	defer conn.Close()
	var last uint64
	for buffer := make([]byte, 64); ; {
		n, _, err := conn.ReadFromUDPAddrPort(buffer)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			_ = retry.Sleep(ctx, reportDelay)
			continue
		}
		switch fleet.ReadWakeUp(a.manifest.WakeKey, buffer[:n], &last) {
		case fleet.WakeUpReboot:
			if !a.ownsMachine {
				continue
			}
			a.rebooting.Store(true)
			a.timeline.notify()
		case fleet.WakeUpReport:
			a.timeline.notify()
		}
	}
}

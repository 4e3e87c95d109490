package bootagent

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/reportloop"
)

// A wakeUpListener receives the datagrams of controllers.
type wakeUpListener struct {
	log           *slog.Logger
	timeline      *timeline
	manifest      *fleet.Manifest
	machine       *machine
	requestReboot func()
	powerOff      func(context.Context)

	answersProbes atomic.Bool // is set once the port is open
}

func (l *wakeUpListener) addTo(r *fleet.Report) { r.AnswersProbes = l.answersProbes.Load() }

// listen does what controllers ask for: it answers a probe, triggers a report, powers the node off, or has
// runReporter reboot it. Without such requests the node reports at intervals.
func (l *wakeUpListener) listen(ctx context.Context) {
	at := net.UDPAddrFromAddrPort(netip.AddrPortFrom(l.manifest.Address.Addr(), l.manifest.SwarmPort))
	conn, err := net.ListenUDP("udp", at)
	if err != nil {
		l.log.Warn("cannot listen for requests to report, reporting at intervals", "err", err)
		return
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	defer conn.Close()
	l.answersProbes.Store(true)
	var recent recentWakeUps
	var poweringOff sync.WaitGroup // probes must be answered meanwhile
	defer poweringOff.Wait()
	for buffer := make([]byte, 64); ; {
		n, from, err := conn.ReadFromUDPAddrPort(buffer)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			_ = retry.Sleep(ctx, reportloop.Delay)
			continue
		}
		if answer := fleet.AnswerProbe(l.manifest.WakeKey, buffer[:n]); answer != nil {
			_, _ = conn.WriteToUDPAddrPort(answer, from) // the controller asks again
			continue
		}
		switch recent.read(l.manifest.WakeKey, buffer[:n]) {
		case fleet.WakeUpReboot:
			if l.machine.owned {
				l.requestReboot()
				l.timeline.Notify()
			}
		case fleet.WakeUpPowerOff:
			if l.machine.owned {
				poweringOff.Go(func() { l.powerOff(ctx) })
			}
		case fleet.WakeUpReport:
			l.timeline.Notify()
		}
	}
}

// recentWakeUps are the times in the last valid wake-ups, the newest first. They serve only to recognize a repeated
// datagram, and are not compared: a controller whose clock is ahead must not make the node deaf to the others.
type recentWakeUps [64]uint64

// read returns what a datagram wants, or 0 if it is not valid or was received before.
func (r *recentWakeUps) read(key, datagram []byte) fleet.WakeUp {
	var sent uint64
	wants := fleet.ReadWakeUp(key, datagram, &sent)
	if wants == 0 || slices.Contains(r[:], sent) {
		return 0
	}
	copy(r[1:], r[:])
	r[0] = sent
	return wants
}

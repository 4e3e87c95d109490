package bootagent

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestControllersWakeTheAgent(t *testing.T) {
	a := testAgent(quietLog(), t.TempDir())
	free, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	at := free.LocalAddr().(*net.UDPAddr)
	conn, err := net.DialUDP("udp4", nil, at)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = free.Close()
	key := fleet.Cluster{IDKey: []byte("key")}.WakeKey("n1", "b1")
	a.manifest = fleet.Manifest{Address: netip.MustParsePrefix("127.0.0.1/8"), SwarmPort: uint16(at.Port), WakeKey: key}
	a.machine.owned, a.wakeUps.powerOff = true, func(context.Context) { a.timeline.Notify() }
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		a.wakeUps.listen(ctx)
	}()
	defer func() { cancel(); <-ended }()
	woken := func(message []byte, wait time.Duration) bool {
		for limit := time.After(wait); ; {
			_, _ = conn.Write(message) // the agent may not listen yet
			select {
			case <-a.timeline.Changed:
				return true
			case <-limit:
				return false
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
	now := time.Now()
	first := fleet.NewWakeUp(key, fleet.WakeUpReport, now)
	if !woken(first, time.Minute) {
		t.Fatal("a controller's datagram does not wake the agent")
	}
	other := fleet.Cluster{IDKey: []byte("key")}.WakeKey("n1", "b2")
	for what, message := range map[string][]byte{
		"repeated":        first,
		"of another boot": fleet.NewWakeUp(other, fleet.WakeUpReport, now.Add(time.Second)),
		"short":           first[:10],
		"empty":           {},
	} {
		if woken(message, 50*time.Millisecond) {
			t.Errorf("a datagram that is %s wakes the agent", what)
		}
	}
	if !woken(fleet.NewWakeUp(key, fleet.WakeUpReport, now.Add(time.Second)), time.Minute) {
		t.Error("the next datagram does not wake the agent")
	}
	if !woken(fleet.NewWakeUp(key, fleet.WakeUpReport, now.Add(-time.Hour)), time.Minute) {
		t.Error("a controller whose clock is behind that of another does not wake the agent")
	}
	if !woken(fleet.NewWakeUp(key, fleet.WakeUpPowerOff, now.Add(time.Minute)), time.Minute) {
		t.Error("a request to power off is not passed on")
	}
	probe, answer := fleet.NewProbe(key, 7), make([]byte, 64)
	_, _ = conn.Write(probe)
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	n, err := conn.Read(answer)
	if err != nil || !bytes.Equal(answer[:n], fleet.AnswerProbe(key, probe)) || !a.wakeUps.answersProbes.Load() {
		t.Errorf("a probe: got the answer %x, %v; reported as answered: %t", answer[:n], err, a.wakeUps.answersProbes.Load())
	}
}

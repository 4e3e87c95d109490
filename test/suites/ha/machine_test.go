//go:build system

package ha

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/test/lab"
)

// A machine is a node with a simulated agent. It gets its script, its lease and its certificate from real controllers,
// reports over TLS as seldom as they allow, answers their probes and obeys their wake-ups. Only the content of its
// reports is made up.
type machine struct {
	*lab.Host
	wakeUps chan []byte
	changed chan struct{}
	off     func()                 // cuts its power
	wakeKey atomic.Pointer[[]byte] // of its boot; nil while no agent runs

	mu    sync.Mutex
	fault fault // of this boot
}

// A fault changes the report of a sound node.
type fault func(*fleet.Report)

func sound(*fleet.Report) {}

// badImage is an image with which no machine passes its health checks.
const badImage = "bad"

// set replaces the fault of the machine, which reports at once.
func (m *machine) set(f fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// switchOn resets the machine, and boots it with a fault that lasts until its next boot. It runs until the test ends.
func (m *machine) switchOn(t *testing.T, from *head, f fault) {
	t.Helper()
	if m.off != nil {
		m.off()
	}
	conn := m.openPort(t)
	m.wakeUps, m.changed, m.fault = make(chan []byte, 16), make(chan struct{}, 1), f
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	m.off = func() { cancel(); _ = conn.Close(); running.Wait() }
	t.Cleanup(m.off)
	running.Go(func() { m.listen(conn) })
	running.Go(func() {
		for retry.Sleep(ctx, 100*time.Millisecond) == nil {
			if e, err := from.enroll(ctx, m.Host); err == nil { // else it tries again, as firmware does
				m.run(ctx, e)
				m.set(sound)
			}
		}
	})
}

// openPort opens the port for probes and wake-ups. The socket of the last boot may still exist: a process that another
// test is starting has a copy of it until its exec. SO_REUSEADDR allows both, and the newer one gets the datagrams.
func (m *machine) openPort(t *testing.T) *net.UDPConn {
	t.Helper()
	reusing := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		set := func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) }
		failed := c.Control(set)
		return errors.Join(failed, err)
	}}
	var conn net.PacketConn
	must(t, m.Do(func() (err error) {
		conn, err = reusing.ListenPacket(t.Context(), "udp4", fmt.Sprint(":", fleet.DefaultPorts.Swarm))
		return err
	}))
	return conn.(*net.UDPConn)
}

// listen answers probes and queues wake-ups, until the socket is closed.
func (m *machine) listen(conn *net.UDPConn) {
	for {
		datagram := make([]byte, 128)
		n, from, err := conn.ReadFromUDPAddrPort(datagram)
		if err != nil {
			return
		}
		key := m.wakeKey.Load()
		if key == nil {
			continue
		}
		if answer := fleet.AnswerProbe(*key, datagram[:n]); answer != nil {
			_, _ = conn.WriteToUDPAddrPort(answer, from) // the controller asks again
			continue
		}
		select {
		case m.wakeUps <- datagram[:n]:
		default:
		}
	}
}

// script has a machine fetch its boot script.
func (h *head) script(m *lab.Host) (string, error) {
	firmware := http.Client{Transport: &http.Transport{DialContext: m.Dialer(false), DisableKeepAlives: true}}
	resp, err := firmware.Get(fmt.Sprintf("http://%s:%d/boot/%s", h.Host.Address, fleet.DefaultPorts.Boot, m.MAC))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	script, err := io.ReadAll(resp.Body)
	return string(script), err
}

// enroll has a machine fetch its script, its lease and its certificate.
func (h *head) enroll(ctx context.Context, m *lab.Host) (e lab.Enrollment, err error) {
	script, err := h.script(m)
	if err != nil {
		return e, err
	}
	if _, err := m.RequestLease(ctx); err != nil {
		return e, err
	}
	return m.Enroll(ctx, script, m.MAC)
}

// run is the agent of one boot. It returns when the node reboots, or ctx ends.
func (m *machine) run(ctx context.Context, e lab.Enrollment) {
	agent := client.New(e.Config)
	defer agent.Close()
	post := func(path string, body, answer any) error {
		r := client.Request{Method: http.MethodPost, Path: path, Body: body, Idempotent: true, AskAll: true}
		return agent.Call(ctx, r, answer)
	}
	m.wakeKey.Store(&e.Manifest.WakeKey)
	defer m.wakeKey.Store(nil)
	kept, started := soundReport(e.Manifest), time.Now()
	kept.AnswersProbes = m.wakeUps != nil // only switchOn opens its port
	for ctx.Err() == nil {
		r := kept
		r.Uptime = time.Since(started)
		m.mu.Lock()
		m.fault(&r)
		m.mu.Unlock()
		var answer fleet.ReportResponse
		if err := post(fleet.AgentReportPath, r, &answer); err != nil {
			answer.Interval = time.Second
		} else if r.Rebooting {
			return
		}
		if answer.Files != "" && answer.Files != kept.Files.Runtime.ID {
			kept.Files.Runtime.ID, answer.Interval = answer.Files, 0
		}
		if len(answer.Faults.Cleared) > 0 {
			m.set(sound)
		}
		for _, i := range answer.Inspections {
			kept.Files.Inspections, answer.Interval = kept.Files.Inspections+1, 0
			result := drift.Result{ID: i.ID, Serial: kept.Files.Inspections}
			if i.Repair {
				m.set(sound)
			} else {
				missing := drift.Difference{Path: r.Files.Drift, Kind: drift.Drifted, What: []string{"missing"}}
				result.Differences = append(result.Differences, missing)
			}
			_ = post(drift.AgentPath, result, new(struct{})) // the next answer asks again
		}
		select {
		case datagram := <-m.wakeUps:
			wants := fleet.ReadWakeUp(e.Manifest.WakeKey, datagram, new(uint64))
			kept.Rebooting = kept.Rebooting || wants == fleet.WakeUpReboot
		case <-m.changed:
		case <-time.After(min(answer.Interval, fleet.MaxReportGap)):
		case <-ctx.Done():
		}
	}
}

// soundReport returns the report of a machine without a fault of its own.
func soundReport(m fleet.Manifest) fleet.Report {
	r := fleet.Report{
		UserProcesses: new(false),

		Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}, {Phase: fleet.PhaseReady}},
		Image:  fleet.ImageRef{Name: m.Image, Version: m.Version},
		Swarm:  fleet.SwarmReport{Blob: m.Root.Digest, Have: m.Root.Size, Complete: true, FromOrigin: m.Root.Size},
		Files:  fleet.OverlayStatus{Compared: true},
		Health: fleet.HealthReport{Hardware: readyReport.Health.Hardware, Compared: true},
		BMC:    fleet.BMCReport{State: fleet.BMCUntouched},
	}
	if m.Image == badImage {
		failsCheck(&r, "gpus")
	}
	return r
}

// stopsAt ends the boot of a report at a phase that it reached some time ago.
func stopsAt(r *fleet.Report, p fleet.Phase, age time.Duration) {
	r.Phases = []fleet.PhaseReport{{Phase: fleet.PhaseAgent, Age: age}, {Phase: p, Age: age}}
}

func failsCheck(r *fleet.Report, name string) {
	stopsAt(r, fleet.PhaseBooted, 0)
	r.Health.Failure = "check " + name + ": exit status 1"
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

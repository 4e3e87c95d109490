package power

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	reference "github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/clock"
	"github.com/bougou/go-ipmi/pkg/hal/mock"
	"github.com/bougou/go-ipmi/pkg/server"
	"github.com/bougou/go-ipmi/pkg/transport/udp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/console"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func do(t *testing.T, m bmc.Machine, a Action) Result {
	t.Helper()
	s := NewSwitch(t.TempDir())
	s.poll = 20 * time.Millisecond
	return s.Do(t.Context(), []bmc.Machine{m}, a, nil)[0]
}

// freeUDP returns an address that nobody listens at.
func freeUDP(t *testing.T) netip.AddrPort {
	t.Helper()
	free, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer free.Close()
	return free.LocalAddr().(*net.UDPAddr).AddrPort()
}

// startReferenceBMC starts the BMC that comes with our IPMI library, for the user admin with the password secret.
func startReferenceBMC(t *testing.T, at netip.AddrPort) {
	t.Helper()
	b := reference.New(reference.DeviceInfo{DeviceID: 32, IPMIVersion: 0x20}, [16]byte{}, mock.New(), reference.WithClock(clock.Real))
	u, err := b.Users.Add(2, "admin")
	if err != nil {
		t.Fatal(err)
	}
	u.SetPassword([]byte("secret"))
	u.Enabled = true
	u.ChannelAccess[1] = reference.UserChannelAccess{MaxPrivilege: reference.PrivilegeLevelAdministrator, Enabled: true}
	conn, err := udp.Listen(at.String())
	if err != nil {
		t.Fatal(err)
	}
	s := server.NewServer(b, conn)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); _ = s.Serve(ctx) }()
	t.Cleanup(func() { cancel(); _ = s.Close(); <-ended })
}

func TestIPMISwitchesMachines(t *testing.T) { switchByIPMI(t, startReferenceBMC) }

// switchByIPMI starts a BMC, and switches its machine on and off.
func switchByIPMI(t *testing.T, start func(*testing.T, netip.AddrPort)) {
	t.Helper()
	at := freeUDP(t)
	start(t, at)
	login := fleet.BMC{Address: at.Addr(), Port: int(at.Port()), User: "admin", Password: fleet.Secret("secret")}
	m := bmc.Machine{Node: "n1", BMC: login}
	for _, step := range []struct {
		a     Action
		state State
	}{{On, StateOn}, {Status, StateOn}, {Off, StateOff}, {Status, StateOff}} {
		if got := do(t, m, step.a); got != (Result{Node: "n1", State: step.state}) {
			t.Fatalf("%s: %+v, want %s", step.a, got, step.state)
		}
	}
	m.BMC.Password = fleet.Secret("wrong")
	if got := do(t, m, Status); !strings.Contains(got.Error, "--bmc-password") {
		t.Errorf("with a wrong password: %+v", got)
	}
}

func TestSiteProgramSwitchesMachines(t *testing.T) {
	dir := t.TempDir()
	script := `#!/bin/sh
[ "$SAMARA_BMC_PASSWORD" = secret ] || exit 3
read -r words </proc/$$/cmdline
case $words in *secret*) exit 4;; esac
f=` + dir + `/state
case $1 in status) read -r state <"$f"; echo "$state";; *) echo "$1" >"$f";; esac
`
	for name, text := range map[string]string{"pdu": script, "state": "off\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	m := bmc.Machine{Node: "n1", BMC: fleet.BMC{
		Address:  netip.MustParseAddr("10.2.0.1"),
		Template: "pdu",
		Password: fleet.Secret("secret"),
	}}
	s := NewSwitch(dir)
	for _, a := range []Action{On, Off} {
		if got := s.Do(t.Context(), []bmc.Machine{m}, a, nil)[0]; string(got.State) != string(a) || got.Error != "" {
			t.Errorf("%s: %+v", a, got)
		}
	}
	settings.Observe(t, fleet.Node{Name: "n1", Settings: fleet.Settings{BMC: m.BMC}}, "bmc.template", "pdu")
	m.BMC.Template = "missing"
	if got := s.Do(t.Context(), []bmc.Machine{m}, Status, nil)[0]; !strings.Contains(got.Error, "--bmc-template") {
		t.Errorf("without the program: %+v", got)
	}
}

func TestCauseOfATimeoutLacksTheAddress(t *testing.T) {
	m := bmc.Machine{Node: "n17", BMC: fleet.BMC{Address: netip.MustParseAddr("10.2.0.17")}}
	text, cause := bmc.Describe(errTimeout(m, 20*time.Second, nil))
	if want := "no answer from its BMC within 20s"; cause != want || !strings.Contains(text, "17") {
		t.Errorf("%q has the cause %q, want %q", text, cause, want)
	}
}

func openConsole(t *testing.T, m bmc.Machine, o bmc.ConsoleOptions) (io.ReadWriteCloser, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	return console.Open(ctx, m, o)
}

func mustOpenConsole(t *testing.T, m bmc.Machine, o bmc.ConsoleOptions) io.ReadWriteCloser {
	t.Helper()
	c, err := openConsole(t, m, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

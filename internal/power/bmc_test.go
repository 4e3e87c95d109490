package power

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	reference "github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/clock"
	"github.com/bougou/go-ipmi/pkg/hal/mock"
	"github.com/bougou/go-ipmi/pkg/server"
	"github.com/bougou/go-ipmi/pkg/transport/udp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func newRedfishServer(t *testing.T) *redfish.Server {
	t.Helper()
	l, err := net.Listen("tcp4", "0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	r := redfish.Start(l)
	t.Cleanup(r.Close)
	return r
}

// machineOf returns the machine behind a server, as its node is configured.
func machineOf(t *testing.T, r *redfish.Server) Machine {
	t.Helper()
	port := r.Listener.Addr().(*net.TCPAddr).Port
	mac, err := fleet.ParseMAC(redfish.MAC)
	if err != nil {
		t.Fatal(err)
	}
	return Machine{Node: "n1", MACs: []fleet.MAC{mac}, BMC: fleet.BMC{Address: netip.MustParseAddr("127.0.0.1"), Port: port, User: "admin", Password: fleet.Secret("secret"), Driver: fleet.BMCRedfish,
		Certificate: r.Fingerprint()}}
}

func do(t *testing.T, m Machine, a Action) Result {
	t.Helper()
	s := NewSwitch(t.TempDir())
	s.poll = 20 * time.Millisecond
	return s.Do(t.Context(), []Machine{m}, a, func(int) {})[0]
}

func TestRedfishSwitchesMachines(t *testing.T) {
	r := newRedfishServer(t)
	m := machineOf(t, r)
	r.Busy = 1
	for _, step := range []struct {
		a     Action
		state State
		reset string // "" if nothing was to do
	}{{Status, StateOff, ""}, {On, StateOn, "On"}, {On, StateOn, ""}, {Cycle, StateOn, "ForceRestart"}, {Soft, StateOff, "GracefulShutdown"}, {Reset, StateOn, "On"}, {Off, StateOff, "ForceOff"}} {
		r.Resets = nil
		if got := do(t, m, step.a); got != (Result{Node: "n1", State: step.state}) {
			t.Fatalf("%s: %+v, want %s", step.a, got, step.state)
		}
		if got := strings.Join(r.Resets, " "); got != step.reset {
			t.Errorf("%s: the BMC got the resets %q, want %q", step.a, got, step.reset)
		}
	}
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{BMC: m.BMC}}
	at := r.Listener.Addr().(*net.TCPAddr)
	settings.Observe(t, n, "bmc.address", "127.0.0.1")
	settings.Observe(t, n, "bmc.port", strconv.Itoa(at.Port))
	settings.Observe(t, n, "bmc.driver", "redfish")
	settings.Observe(t, n, "bmc.certificate", r.Fingerprint())
	settings.Observe(t, n, "bmc.user", r.Login.UserName)
	settings.Observe(t, n, "bmc.password", r.Login.Password)
	if want := (redfish.Boot{Enabled: "Once", Target: "Pxe"}); r.Booted != want || r.Sessions != 0 {
		t.Errorf("booted from %+v, want %+v; %d sessions are left open", r.Booted, want, r.Sessions)
	}
	m.BootURL = "http://10.1.0.1:7601/loader/snponly.efi"
	do(t, m, Cycle)
	if want := (redfish.Boot{Enabled: "Once", Mode: "UEFI", Target: "UefiHttp", URL: m.BootURL}); r.Booted != want {
		t.Errorf("booted from %+v, want %+v", r.Booted, want)
	}
}

func TestRedfishErrorsSayWhatToDo(t *testing.T) {
	r := newRedfishServer(t)
	r.On = true
	for what, c := range map[string]struct {
		change func(*Machine)
		a      Action
		want   string
	}{
		"a wrong password":                                  {func(m *Machine) { m.BMC.Password = fleet.Secret("wrong") }, Status, "samara node set n1 --ipmiuser"},
		"an unknown certificate":                            {func(m *Machine) { m.BMC.Certificate = "" }, Status, r.Fingerprint() + ": samara power trust n1"},
		"another certificate":                               {func(m *Machine) { m.BMC.Certificate = strings.Repeat("0", 64) }, Status, "samara node unset n1 --ipmicert"},
		"a certificate to trust that is not the former one": {func(m *Machine) { m.BMC.Certificate = strings.Repeat("0", 64) }, Certificate, "another certificate than the trusted one"},
		"a certificate to trust without Redfish":            {func(m *Machine) { m.BMC.Driver = "" }, Certificate, "not asked by Redfish"},
		"no address":                                        {func(m *Machine) { m.BMC.Address = netip.Addr{} }, Status, "--ipmiaddr"},
		"the BMC of another node":                           {func(m *Machine) { m.MACs = []fleet.MAC{{2}} }, Off, "belongs to another machine"},
	} {
		m := machineOf(t, r)
		c.change(&m)
		if got := do(t, m, c.a); !strings.Contains(got.Error, c.want) || strings.Contains(got.Error, "secret") {
			t.Errorf("%s: %+v, want an error with %q", what, got, c.want)
		}
	}
	if len(r.Resets) > 0 {
		t.Errorf("the BMC got the resets %q", r.Resets)
	}
}

func TestCertificatesThatAreNotTrustedYetAreRead(t *testing.T) {
	r := newRedfishServer(t)
	trusted := machineOf(t, r)
	fresh := trusted
	fresh.BMC.Certificate, fresh.BMC.User = "", ""
	for want, m := range map[string]Machine{"": trusted, r.Fingerprint(): fresh} {
		if got := do(t, m, Certificate); got != (Result{Node: "n1", Certificate: want}) {
			t.Errorf("got %+v, want the certificate %q", got, want)
		}
	}
}

func TestBMCThatDoesNothingIsNotBelieved(t *testing.T) {
	r := newRedfishServer(t)
	r.On, r.Lies = true, true
	s := NewSwitch("")
	s.action = 5 * time.Second
	if got := s.Do(t.Context(), []Machine{machineOf(t, r)}, Off, func(int) {})[0]; got.State != StateOn || !strings.Contains(got.Error, "still on") {
		t.Errorf("off: %+v, want that it is still on", got)
	}
}

func TestSlowBMCsHoldUpNobody(t *testing.T) {
	good, hanging, later := newRedfishServer(t), newRedfishServer(t), newRedfishServer(t)
	good.On, hanging.Hangs, later.HangsLater = true, true, true
	var machines []Machine
	for i := range 200 {
		m := machineOf(t, good)
		switch i % 40 {
		case 0:
			m = machineOf(t, hanging)
		case 20:
			m = machineOf(t, later)
		}
		// A BMC gets one request at a time, by its address: these have one each.
		m.Node, m.BMC.Address = fmt.Sprintf("n%d", i), netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i)})
		machines = append(machines, m)
	}
	s := NewSwitch("")
	s.status = 10 * time.Second
	start := time.Now()
	results := s.Do(t.Context(), machines, Status, func(int) {})
	took := time.Since(start)
	for i, r := range results {
		if i%20 == 0 && !strings.Contains(r.Error, "no answer") || i%20 != 0 && r.State != StateOn {
			t.Errorf("%s: %+v", r.Node, r)
		}
	}
	if took >= 4*s.status { // one after the other, the ten that hang would take ten deadlines
		t.Errorf("%s for 200 machines, with a deadline of %s", took, s.status)
	}
}

// TestMoreBMCsHangThanAreAskedAtATime has no bound but the one that docs/power.md states: a deadline for each maxRequests of them.
func TestMoreBMCsHangThanAreAskedAtATime(t *testing.T) {
	r := newRedfishServer(t)
	r.Hangs = true
	machines := slices.Repeat([]Machine{machineOf(t, r)}, 2*maxRequests+1)
	for i := range machines {
		machines[i].BMC.Address = netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i)})
	}
	s := NewSwitch("")
	s.status = 2 * time.Second
	start := time.Now()
	for _, r := range s.Do(t.Context(), machines, Status, func(int) {}) {
		if !strings.Contains(r.Error, "no answer") {
			t.Errorf("got %+v, want no answer", r)
		}
	}
	if took := time.Since(start); took >= 10*s.status { // three are needed; one after the other they would take 129
		t.Errorf("%s for %d BMCs that hang, with a deadline of %s", took, len(machines), s.status)
	}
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
	bmc := fleet.BMC{Address: at.Addr(), Port: int(at.Port()), User: "admin", Password: fleet.Secret("secret")}
	m := Machine{Node: "n1", BMC: bmc}
	for _, step := range []struct {
		a     Action
		state State
	}{{On, StateOn}, {Status, StateOn}, {Off, StateOff}, {Status, StateOff}} {
		if got := do(t, m, step.a); got != (Result{Node: "n1", State: step.state}) {
			t.Fatalf("%s: %+v, want %s", step.a, got, step.state)
		}
	}
	m.BMC.Password = fleet.Secret("wrong")
	if got := do(t, m, Status); !strings.Contains(got.Error, "--ipmipass") {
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
	m := Machine{Node: "n1", BMC: fleet.BMC{Address: netip.MustParseAddr("10.2.0.1"), Template: "pdu", Password: fleet.Secret("secret")}}
	s := NewSwitch(dir)
	for _, a := range []Action{On, Off} {
		if got := s.Do(t.Context(), []Machine{m}, a, func(int) {})[0]; string(got.State) != string(a) || got.Error != "" {
			t.Errorf("%s: %+v", a, got)
		}
	}
	settings.Observe(t, fleet.Node{Name: "n1", Settings: fleet.Settings{BMC: m.BMC}}, "bmc.template", "pdu")
	m.BMC.Template = "missing"
	if got := s.Do(t.Context(), []Machine{m}, Status, func(int) {})[0]; !strings.Contains(got.Error, "--ipmitemplate") {
		t.Errorf("without the program: %+v", got)
	}
}

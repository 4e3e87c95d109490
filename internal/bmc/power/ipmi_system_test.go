//go:build system

package power

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/ipmisim"
)

// ipmitool runs ipmitool against the BMC of a machine, and returns its lines.
func ipmitool(t *testing.T, m bmc.Machine, suite uint8, command string) []string {
	t.Helper()
	login := fmt.Sprintf("-I lanplus -C %d -H %s -p %d -U admin -P secret ", suite, m.BMC.Address, m.BMC.Port)
	cmd := exec.CommandContext(t.Context(), "ipmitool", strings.Fields(login+command)...)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("ipmitool %s: %v, %s (test/prepare test installs it)", command, err, &errs)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// newOpenIPMI starts ipmi_sim, and returns its machine, and where the machine's serial port is connected.
func newOpenIPMI(t *testing.T) (bmc.Machine, net.Listener) {
	t.Helper()
	serial, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = serial.Close() })
	at := freeUDP(t)
	b, err := ipmisim.Start(t.TempDir(), at, serial.Addr().(*net.TCPAddr).AddrPort(), exec.Command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	login := fleet.BMC{Address: at.Addr(), Port: int(at.Port()), User: "admin", Password: []byte("secret")}
	return bmc.Machine{Node: "n1", BMC: login}, serial
}

func TestIPMISendsWhatIPMIToolSends(t *testing.T) {
	bmctest.EachIPMI(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
		for mode, options := range map[fleet.BootMode]string{fleet.BootUEFI: " options=efiboot", fleet.BootLegacy: ""} {
			script := filepath.Join(t.TempDir(), "script")
			if err := os.WriteFile(script, []byte("chassis bootdev pxe"+options+"\npower on\npower off\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			ipmitool(t, m, uint8(b.Model.Suites[0]), "exec "+script)
			want := writes(b)
			m.BootMode = mode
			do(t, m, On)
			do(t, m, Off)
			if got := writes(b); !slices.Equal(got, want) || len(got) != 4 {
				t.Errorf("%s: the BMC got %q, and from ipmitool %q", mode, got, want)
			}
		}
	})
}

func TestSensorsOfOpenIPMIAreThoseThatIPMIToolShows(t *testing.T) {
	m, _ := newOpenIPMI(t)
	var want, got []string
	for _, line := range ipmitool(t, m, 3, "-c sdr list full") { // name, value, unit, state
		f := strings.Split(line, ",")
		if value, err := strconv.ParseFloat(f[1], 64); err == nil && f[2] != "Volts" {
			want = append(want, fmt.Sprint(f[0], " ", math.Round(value*100)/100))
		}
	}
	found := sensorsByIPMI(t, m, 3)
	for _, r := range found.Readings {
		got = append(got, fmt.Sprint(r.Name, " ", *r.Value))
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) || len(got) != 6 || found.Error != "" || len(found.Warnings) > 0 {
		t.Errorf("got %q, and from ipmitool %q; %q, %q", got, want, found.Error, found.Warnings)
	}
	events := ipmitool(t, m, 3, "-c sel elist last 3") // ID, date, time, sensor, event, direction
	same := func(e sensors.Event, line string) bool {
		f := strings.Split(line, ",")
		return strings.Contains(strings.ReplaceAll(e.Message, " - ", " "), strings.TrimSpace(f[4])) &&
			strings.Contains(e.Message, "Fan2") == strings.Contains(f[3], "Fan2") &&
			strings.Contains(e.Message, "deasserted") == (f[5] == "Deasserted")
	}
	if !slices.EqualFunc(found.Events, events, same) {
		t.Errorf("got %+v, and from ipmitool %q", found.Events, events)
	}
}

func TestOperatorSwitchesMachinesOfOpenIPMI(t *testing.T) {
	m, _ := newOpenIPMI(t)
	m.BMC.User = "operator"
	for _, m.BMC.Driver = range []string{fleet.BMCLANPlus, fleet.BMCLAN} {
		for a, want := range map[Action]State{Cycle: StateOn, Off: StateOff} {
			if got := do(t, m, a); got != (Result{Node: "n1", State: want}) {
				t.Errorf("%s by %s: %+v, want %s", a, m.BMC.Driver, got, want)
			}
		}
	}
	// By IPMI 2.0, ipmi_sim gives any user the level that it asks for.
	if got := checkByIPMI(t, m); !strings.Contains(got.BMC, "as operator") || len(got.Problems) > 0 {
		t.Errorf("check by IPMI 1.5: %+v", got)
	}
}

func TestConsoleOfOpenIPMI(t *testing.T) {
	m, serial := newOpenIPMI(t)
	first := mustOpenConsole(t, m, bmc.ConsoleOptions{})
	port, err := serial.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = port.Close() }()
	if _, err := io.WriteString(port, "login: "); err != nil {
		t.Fatal(err)
	}
	bmctest.Expect(t, first, "login: ")
	for _, key := range []string{"r", "o", "ot\r"} {
		if _, err := io.WriteString(first, key); err != nil {
			t.Fatal(err)
		}
	}
	bmctest.Expect(t, port, "root\r")
	if _, err := openConsole(t, m, bmc.ConsoleOptions{}); !errors.Is(err, fleet.ErrInUse) {
		t.Errorf("a second session: %v, want ErrInUse", err)
	}
	second := mustOpenConsole(t, m, bmc.ConsoleOptions{TakeOver: func(netip.AddrPort) bool { return true }})
	_ = first.Close()
	if _, err := openConsole(t, m, bmc.ConsoleOptions{}); !errors.Is(err, fleet.ErrInUse) {
		t.Errorf("after the session was closed that had lost the console: %v, want ErrInUse", err)
	}
	_ = second.Close()
	mustOpenConsole(t, m, bmc.ConsoleOptions{})
}

func TestLampOfOpenIPMIIsSwitchedAsByIPMITool(t *testing.T) {
	at := freeUDP(t)
	b, err := ipmisim.Start(t.TempDir(), at, at, exec.Command) // nobody reads its console
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	m := bmc.Machine{BMC: fleet.BMC{Address: at.Addr(), Port: int(at.Port()), User: "admin", Password: []byte("secret")}}
	if got := do(t, m, Identify); got != (Result{State: StateLampOn}) || b.Lamp() != "255 1" {
		t.Errorf("on: got %+v, and the lamp is %q, want 255 1", got, b.Lamp())
	}
	got, ours := do(t, m, IdentifyOff), b.Lamp()
	do(t, m, Identify)
	ipmitool(t, m, 3, "chassis identify 0")
	if got != (Result{State: StateLampOff}) || ours != b.Lamp() {
		t.Errorf("off: got %+v, and the lamp is %q, but %q after ipmitool", got, ours, b.Lamp())
	}
}

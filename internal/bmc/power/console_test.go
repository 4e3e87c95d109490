package power

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
)

func newSOLServer(t *testing.T) (*ipmi.Server, Machine) {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	b, err := ipmi.Start(conn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b, Machine{Node: "n1", BMC: fleet.BMC{Address: b.Address.Addr(), Port: int(b.Address.Port()), User: "admin", Password: fleet.Secret("secret")}}
}

func openConsole(t *testing.T, m Machine, o ConsoleOptions) (io.ReadWriteCloser, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	return OpenConsole(ctx, m, o)
}

// expect reads a text from a console.
func expect(t *testing.T, c io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("the console printed %.200q, want %.200q; %v", got, want, err)
	}
}

func TestSerialOverLAN(t *testing.T) { eachIPMI(t, serialOverLAN) }

func serialOverLAN(t *testing.T, b *ipmi.Server, m Machine) {
	c, err := openConsole(t, m, ConsoleOptions{})
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("0123456789abcdef", 1000)
	b.Print(long)
	expect(t, c, long)
	if n, err := c.Write([]byte(long[:1000])); n != 1000 || err != nil {
		t.Errorf("Write: %d, %v", n, err)
	}
	if got := b.Console.TXString(); got != long[:1000] {
		t.Errorf("the machine got %q", got)
	}
	b.Print("login: ")
	expect(t, c, "login: ")
	if err := c.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	if id := b.BMC.SOL.ActiveSessionID(1); id != 0 {
		t.Errorf("session %x still has the console", id)
	}
}

func TestConsoleIsTakenFromOthersOnRequest(t *testing.T) { eachIPMI(t, consoleIsTakenOnRequest) }

func consoleIsTakenOnRequest(t *testing.T, _ *ipmi.Server, m Machine) {
	first, err := openConsole(t, m, ConsoleOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if _, err := openConsole(t, m, ConsoleOptions{}); !errors.Is(err, fleet.ErrInUse) || !strings.Contains(err.Error(), "samara console n1 --steal") {
		t.Errorf("a console that another program has: %v, want ErrInUse and what to do", err)
	}
	second, err := openConsole(t, m, ConsoleOptions{TakeOver: func(netip.AddrPort) bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	if _, err := io.ReadAll(first); !errors.Is(err, errSOLEnded) {
		t.Errorf("the first session ends with %v, want %v", err, errSOLEnded)
	}
	_ = first.Close()
	if _, err := second.Write([]byte("x")); err != nil {
		t.Errorf("after the first session was closed, the second one: %v", err)
	}
}

func TestConsoleErrorsSayWhatToDo(t *testing.T) { eachIPMI(t, consoleErrorsSayWhatToDo) }

func consoleErrorsSayWhatToDo(t *testing.T, _ *ipmi.Server, good Machine) {
	for what, c := range map[string]struct {
		change func(*Machine)
		want   string
	}{
		"a wrong password": {func(m *Machine) { m.BMC.Password = fleet.Secret("wrong") },
			"samara node set n1 --bmc-user"},
		"no user":    {func(m *Machine) { m.BMC.User = "" }, "samara node set n1 --bmc-user"},
		"no address": {func(m *Machine) { m.BMC.Address = netip.Addr{} }, "samara node set n1 --bmc-address"},
		"IPMI 1.5": {func(m *Machine) { m.BMC.Driver = fleet.BMCLAN },
			"samara node set n1 --bmc-driver lanplus"},
	} {
		m := good
		c.change(&m)
		if _, err := openConsole(t, m, ConsoleOptions{}); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want an error with %q", what, err, c.want)
		}
	}
}

// A BMC, or who sends packets in its name, must not stop a controller.
func FuzzConsolePackets(f *testing.F) {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		f.Fatal(err)
	}
	b, err := ipmi.Start(conn)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(b.Close)
	m := Machine{Node: "n1", BMC: fleet.BMC{Address: b.Address.Addr(), Port: int(b.Address.Port()), User: "admin", Password: fleet.Secret("secret")}}
	c, err := OpenConsole(f.Context(), m, ConsoleOptions{})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = c.Close() })
	go func() { _, _ = io.Copy(io.Discard, c) }()
	header := []byte{6, 0, 0xff, 7, 6, 0x01, 0, 0, 0, 0, 0, 0, 0, 0}
	f.Add(append(bytes.Clone(header), 6, 0, 1, 0, 0, 0, 'h', 'i'))
	header[5] = 0xc1 // encrypted
	f.Add(append(bytes.Clone(header), 4, 0, 1, 2, 3, 4))
	f.Add(append(append(bytes.Clone(header), 32, 0), make([]byte, 60)...))
	f.Fuzz(func(_ *testing.T, packet []byte) { c.(*solConsole).bmc.link.route(packet) })
}

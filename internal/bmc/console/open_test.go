package console

import (
	"context"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
)

func newSOLServer(t *testing.T) (*ipmi.Server, bmc.Machine) {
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
	return b, bmc.Machine{Node: "n1", BMC: fleet.BMC{
		Address:  b.Address.Addr(),
		Port:     int(b.Address.Port()),
		User:     "admin",
		Password: fleet.Secret("secret"),
	}}
}

func openConsole(t *testing.T, m bmc.Machine, o bmc.ConsoleOptions) (io.ReadWriteCloser, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	return Open(ctx, m, o)
}

func TestSerialOverLAN(t *testing.T) { bmctest.EachIPMI(t, serialOverLAN) }

func serialOverLAN(t *testing.T, b *ipmi.Server, m bmc.Machine) {
	c, err := openConsole(t, m, bmc.ConsoleOptions{})
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("0123456789abcdef", 1000)
	b.Print(long)
	bmctest.Expect(t, c, long)
	if n, err := c.Write([]byte(long[:1000])); n != 1000 || err != nil {
		t.Errorf("Write: %d, %v", n, err)
	}
	if got := b.Console.TXString(); got != long[:1000] {
		t.Errorf("the machine got %q", got)
	}
	b.Print("login: ")
	bmctest.Expect(t, c, "login: ")
	if err := c.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	if id := b.BMC.SOL.ActiveSessionID(1); id != 0 {
		t.Errorf("session %x still has the console", id)
	}
}

func TestConsoleErrorsSayWhatToDo(t *testing.T) { bmctest.EachIPMI(t, consoleErrorsSayWhatToDo) }

func consoleErrorsSayWhatToDo(t *testing.T, _ *ipmi.Server, good bmc.Machine) {
	for what, c := range map[string]struct {
		change func(*bmc.Machine)
		want   string
	}{
		"a wrong password": {func(m *bmc.Machine) { m.BMC.Password = fleet.Secret("wrong") },
			"samara node set n1 --bmc-user"},
		"no user":    {func(m *bmc.Machine) { m.BMC.User = "" }, "samara node set n1 --bmc-user"},
		"no address": {func(m *bmc.Machine) { m.BMC.Address = netip.Addr{} }, "samara node set n1 --bmc-address"},
		"IPMI 1.5": {func(m *bmc.Machine) { m.BMC.Driver = fleet.BMCLAN },
			"samara node set n1 --bmc-driver lanplus"},
	} {
		m := good
		c.change(&m)
		_, err := openConsole(t, m, bmc.ConsoleOptions{})
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want an error with %q", what, err, c.want)
		}
	}
}

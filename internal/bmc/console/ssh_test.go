package console

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

// newSSHConsole starts a BMC whose console is reached by SSH: with IPMI off, but for a DGX, which must name it.
func newSSHConsole(t *testing.T, p personality.Name) (*redfish.Server, *redfish.SSH, bmc.ConsoleOptions) {
	t.Helper()
	r := bmctest.NewRedfishServer(t, p)
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := r.StartSSH(l)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	r.Protocol("IPMI")["ProtocolEnabled"] = false
	if p == personality.DGX {
		named := redfish.Object{"ServiceEnabled": true, "Port": r.Protocol("SSH")["Port"]}
		r.Resources[r.System]["SerialConsole"] = redfish.Object{"SSH": named}
	}
	return r, s, bmc.ConsoleOptions{HostKeys: t.TempDir()}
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

func press(t *testing.T, c io.Writer, keys ...string) {
	t.Helper()
	for _, k := range keys {
		if n, err := io.WriteString(c, k); n != len(k) || err != nil {
			t.Fatalf("typing %q: %d, %v", k, n, err)
		}
	}
}

func TestRedfishConsoleBySSH(t *testing.T) {
	t.Parallel()
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r, s, o := newSSHConsole(t, p)
		bmctest.ListInterfaces(r)
		m := bmctest.MachineOf(t, r)
		c := mustOpenConsole(t, m, o)
		bmctest.ExpectLogin(t, c)
		press(t, c, "root\r")
		bmctest.Expect(t, c, "root\r")
		_ = c.Close()

		other := m
		other.MACs = []fleet.MAC{{2}}
		if _, err := openConsole(t, other, o); err == nil || !strings.Contains(err.Error(), "belongs to another machine") {
			t.Errorf("the BMC of another machine: %v", err)
		}

		if err := s.NewKey(); err != nil {
			t.Fatal(err)
		}
		_, err := openConsole(t, m, o)
		if err == nil || !strings.Contains(err.Error(), "on this controller: rm ") {
			t.Fatalf("another host key: %v, want what to do", err)
		}
		_, file, _ := strings.Cut(err.Error(), "on this controller: rm ")
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		mustOpenConsole(t, m, o)

		s.Rejects.Store(true)
		if _, err := openConsole(t, m, o); !errors.Is(err, bmc.ErrRejected) {
			t.Errorf("a user without SSH: %v, want ErrRejected, after which nobody tries again at once", err)
		}
		if r.Sessions != 0 {
			t.Errorf("%d sessions of Redfish are left open", r.Sessions)
		}
	})
}

func TestUsersOfConsolesDoNotReachTheCommandLine(t *testing.T) {
	t.Parallel()
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r, _, o := newSSHConsole(t, p)
		c := mustOpenConsole(t, bmctest.MachineOf(t, r), o)
		bmctest.ExpectLogin(t, c)
		press(t, c, "a\x1c", "\x1b", "(", "(", "\r\x1bT", "\x1b[A")
		bmctest.Expect(t, c, map[personality.Name]string{
			personality.IDRAC:      "a\x1b((\r\x1bT\x1b[A",
			personality.ILO:        "a\x1c\x1b\r\x1bT\x1b[A",
			personality.XCC:        "a\x1c\x1b\r\x1bT\x1b[A",
			personality.Supermicro: "a\x1c\x1b((\r\x1b\x1b[A",
			personality.OpenBMC:    "a\x1c\x1b((\r\x1bT\x1b[A",
			personality.DGX:        "a\x1c\x1b((\r\x1bT\x1b[A",
		}[p])
		press(t, c, "~") // at which the test BMC leaves the console by itself
		if prompt, err := io.ReadAll(c); len(prompt) > 0 && !errors.Is(err, errAtPrompt) {
			t.Errorf("at the prompt %q: %v, want %v", prompt, err, errAtPrompt)
		}
		if _, err := io.WriteString(c, "help\r"); err == nil {
			t.Error("keys are accepted after the console has ended")
		}
	})
}

func TestSSHConsoleIsTakenFromOthersOnRequest(t *testing.T) {
	t.Parallel()
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r, s, o := newSSHConsole(t, p)
		s.InUse.Store(true)
		m := bmctest.MachineOf(t, r)
		if p == personality.OpenBMC || p == personality.DGX { // which let several sessions share it
			bmctest.ExpectLogin(t, mustOpenConsole(t, m, o))
			return
		}
		canSteal := p == personality.ILO || p == personality.XCC
		_, err := openConsole(t, m, o)
		if !errors.Is(err, fleet.ErrInUse) || strings.Contains(err.Error(), "samara console n1 --steal") != canSteal {
			t.Fatalf("got %v, want ErrInUse and what to do", err)
		}
		if o.TakeOver = func(netip.AddrPort) bool { return true }; canSteal {
			bmctest.ExpectLogin(t, mustOpenConsole(t, m, o))
		}
	})
}

func TestRefusedEntryCommandIsQuoted(t *testing.T) {
	r, _, o := newSSHConsole(t, personality.ILO)
	named := redfish.Object{"ServiceEnabled": true, "Port": r.Protocol("SSH")["Port"], "ConsoleEntryCommand": "serial"}
	r.Resources[r.System]["SerialConsole"] = redfish.Object{"SSH": named}
	const want = `it answers "serial" with "No such command."`
	if _, err := openConsole(t, bmctest.MachineOf(t, r), o); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %s", err, want)
	}
}

func TestRedfishConsoleByIPMI(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		b, _ := newSOLServer(t)
		delete(r.Resources[r.System], "SerialConsole")
		r.Protocol("IPMI")["ProtocolEnabled"], r.Protocol("IPMI")["Port"] = true, b.Address.Port()
		c := mustOpenConsole(t, bmctest.MachineOf(t, r), bmc.ConsoleOptions{})
		b.Print("login: ")
		bmctest.Expect(t, c, "login: ")

		r.Protocol("IPMI")["ProtocolEnabled"], r.Protocol("SSH")["ProtocolEnabled"] = false, false
		_, err := openConsole(t, bmctest.MachineOf(t, r), bmc.ConsoleOptions{})
		if err == nil || !strings.Contains(err.Error(), "no serial console while IPMI over LAN") {
			t.Errorf("with IPMI and SSH off: %v, want an error that says so", err)
		}
	})
}

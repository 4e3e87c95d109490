package console

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newBMC(t *testing.T, p personality.Name) *ipmi.Server {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	b, err := ipmi.StartAs(conn, p)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// run holds the console of a BMC until the test ends.
func run(t *testing.T, b *ipmi.Server, password string) *Console {
	t.Helper()
	m := bmc.Machine{Node: "n1", BMC: fleet.BMC{
		Address:  b.Address.Addr(),
		Port:     int(b.Address.Port()),
		User:     "admin",
		Password: fleet.Secret(password),
	}}
	c := New(Config{Controller: "head1", Machine: m, Log: openLog(t, t.TempDir()), Slots: semaphore.NewWeighted(1),
		Options: bmc.ConsoleOptions{TakeOver: func(netip.AddrPort) bool { return false }}})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); c.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-ended })
	return c
}

// waitFor waits until the log has a text.
func waitFor(t *testing.T, l *Log, want string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	all := ""
	found := errors.New("found")
	err := l.Follow(ctx, 0, func(b []byte, _ int64) error {
		if all += text(b); strings.Contains(all, want) {
			return found
		}
		return nil
	})
	if !errors.Is(err, found) {
		t.Fatalf("the log has no %q: %q", want, all)
	}
	return all
}

func TestConsoleIsLoggedAndTheGapIsMarked(t *testing.T) {
	personality.Each(t, consoleIsLoggedAndTheGapIsMarked)
}

func consoleIsLoggedAndTheGapIsMarked(t *testing.T, p personality.Name) {
	b := newBMC(t, p)
	c := run(t, b, "secret")
	waitFor(t, c.Log, "[samara head1] console connected")
	b.Print("booting\r\n")
	waitFor(t, c.Log, "booting")
	b.Close()
	waitFor(t, c.Log, "[samara head1] console lost: ")
	b = newBMC(t, p)
	defer b.Close()
	c.SetMachine(bmc.Machine{Node: "n1", BMC: fleet.BMC{
		Address:  b.Address.Addr(),
		Port:     int(b.Address.Port()),
		User:     "admin",
		Password: fleet.Secret("secret"),
		Driver:   fleet.BMCLANPlus,
	}}) // so that it does not wait
	b.Print("login: ")
	if got := waitFor(t, c.Log, "login: "); strings.Count(got, "console connected") != 2 {
		t.Errorf("the log marks no gap: %q", got)
	}
}

func TestOneSessionWrites(t *testing.T) { personality.Each(t, oneSessionWrites) }

func oneSessionWrites(t *testing.T, p personality.Name) {
	b := newBMC(t, p)
	defer b.Close()
	c := run(t, b, "secret")
	waitFor(t, c.Log, "console connected")
	detachAnna, detachBen := c.Attach("1"), sync.OnceFunc(c.Attach("2"))
	defer detachBen()
	anna, ben := Writer{Session: "1", Name: "anna"}, Writer{Session: "2", Name: "ben"}
	if err := c.Input(t.Context(), anna, []byte("root\r"), false); err != nil {
		t.Fatal(err)
	}
	if err := c.Input(t.Context(), ben, []byte("halt\r"), false); !errors.Is(err, fleet.ErrInUse) || !strings.Contains(err.Error(), "anna") || !strings.Contains(err.Error(), "samara console n1 --steal") {
		t.Errorf("input of a second writer: %v, want that anna writes, and what to do", err)
	}
	if err := c.Input(t.Context(), ben, []byte("uptime\r"), true); err != nil {
		t.Errorf("input of one who takes over: %v", err)
	}
	if err := c.Input(t.Context(), anna, nil, false); !errors.Is(err, fleet.ErrInUse) {
		t.Errorf("input of the former writer: %v, want ErrInUse", err)
	}
	detachBen()
	if err := c.Input(t.Context(), anna, []byte("exit\r"), false); err != nil {
		t.Errorf("input after the writer has gone: %v", err)
	}
	detachAnna()
	if got, want := b.Console.TXString(), "root\ruptime\rexit\r"; got != want {
		t.Errorf("the machine got %q, want %q", got, want)
	}
}

func TestInputWaitsForTheConnection(t *testing.T) { personality.Each(t, inputWaitsForTheConnection) }

func inputWaitsForTheConnection(t *testing.T, p personality.Name) {
	b := newBMC(t, p)
	defer b.Close()
	if err := run(t, b, "secret").Input(t.Context(), Writer{Session: "1"}, []byte("x"), false); err != nil || b.Console.TXString() != "x" {
		t.Errorf("the machine got %q, %v; want x", b.Console.TXString(), err)
	}
}

func TestRejectedPasswordIsNotRepeated(t *testing.T) {
	personality.Each(t, rejectedPasswordIsNotRepeated)
}

func rejectedPasswordIsNotRepeated(t *testing.T, p personality.Name) {
	b := newBMC(t, p)
	defer b.Close()
	c := run(t, b, "wrong")
	got := waitFor(t, c.Log, "samara node set n1 --bmc-user USER --bmc-password PASSWORD")
	if strings.Contains(got, "wrong") {
		t.Errorf("the log has the password: %q", got)
	}
	if err := c.Input(t.Context(), Writer{Session: "1"}, []byte("x"), false); !errors.Is(err, fleet.ErrUnavailable) || !strings.Contains(err.Error(), "rejects the user") {
		t.Errorf("input without a connection: %v, want the reason", err)
	}
}

func TestConsoleIsFreeAfterRun(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		b := newBMC(t, p)
		defer b.Close()
		t.Run("a controller runs", func(t *testing.T) { waitFor(t, run(t, b, "secret").Log, "console connected") })
		if id := b.BMC.SOL.ActiveSessionID(1); id != 0 || b.Sessions() != 0 {
			t.Errorf("session %x still has the console, and %d sessions are open", id, b.Sessions())
		}
	})
}

func TestLogThatCannotBeWrittenIsReportedOnce(t *testing.T) {
	dir, failures := t.TempDir()+"/log", 0
	c := New(Config{Log: openLog(t, dir), LogFailed: func(error) { failures++ }})
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.note("console connected")
	c.note("console closed")
	if failures != 1 {
		t.Errorf("got %d reports, want one", failures)
	}
}

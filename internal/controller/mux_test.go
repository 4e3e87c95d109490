package controller

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestMain(m *testing.M) {
	// The tests mostly wait for elections and the disk, so more of them run at once than a small machine has cores.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction(forgottenFuture))
}

// forgottenFuture is where a goroutine stays that asked a Raft which was then shut down (see DESIGN.md of raftstore).
const forgottenFuture = "github.com/hashicorp/raft.(*deferError).Error"

// testPort runs a portMux for the protocols a and b on loopback, and returns it with its address and client settings.
func testPort(t *testing.T) (*portMux, string, *tls.Config) {
	t.Helper()
	ca, caKey, err := identity.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	authority, err := identity.ParseAuthority(ca, caKey)
	if err != nil {
		t.Fatal(err)
	}
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := authority.Issue(identity.Subject{Role: identity.RoleController, Name: "head1"}, key.Public(), nil, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(chain, keyPEM)
	if err != nil {
		t.Fatal(err)
	}
	server := identity.ServerConfig(func() []byte { return ca }, func() (*tls.Certificate, error) { return &pair, nil }, []string{"a", "b"})
	pin, err := identity.Pin(ca)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := newPortMux(l, server, func(a netip.AddrPort) bool { return a.Addr() == reservedAddress },
		netip.Addr.Is6, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- m.run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("the port ended with %v", err)
		}
	})
	return m, l.Addr().String(), identity.ClientConfig(identity.Pinned(pin), nil, nil, time.Now)
}

func TestOnePortServesSeveralProtocols(t *testing.T) {
	m, address, client := testPort(t)
	for _, p := range []string{"a", "b"} {
		go func() {
			for {
				c, err := m.listener(p).Accept()
				if err != nil {
					return
				}
				_, _ = io.WriteString(c, p)
				_ = c.Close()
			}
		}()
	}
	for asked, want := range map[string][]string{"a": {"a"}, "b": {"b"}, "a by default": nil} {
		c := client.Clone()
		c.NextProtos = want
		conn, err := tls.Dial("tcp", address, c)
		if err != nil {
			t.Fatalf("%s: %v", asked, err)
		}
		got, err := io.ReadAll(conn)
		if err != nil || string(got) != asked[:1] {
			t.Errorf("%s: reached %q, %v", asked, got, err)
		}
		_ = conn.Close()
	}
	c := client.Clone()
	c.NextProtos = []string{"c"}
	if conn, err := tls.Dial("tcp", address, c); err == nil {
		_ = conn.Close()
		t.Error("a protocol that is not served was agreed on")
	}
}

func TestAProtocolIsServedAgainAfterItsListenerWasClosed(t *testing.T) {
	m, address, client := testPort(t)
	client.NextProtos = []string{"b"}
	_ = m.listener("b").Close()
	refused, err := tls.Dial("tcp", address, client)
	if err != nil {
		t.Fatal(err)
	}
	defer refused.Close()
	if _, err := io.ReadAll(refused); err != nil { // it is closed at once
		t.Errorf("while nobody serves it: %v", err)
	}
	again := m.listener("b")
	go func() {
		if c, err := again.Accept(); err == nil {
			_, _ = io.WriteString(c, "b")
			_ = c.Close()
		}
	}()
	conn, err := tls.Dial("tcp", address, client)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got, err := io.ReadAll(conn); err != nil || string(got) != "b" {
		t.Errorf("reached %q, %v", got, err)
	}
}

// reservedAddress is the address of a client for which testPort reserves places.
var reservedAddress = netip.MustParseAddr("127.0.0.9")

// TestSilentConnectionsHoldUpNobody has more silent connections than one address may have, from as many addresses as would fill the
// places for handshakes.
func TestSilentConnectionsHoldUpNobody(t *testing.T) {
	m, address, client := testPort(t)
	for i := range 2 * maxHandshakes { // they never begin a handshake
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(i%32))}}
		c, err := d.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	m.anonymous.mu.Lock()
	if got := m.anonymous.perAddress[netip.MustParseAddr("127.0.1.1")]; got > maxAnonymousConnsPerAddress {
		t.Errorf("an address has %d connections without a certificate, want at most %d", got, maxAnonymousConnsPerAddress)
	}
	m.anonymous.mu.Unlock()
	accepted := make(chan error, 1)
	go func() {
		c, err := m.listener("a").Accept()
		if err == nil {
			_ = c.Close()
		}
		accepted <- err
	}()
	c := client.Clone()
	c.NextProtos = []string{"a"}
	conn, err := tls.DialWithDialer(&net.Dialer{LocalAddr: &net.TCPAddr{IP: reservedAddress.AsSlice()}}, "tcp", address, c)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := <-accepted; err != nil {
		t.Error(err)
	}
	b := m.listener("b")
	_ = b.Close()
	if _, err := b.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a closed listener: %v, want net.ErrClosed", err)
	}
}

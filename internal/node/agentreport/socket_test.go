package agentreport

import (
	"net"
	"net/netip"
	"testing"
)

func TestOneSocketReachesBothFamilies(t *testing.T) {
	s, err := OpenSocket(func(netip.Addr) netip.Addr { return netip.IPv6Loopback() })
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	for _, at := range []string{"127.0.0.1:0", "[::1]:0"} {
		agent, err := net.ListenPacket("udp", at)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = agent.Close() })
		s.Send([]byte("x"), netip.MustParseAddrPort(agent.LocalAddr().String()))
		if n, _, err := agent.ReadFrom(make([]byte, 8)); n != 1 || err != nil {
			t.Errorf("%s: got %d bytes and %v, want 1", at, n, err)
		}
	}
}

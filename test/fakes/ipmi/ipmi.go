// Package ipmi is a BMC for tests: IPMI 2.0 with a serial console, by the server of go-ipmi.
package ipmi

import (
	"context"
	"net"
	"net/netip"

	"github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/clock"
	"github.com/bougou/go-ipmi/pkg/hal/mock"
	"github.com/bougou/go-ipmi/pkg/server"
	"github.com/bougou/go-ipmi/pkg/transport/udp"
)

// A Server is a BMC. Its user is admin, with the password secret.
type Server struct {
	Console *mock.FakeConsoleConn // the machine's serial port
	Address netip.AddrPort
	BMC     *bmc.BMC

	server *server.Server
	cancel context.CancelFunc
	ended  chan struct{}
}

// Start starts a server at a socket, which it closes in the end.
func Start(conn *net.UDPConn) (*Server, error) {
	s := &Server{Console: &mock.FakeConsoleConn{}, Address: conn.LocalAddr().(*net.UDPAddr).AddrPort(), ended: make(chan struct{})}
	machine := mock.New()
	machine.SetConsole(&mock.Console{Conn: s.Console})
	s.BMC = bmc.New(bmc.DeviceInfo{DeviceID: 32, IPMIVersion: 0x20}, [16]byte{}, machine, bmc.WithClock(clock.Real))
	u, err := s.BMC.Users.Add(2, "admin")
	if err != nil {
		return nil, err
	}
	u.SetPassword([]byte("secret"))
	u.Enabled = true
	u.ChannelAccess[1] = bmc.UserChannelAccess{MaxPrivilege: bmc.PrivilegeLevelAdministrator, Enabled: true}
	s.server = server.NewServer(s.BMC, udp.Wrap(conn))
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	go func() { defer close(s.ended); _ = s.server.Serve(ctx) }()
	return s, nil
}

// Close ends the server.
func (s *Server) Close() {
	s.cancel()
	_ = s.server.Close()
	<-s.ended
}

// Print prints text on the console.
func (s *Server) Print(text string) { s.Console.FeedRX([]byte(text)) }

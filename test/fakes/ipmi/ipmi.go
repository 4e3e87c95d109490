// Package ipmi is a BMC for tests: IPMI 1.5 and 2.0 with a serial console, sensors and an event log, by the server of
// go-ipmi. It can behave like the BMCs of several vendors, and be made to fail.
package ipmi

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/clock"
	"github.com/bougou/go-ipmi/pkg/hal/mock"
	"github.com/bougou/go-ipmi/pkg/handlers"
	"github.com/bougou/go-ipmi/pkg/server"
	"github.com/bougou/go-ipmi/pkg/transport/udp"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/test/fakes/personality"
)

// A Model is what tells the BMCs of a vendor from others. OpenBMC follows the source of phosphor-net-ipmid and
// phosphor-host-ipmid. The others have no public source: they differ in what users' reports show, and otherwise follow
// the specification.
type Model struct {
	Maker  uint32                // its IANA enterprise number
	Suites []types.CipherSuiteID // the best first

	// OpenBMC has no IPMI 1.5, and refuses a privilege level only after the login. It keeps the console for a session
	// that has ended, and tells one that loses the console by a request, not in the console's packets.
	OpenBMC bool
	// DiscreteFans are discrete sensors that have a reading in percent all the same, as ipmitool knows of HPE.
	DiscreteFans bool
}

// ModelOf returns the model of a personality.
func ModelOf(p personality.Name) Model {
	both := []types.CipherSuiteID{types.CipherSuiteID17, types.CipherSuiteID3}
	return map[personality.Name]Model{
		"":                     {Suites: both},
		personality.IDRAC:      {Maker: 674, Suites: both[1:]}, // older generations lack suite 17
		personality.ILO:        {Maker: 47196, Suites: both[1:], DiscreteFans: true},
		personality.XCC:        {Maker: 19046, Suites: both},
		personality.Supermicro: {Maker: 10876, Suites: both},
		personality.OpenBMC:    {Maker: 49871, Suites: both[:1], OpenBMC: true},
		personality.DGX:        {Maker: 5703, Suites: both},
	}[p]
}

// A Server is a BMC. Its user is admin, with the password secret. Its methods are safe for concurrent use.
type Server struct {
	Console *mock.FakeConsoleConn // the machine's serial port
	Address netip.AddrPort
	BMC     *bmc.BMC
	Model   Model

	server *server.Server
	cancel context.CancelFunc
	ended  chan struct{}

	mu        sync.Mutex
	faults    Faults
	privilege bmc.PrivilegeLevel
	requests  []string
	logins    int
	refusals  int                     // of input
	sessions  map[string]*bmc.Session // by the address of their client
	events    []Event
}

// Faults are ways in which a BMC fails or departs from the rule.
type Faults struct {
	// Codes has, by the name of a command, the completion codes of the next requests. 0 carries one out.
	Codes map[string][]types.CompletionCode
	// Always has, by the name of a command, the completion code of all requests.
	Always map[string]types.CompletionCode
	// Logins has the status codes of the next RAKP 2 messages.
	Logins []types.RmcpStatusCode
	// InputLimit is how many bytes it takes of a packet of input. 0 means all.
	InputLimit int

	Only15      bool // it says that it has no IPMI 2.0
	Twice       bool // it sends each packet twice
	Garbage     bool // it sends a damaged packet before each other one
	Uncounted   bool // it acknowledges input with a count of 0, as ipmitool knows of Intel's older BMCs
	Unannounced bool // it does not tell a session that it has lost the console

	BootFlags *types.BootOptionParam_BootFlags // what it shows, whatever was set
}

// Start starts a server of no vendor at a socket, which it closes in the end.
func Start(conn *net.UDPConn) (*Server, error) { return StartAs(conn, "") }

// StartAs is Start for the BMC of a vendor.
func StartAs(conn *net.UDPConn, p personality.Name) (*Server, error) {
	return StartWith(conn, p, func(*handlers.Registry) {})
}

// StartWith is StartAs with a function that adds or replaces commands.
func StartWith(conn *net.UDPConn, p personality.Name, register func(*handlers.Registry)) (*Server, error) {
	s := &Server{
		Console:  &mock.FakeConsoleConn{},
		Address:  conn.LocalAddr().(*net.UDPAddr).AddrPort(),
		Model:    ModelOf(p),
		ended:    make(chan struct{}),
		sessions: map[string]*bmc.Session{},
		events:   Events(),
	}
	machine := mock.New()
	machine.SetConsole(&mock.Console{Conn: serialPort{s.Console, s}})
	if err := machine.Chassis().SetBootFlags(context.Background(), &types.BootOptionParam_BootFlags{}); err != nil {
		return nil, err
	}
	device := bmc.DeviceInfo{
		DeviceID:       32,
		IPMIVersion:    0x20,
		FirmwareMajor:  2,
		FirmwareMinor:  5,
		ManufacturerID: s.Model.Maker,
	}
	s.BMC = bmc.New(device, [16]byte{}, machine, bmc.WithClock(clock.Real), bmc.WithCipherSuites(s.Model.Suites))
	if s.Model.OpenBMC {
		bmc.WithV15Disabled()(s.BMC)
		s.BMC.Sessions.SetOnRemove(func(uint32) {})
	}
	u, err := s.BMC.Users.Add(2, "admin")
	if err != nil {
		return nil, err
	}
	u.SetPassword([]byte("secret"))
	u.Enabled = true
	s.SetPrivilege(bmc.PrivilegeLevelAdministrator)

	commands := handlers.NewRegistry()
	commands.Use(s.intercept)
	handlers.RegisterAllHandlers(commands)
	s.registerSensors(commands)
	register(commands)
	s.server = server.NewServer(s.BMC, wire{udp.Wrap(conn), s}, server.WithHandlerRegistry(commands))
	s.BMC.SOL.Config().PayloadPort = s.Address.Port()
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

// RefuseInput answers the next n packets of input with a NACK that accepts nothing.
func (s *Server) RefuseInput(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusals = n
}

// A serialPort is a server's Console, which takes no input while that is refused.
type serialPort struct {
	*mock.FakeConsoleConn
	s *Server
}

func (p serialPort) Write(input []byte) (int, error) {
	p.s.mu.Lock()
	defer p.s.mu.Unlock()
	if p.s.refusals > 0 {
		p.s.refusals--
		return 0, nil
	}
	if limit := p.s.faults.InputLimit; limit > 0 {
		input = input[:min(limit, len(input))]
	}
	return p.FakeConsoleConn.Write(input)
}

// SetPrivilege sets the highest privilege level of the user.
func (s *Server) SetPrivilege(level bmc.PrivilegeLevel) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.privilege = level; s.Model.OpenBMC && level != bmc.PrivilegeLevelNoAccess {
		level = bmc.PrivilegeLevelAdministrator
	}
	_ = s.BMC.Users.Update(2, func(u *bmc.User) error { // fails only without the user
		u.ChannelAccess[1] = bmc.UserChannelAccess{MaxPrivilege: level, Enabled: true}
		return nil
	})
}

// SetFaults sets how the server fails from now on.
func (s *Server) SetFaults(f Faults) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f.Codes = maps.Clone(f.Codes)
	s.faults = f
}

// Requests returns the commands that the server has carried out since the last call, with their data:
// "Chassis Control: 01".
func (s *Server) Requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	requests := s.requests
	s.requests = nil
	return requests
}

// Logins returns how often a client has named a user by IPMI 2.0.
func (s *Server) Logins() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.logins
}

// Sessions returns the number of sessions that were used and are still open.
func (s *Server) Sessions() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	open := s.BMC.V15Sessions.CountActiveSessions()
	for _, session := range s.sessions {
		if _, err := s.BMC.Sessions.Get(session.BMCID); err == nil {
			open++
		}
	}
	return open
}

// intercept applies faults and the model to all commands, and records those that succeed.
func (s *Server) intercept(next handlers.Handler) handlers.Handler {
	return handlers.HandlerFunc(func(ctx context.Context, c *handlers.HandlerContext, data []byte) (
		[]byte, types.CompletionCode, error) {
		if code := s.fault(c); code != types.CodeOK {
			return nil, code, nil
		}
		if c.Command == types.CommandGetSessionInfo && len(data) == 5 && data[0] == 0xff {
			answer, code := s.sessionInfo(binary.LittleEndian.Uint32(data[1:]))
			return answer, code, nil
		}
		if code := s.refusal(ctx, c, data); code != types.CodeOK {
			return nil, code, nil
		}
		holder := s.BMC.SOL.ActiveSessionID(1)
		answer, code, err := next.Handle(ctx, c, data)
		if code == types.CodeOK && c.Command == types.CommandChassisControl && data[0] == 5 { // the system shuts down
			err = s.BMC.HAL().Chassis().SetPower(ctx, false)
		}
		if code == types.CodeOK {
			s.mu.Lock()
			if s.faults.Only15 && c.Command == types.CommandGetChannelAuthCapabilities {
				answer[1] &^= 0x80
			}
			if s.faults.BootFlags != nil && c.Command == types.CommandGetSystemBootOptions {
				answer = append(answer[:2], s.faults.BootFlags.Pack()...)
			}
			s.requests = append(s.requests, fmt.Sprintf("%s: % x", c.Command.Name, data))
			s.mu.Unlock()
		}
		if _, gone := s.BMC.Sessions.Get(holder); gone != nil && c.Command == types.CommandDeactivatePayload {
			code = types.CodeDeactivatePayloadAlreadyDeactivated // also if it has just freed the console
		}
		return answer, code, err
	})
}

// fault returns the completion code that a request is made to fail with.
func (s *Server) fault(c *handlers.HandlerContext) types.CompletionCode {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.Session != nil {
		s.sessions[c.Session.GetAddr().String()] = c.Session
	}
	if codes := s.faults.Codes[c.Command.Name]; len(codes) > 0 {
		s.faults.Codes[c.Command.Name] = codes[1:]
		return codes[0]
	}
	return s.faults.Always[c.Command.Name]
}

// refusal returns the completion code of a request that BMCs refuse and the server of go-ipmi does not.
func (s *Server) refusal(ctx context.Context, c *handlers.HandlerContext, data []byte) types.CompletionCode {
	s.mu.Lock()
	limit := s.privilege
	s.mu.Unlock()
	switch c.Command {
	case types.CommandSetSessionPrivilegeLevel:
		if len(data) > 0 && bmc.PrivilegeLevel(data[0]) > limit {
			return types.CodeSetSessionPrivilegeLevelExceedsLimit
		}
	case types.CommandSetSystemBootOptions, types.CommandGetSystemBootOptions:
		if limit < bmc.PrivilegeLevelOperator {
			return types.CodeInsufficientPrivilege
		}
	case types.CommandChassisControl: // a power cycle of a machine that is off (IPMI 2.0, table 28-4)
		if on, _ := s.BMC.HAL().Chassis().PowerState(ctx); !on && slices.Equal(data, []byte{2}) {
			return types.CodeNotSupported
		}
	}
	return types.CodeOK
}

// sessionInfo answers Get Session Info for the ID of a session (IPMI 2.0, table 22-26).
func (s *Server) sessionInfo(id uint32) ([]byte, types.CompletionCode) {
	session, err := s.BMC.Sessions.Get(id)
	if err != nil {
		return nil, types.CodeRequestDataFieldInvalid
	}
	client := session.GetAddr().(*net.UDPAddr)
	answer := []byte{session.Handle, 4, byte(s.BMC.Sessions.Count()), 2, byte(bmc.PrivilegeLevelUser), 0x11}
	answer = slices.Concat(answer, client.IP.To16()[12:], make([]byte, 6)) // there is no room for all of an IPv6 address
	return binary.LittleEndian.AppendUint16(answer, uint16(client.Port)), types.CodeOK
}

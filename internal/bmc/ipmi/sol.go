package ipmi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/app"
	"github.com/bougou/go-ipmi/pkg/command/transport"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits of Serial over LAN.
const (
	solCheck    = 15 * time.Second // between two looks whether the console is still active. BMCs end a session after 30 or 60 idle seconds
	solTimeout  = 20 * time.Second // limits one such look
	solRetries  = 5                // of a packet of input that is not acknowledged
	solInterval = time.Second      // between them
	solInput    = 64               // bytes of input in a packet: what all BMCs take
	solQueue    = 64               // packets of output that wait for Read
)

// A solConsole is a serial console by IPMI's Serial over LAN (IPMI 2.0, chapter 15). The BMC sends output when there is some, so that an
// idle console costs four packets in 15 seconds. The client of go-ipmi would ask for output ten times a second.
type solConsole struct {
	bmc    *Session
	acks   chan types.SOLPayloadPacket // of input
	check  *time.Timer
	close  func()
	active atomic.Bool // the BMC gives the console to this session
	named  bool        // the BMC names the session that has the console

	output chan []byte
	rest   []byte          // of the packet that Read returns now
	ended  context.Context // the cause is why there is no more output
	end    context.CancelCauseFunc

	last     uint8 // sequence number of the last output
	accepted int   // its bytes

	writing  sync.Mutex
	sequence uint8 // of the last input
}

// OpenSOL activates Serial over LAN. The error is fleet.ErrInUse if another program has the console, and
// fleet.ErrUnavailable if the BMC is busy until ctx ends.
func OpenSOL(ctx context.Context, m bmc.Machine, o bmc.ConsoleOptions) (io.ReadWriteCloser, error) {
	s, err := bmc.RetryWhileBusy(ctx, func() (*solConsole, error) { return trySOL(ctx, m, o) })
	if errors.Is(err, bmc.ErrBusy) {
		return nil, fmt.Errorf("the serial console of its BMC at %s is %w: %w", m.BMC.Address, fleet.ErrUnavailable, err)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

func trySOL(ctx context.Context, m bmc.Machine, o bmc.ConsoleOptions) (*solConsole, error) {
	b, err := Open(ctx, m)
	if err != nil {
		return nil, err
	}
	s := &solConsole{bmc: b, acks: make(chan types.SOLPayloadPacket, 16), output: make(chan []byte, solQueue)}
	s.ended, s.end = context.WithCancelCause(context.Background())
	s.close = sync.OnceFunc(s.closeSession)
	s.check = time.AfterFunc(time.Hour, s.checkActive)
	b.link.console.Store(s)
	if err = s.activate(ctx); isActive(err) {
		err = s.takeOver(ctx, o)
	}
	if HasCode(err, types.CodeActivatePayloadTypeDisabled) {
		err = errors.New("its BMC has Serial over LAN disabled, or disabled for the user; enable it in the BMC")
	}
	if err != nil {
		_ = s.Close()
		return nil, err
	}
	s.named = s.holder(ctx) == b.id
	s.active.Store(true)
	s.check.Reset(retry.Jitter(solCheck))
	return s, nil
}

// takeOver activates a console that is active already: if the session that has it is gone, or if o allows it. OpenBMC
// keeps the console for a session that has logged out or expired.
func (s *solConsole) takeOver(ctx context.Context, o bmc.ConsoleOptions) error {
	holder := s.holder(ctx)
	if holder == s.bmc.id { // the answer to the first request was lost
		return nil
	}
	at, gone := s.findSession(ctx, holder)
	if !gone && (o.TakeOver == nil || !o.TakeOver(at)) {
		return bmc.ConsoleInUseError(s.bmc.Machine, at)
	}
	if err := s.deactivate(ctx); err != nil {
		return err
	}
	err := s.activate(ctx)
	if isActive(err) { // another program was faster
		return bmc.ConsoleInUseError(s.bmc.Machine, netip.AddrPort{})
	}
	return err
}

func (s *solConsole) activate(ctx context.Context) error {
	ctx, cancel := withGrace(ctx)
	defer cancel()
	return s.bmc.Ask(ctx, &transport.ActivatePayloadRequest{
		PayloadType:          types.PayloadTypeSOL,
		PayloadInstance:      1,
		EnableEncryption:     true,
		EnableAuthentication: true,
	}, &client.CommandRawResponse{})
}

// isActive reports whether an activation failed since another session has the console.
func isActive(err error) bool {
	return HasCode(err, types.CodeActivatePayloadAlreadyActive, types.CodeActivatePayloadActivationLimitReached)
}

// deactivate frees the console, whichever session has it.
func (s *solConsole) deactivate(ctx context.Context) error {
	request := &transport.DeactivatePayloadRequest{PayloadType: types.PayloadTypeSOL, PayloadInstance: 1}
	err := s.bmc.Ask(ctx, request, &client.CommandRawResponse{})
	if HasCode(err, types.CodeDeactivatePayloadAlreadyDeactivated) { // also when OpenBMC has just freed an orphan
		return nil
	}
	return err
}

// holder returns the ID of the session that has the console, or 0 if none has or the BMC does not tell it.
func (s *solConsole) holder(ctx context.Context) uint32 {
	var payload transport.GetPayloadInstanceInfoResponse
	request := &transport.GetPayloadInstanceInfoRequest{PayloadType: types.PayloadTypeSOL, PayloadInstance: 1}
	if s.bmc.Ask(ctx, request, &payload) != nil {
		return 0
	}
	return payload.SessionID
}

// findSession returns the address of the program that has a session, or the zero value if the BMC does not tell it.
// gone means that the session has ended for certain.
func (s *solConsole) findSession(ctx context.Context, id uint32) (at netip.AddrPort, gone bool) {
	if id == 0 {
		return at, false
	}
	find := func(id uint32) (session app.GetSessionInfoResponse, err error) {
		err = s.bmc.Ask(ctx, &app.GetSessionInfoRequest{SessionIndex: 0xff, SessionID: id}, &session)
		return session, err
	}
	session, err := find(id)
	if err == nil && session.OperatingPrivilegeLevel == 0 ||
		HasCode(err, types.CodeRequestDataFieldInvalid, types.CodeRequestedDataNotPresent) {
		own, err := find(s.bmc.id) // a BMC that cannot look up sessions answers the same
		return at, err == nil && own.OperatingPrivilegeLevel != 0
	}
	// The answer has only four bytes for an address, which say nothing about a session over IPv6.
	ip, ok := netip.AddrFromSlice(session.RemoteConsoleIPAddr)
	if ok && !ip.IsUnspecified() && s.bmc.Machine.BMC.Address.Is4() {
		at = netip.AddrPortFrom(ip, session.RemoteConsolePort)
	}
	return at, false
}

// Control bits in packets from the BMC (IPMI 2.0, table 15-2).
const (
	solDeactivated = 1 << 4
	solUnavailable = 1 << 5 // it cannot pass input on, as when the machine is off
)

// receive handles a packet of the console. It is called from one goroutine, and does not block: answers to commands come after it.
func (s *solConsole) receive(packet []byte) {
	var p types.SOLPayloadResponse
	if s.bmc.link.parse(packet, &p) != nil {
		return
	}
	if p.AckedSequenceNumber != 0 {
		select {
		case s.acks <- p.SOLPayloadPacket:
		default:
		}
	}
	if p.SequenceNumber != 0 {
		s.accept(p.SequenceNumber, p.CharacterData)
	}
	if p.ControlByte&solDeactivated != 0 {
		s.markDeactivated()
	}
}

// markDeactivated ends the output: the BMC has given the console to another session, or to none.
func (s *solConsole) markDeactivated() {
	s.active.Store(false)
	s.end(errSOLEnded)
}

var errSOLEnded = errors.New("the BMC has ended the session, or another program took the console over")

// accept passes output on and acknowledges it. Sequence numbers go from 1 to 15. A packet that is repeated may have further bytes.
func (s *solConsole) accept(sequence uint8, data []byte) {
	fresh := data
	switch behind := (int(s.last) - int(sequence) + 15) % 15; {
	case s.last != 0 && behind == 0:
		fresh = data[min(s.accepted, len(data)):]
	case s.last != 0 && behind < 8:
		return // it came late
	}
	select {
	case s.output <- fresh:
		s.last, s.accepted = sequence, len(data)
		_ = s.send(types.SOLPayloadPacket{AckedSequenceNumber: sequence, AcceptedCharacterCount: uint8(len(data))}) // or else the BMC repeats it
	default: // the BMC repeats it
	}
}

// Read returns output. Its error is why the console was lost.
func (s *solConsole) Read(p []byte) (int, error) {
	for len(s.rest) == 0 {
		select {
		case s.rest = <-s.output:
			continue
		default:
		}
		select {
		case s.rest = <-s.output:
		case <-s.ended.Done():
			return 0, context.Cause(s.ended)
		}
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

func (s *solConsole) send(p types.SOLPayloadPacket) error {
	return s.bmc.link.send(&types.SOLPayloadRequest{SOLPayloadPacket: p})
}

// Write sends input, and returns once the BMC has it.
func (s *solConsole) Write(p []byte) (done int, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	for done < len(p) {
		n, err := s.sendInput(p[done:min(len(p), done+solInput)])
		if done += n; err != nil {
			return done, err
		}
	}
	return done, nil
}

// sendInput sends one packet and returns how many bytes of it the BMC took.
func (s *solConsole) sendInput(data []byte) (int, error) {
	for len(s.acks) > 0 { // BMCs repeat old acknowledgements with their output
		<-s.acks
	}
	s.sequence = s.sequence%15 + 1
	for range solRetries {
		if err := s.send(types.SOLPayloadPacket{SequenceNumber: s.sequence, CharacterData: data}); err != nil {
			return 0, err
		}
		timeout := time.NewTimer(solInterval)
		for waiting := true; waiting; {
			select {
			case ack := <-s.acks:
				if ack.AckedSequenceNumber == s.sequence {
					if ack.AcceptedCharacterCount > 0 {
						return min(int(ack.AcceptedCharacterCount), len(data)), nil
					}
					if !ack.NACK && ack.ControlByte&solUnavailable == 0 { // older BMCs of Intel do not count what they take
						return len(data), nil
					}
					s.sequence = s.sequence%15 + 1 // it has no room now
					_ = retry.Sleep(context.Background(), solInterval/10)
					waiting = false
				}
			case <-timeout.C:
				waiting = false
			}
		}
		timeout.Stop()
	}
	return 0, errors.New("the BMC does not take input; is the machine on?")
}

// checkActive keeps the session alive, and ends the console if the BMC has deactivated it or given it to another one.
func (s *solConsole) checkActive() {
	ctx, cancel := context.WithTimeout(s.ended, solTimeout)
	defer cancel()
	var now transport.GetPayloadActivationStatusResponse
	if s.bmc.Ask(ctx, &transport.GetPayloadActivationStatusRequest{PayloadType: types.PayloadTypeSOL}, &now) == nil {
		if !now.Instance01Activated || s.taken(ctx) {
			s.markDeactivated()
		}
	}
	if s.active.Load() {
		s.check.Reset(retry.Jitter(solCheck))
	}
}

// taken reports whether the BMC names another session as the one that has the console.
func (s *solConsole) taken(ctx context.Context) bool {
	if !s.named {
		return false
	}
	holder := s.holder(ctx)
	return holder != 0 && holder != s.bmc.id
}

// checkSoon starts checkActive without waiting for it.
func (s *solConsole) checkSoon() {
	if s.active.Load() {
		s.check.Reset(0)
	}
}

// Close frees the console, unless another program has taken it over, and ends the session.
func (s *solConsole) Close() error {
	s.close()
	return nil
}

func (s *solConsole) closeSession() {
	s.end(net.ErrClosed)
	s.active.Store(false)
	s.check.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), ipmiTimeout)
	defer cancel()
	if s.holder(ctx) == s.bmc.id { // by IPMI 2.0, 24.2, the logout frees it too, but not on OpenBMC
		_ = s.deactivate(ctx) // or else the next session finds an orphan
	}
	s.bmc.Close()
}

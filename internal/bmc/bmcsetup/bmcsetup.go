// Package bmcsetup configures the BMC of the machine that it runs on, by IPMI over the system interface, which needs
// no login. It writes only what differs, and reads it back. Section numbers are those of the IPMI 2.0 specification.
package bmcsetup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A Conn is a connection to a BMC.
type Conn interface {
	// Send returns the response to a request: the completion code, and then the data.
	Send(ctx context.Context, netFn, command byte, data []byte) ([]byte, error)
}

// A Result is what Apply has done.
type Result struct {
	Channel int      // the LAN channel that it has chosen; 0 if it found none
	Changed []string // the names of the settings that it has written
}

// Apply makes a BMC as an order says, and returns what it has done, also with an error. If the network fails, it still
// sets up the user. Errors never hold the password.
func Apply(ctx context.Context, conn Conn, order fleet.BMCOrder) (Result, error) {
	b := &bmc{conn: conn}
	channels, err := b.lanChannels(ctx, order.Address6.IsValid())
	if err != nil {
		return Result{}, err
	}
	if b.channel, err = chooseChannel(channels, order); err != nil {
		return Result{}, err
	}
	network := b.setNetwork(ctx, order)
	user := b.setUser(ctx, order)
	if err = cmp.Or(network, user); err == nil && order.IPMIOverLAN {
		err = b.openChannel(ctx)
	}
	if err = cmp.Or(err, checkAddressIsUnique(channels, b.channel, order)); err != nil {
		err = fmt.Errorf("LAN channel %d: %w", b.channel, err)
	}
	return Result{Channel: int(b.channel), Changed: b.changed}, err
}

// A bmc is a BMC that is being configured.
type bmc struct {
	conn    Conn
	channel byte // its LAN channel
	changed []string
}

func (b *bmc) record(name string) {
	b.changed = orderedset.Add(b.changed, name)
}

// A command is one of appendix G.
type command struct {
	name         string
	netFn, value byte
}

// The network functions (5.1).
const (
	netFnApp       = 0x06
	netFnTransport = 0x0c
)

// A completionCode is the reason why a BMC refuses a request (5.2).
type completionCode byte

// The codes that matter here. Those below 0xc0 have another meaning for each command.
const (
	codeBusy           completionCode = 0xc0
	codeUnknownCommand completionCode = 0xc1
	codeTimeout        completionCode = 0xc3
	codeNotPresent     completionCode = 0xcb
	codeInvalidData    completionCode = 0xcc
	codeUpdating       completionCode = 0xd1
	codeStarting       completionCode = 0xd2
	codeRestricted     completionCode = 0xd4
	codeWrongState     completionCode = 0xd5
)

func (c completionCode) Error() string {
	meaning := map[completionCode]string{
		codeBusy:           "the BMC is busy",
		codeUnknownCommand: "the BMC does not have this command",
		codeTimeout:        "the BMC does not answer",
		codeInvalidData:    "the BMC rejects the value",
		codeUpdating:       "the BMC updates its firmware",
		codeStarting:       "the BMC is starting",
		codeRestricted:     "the BMC does not let its host do that; see its settings for KCS or host access",
		codeWrongState:     "the BMC does not allow that in its present state",
	}[c]
	return fmt.Sprintf("%s (completion code %#02x)", cmp.Or(meaning, "the BMC refuses it"), byte(c))
}

// isTemporary reports whether the same request may succeed later.
func (c completionCode) isTemporary() bool {
	return c == codeBusy || c == codeTimeout || c == codeUpdating || c == codeStarting
}

// isRefusal reports whether a BMC has answered a request with a final no.
func isRefusal(err error) bool {
	code, ok := errors.AsType[completionCode](err)
	return ok && !code.isTemporary()
}

// A BMC restarts its network after a change, and is busy or shows the old value meanwhile. These limits are ipmitool's.
const (
	retries    = 10
	retryDelay = 3 * time.Second
)

// send returns the first n bytes of the data of the response to a command. It retries while the BMC is busy.
func (b *bmc) send(ctx context.Context, c command, n int, data ...byte) ([]byte, error) {
	for try := 0; ; try++ {
		response, err := b.conn.Send(ctx, c.netFn, c.value, data)
		switch {
		case err != nil:
		case len(response) > 0 && response[0] != 0:
			code := completionCode(response[0])
			if err = code; code.isTemporary() && try < retries && retry.Sleep(ctx, retryDelay) == nil {
				continue
			}
		case len(response) <= n:
			err = fmt.Errorf("the response has %d bytes, want %d", len(response), 1+n)
		default:
			return response[1 : 1+n], nil
		}
		return nil, fmt.Errorf("%s: %w", c.name, err)
	}
}

// A setting is one value in a BMC.
type setting struct {
	name    string
	differs func(context.Context) (string, error) // returns the present value as text, or "" if it is the wanted one
	write   func(context.Context) error
}

// ensure writes the settings that differ, in order. It then verifies all again, since one may have reset another.
func (b *bmc) ensure(ctx context.Context, settings ...setting) error {
	written := false
	for _, s := range settings {
		present, err := s.differs(ctx)
		if err == nil && present != "" {
			written, err = true, b.write(ctx, s)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	if !written || len(settings) == 1 {
		return nil
	}
	for _, s := range settings {
		if err := s.verify(ctx); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// write writes a setting, and waits until the BMC shows it. A BMC that still applies the setting before this one may
// refuse it at first.
func (b *bmc) write(ctx context.Context, s setting) error {
	refused := s.write(ctx)
	for try := 0; ; try++ {
		if refused != nil && !isRefusal(refused) {
			return refused
		}
		err := s.verify(ctx)
		if err == nil {
			b.record(s.name)
			return nil
		}
		if try == retries || retry.Sleep(ctx, retryDelay) != nil {
			return cmp.Or(refused, err)
		}
		if refused != nil {
			refused = s.write(ctx)
		}
	}
}

func (s setting) verify(ctx context.Context) error {
	present, err := s.differs(ctx)
	if err == nil && present != "" {
		err = fmt.Errorf("it was written, but the BMC has %s", present)
	}
	return err
}

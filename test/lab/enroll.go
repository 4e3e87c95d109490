package lab

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// RequestLease has h ask for its address by DHCP, as the machine with its hardware address, and returns the answer.
func (h *Host) RequestLease(ctx context.Context, modifiers ...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) {
	var c *nclient4.Client
	if err := h.Do(func() (err error) {
		c, err = nclient4.New(Port, nclient4.WithTimeout(5*time.Second), nclient4.WithRetry(5))
		return err
	}); err != nil {
		return nil, err
	}
	defer c.Close()
	lease, err := c.Request(ctx, modifiers...)
	if err != nil {
		return nil, fmt.Errorf("DHCP request of %s: %w", h.MAC, err)
	}
	return lease.ACK, nil
}

// An Enrollment is what a node's machine gets by enrolling, and the configuration of a client with its certificate.
type Enrollment struct {
	fleet.EnrollResponse
	Config client.Config
}

// A Dialer connects to a controller.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Enroll asks for the certificate and the manifest of the node with a hardware address, as its agent does with the command line of a
// boot script.
func Enroll(ctx context.Context, dial Dialer, script, mac string) (Enrollment, error) {
	return Attest(ctx, dial, script, mac, nil)
}

// A Prover is a tpm.Prover, or one that cheats.
type Prover interface {
	Keys() tpm.PublicKeys
	Answer(tpm.Challenge) error
	Evidence(*tls.ConnectionState) tpm.Evidence
}

// Attest is Enroll with evidence from a TPM, unless p is nil.
func Attest(ctx context.Context, dial Dialer, script, mac string, p Prover) (e Enrollment, err error) {
	e.Config = client.Config{Addresses: strings.Split(argument(script, "samara.ctl"), ","), Pins: identity.Pinned(argument(script, "samara.ca")), Dial: dial}
	request := fleet.EnrollRequest{BootID: identity.NewID()}
	if request.Image, err = fleet.ParseImageRef(argument(script, "samara.image")); err != nil {
		return e, fmt.Errorf("%w in the script:\n%s", err, script)
	}
	if request.MAC, err = fleet.ParseMAC(mac); err != nil {
		return e, err
	}
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return e, err
	}
	if request.CSR, err = identity.NewRequest(key); err != nil {
		return e, err
	}
	c := client.New(e.Config)
	defer c.Close()
	r := client.Request{Method: http.MethodPost, Path: fleet.AgentEnrollPath, Body: request, Idempotent: true}
	if p != nil {
		var challenge tpm.Challenge
		r.Path, r.Body = tpm.ChallengePath, p.Keys()
		if err = c.Call(ctx, r, &challenge); err == nil {
			err = p.Answer(challenge)
		}
		r.Path, r.Body = tpm.EnrollPath, client.SessionBody(func(session *tls.ConnectionState) any {
			return tpm.AttestedRequest{EnrollRequest: request, Evidence: p.Evidence(session)}
		})
	}
	if err == nil {
		err = c.Call(ctx, r, &e.EnrollResponse)
	}
	if err != nil {
		return e, err
	}
	pair, err := tls.X509KeyPair(e.Certificate, keyPEM)
	e.Config.Certificate = func() (*tls.Certificate, error) { return &pair, nil }
	return e, err
}

// argument returns the value of a kernel argument in a boot script.
func argument(script, name string) string {
	found := regexp.MustCompile(regexp.QuoteMeta(name) + `=([^\s']+)`).FindStringSubmatch(script)
	if found == nil {
		return ""
	}
	return found[1]
}

// Enroll enrolls from a privileged port of h.
func (h *Host) Enroll(ctx context.Context, script, mac string) (Enrollment, error) {
	return Enroll(ctx, h.Dialer(true), script, mac)
}

// Dialer returns a function that connects from a free port of h: a privileged one as agents do, or one that any user gets.
func (h *Host) Dialer(privileged bool) Dialer {
	dial := new(net.Dialer).DialContext
	if privileged {
		dial = bootnet.DialPrivileged(h.Address)
	}
	return func(ctx context.Context, network, address string) (c net.Conn, err error) {
		err = h.Do(func() error {
			c, err = dial(ctx, network, address)
			return err
		})
		return c, err
	}
}

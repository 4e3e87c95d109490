package bootagent

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	hedgeAfter  = 2 * time.Second  // without an answer, the next controller is asked, too
	callTimeout = 20 * time.Second // for all controllers together
)

// A dialer returns a function that connects from an address of this machine.
type dialer func(from netip.Addr) func(ctx context.Context, network, address string) (net.Conn, error)

// A session is the node's connection to the controllers, with its certificate and the cluster's time.
type session struct {
	log       *slog.Logger
	onRenewal func([]fleet.Controller) // gets the controllers that a renewal names
	dialer    dialer                   // is bootnet.DialPrivileged, or a test's

	client   *client.Client
	clock    clock
	source   atomic.Pointer[netip.Addr] // is the address from which the node connects; never nil
	pins     atomic.Pointer[[]string]   // name the trusted CAs: the command line's, and later the certificate's
	key      crypto.Signer
	renewAt  time.Time     // belongs to keepCertificate after the enrollment
	renewNow chan struct{} // has a value when a controller wants the certificate renewed earlier
}

// trust sets the first controllers. Their CA must have that pin until the node has a certificate.
func (s *session) trust(controllers []netip.AddrPort, pin string) {
	var addresses []string
	for _, c := range controllers {
		addresses = append(addresses, c.String())
	}
	s.pins.Store(&[]string{pin})
	s.client.SetAddresses(addresses)
}

// clientConfig returns the settings of a client that verifies certificates by the cluster's time. It connects from privileged ports,
// so that other users of the node cannot use up the connections that a controller grants its address.
func (s *session) clientConfig(addresses []string) client.Config {
	return client.Config{
		Addresses: addresses,
		Pins:      func() []string { return *s.pins.Load() },
		Now:       s.clock.now,
		Stagger:   hedgeAfter,
		Dial:      s.dial,
	}
}

// dial connects from the node's own address.
func (s *session) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return s.dialer(*s.source.Load())(ctx, network, address)
}

// call sends a request to the controllers until one of them grants it, and decodes the answer. A rejection by one is not
// final: its clock may be wrong, or its state old.
func call(ctx context.Context, c *client.Client, path string, request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.Call(ctx, client.Request{Method: http.MethodPost, Path: path, Body: request, Idempotent: true, AskAll: true, MaxAnswer: fleet.MaxAgentResponse}, response)
}

// setCertificate makes the node use a certificate, and accept controllers of the CAs in its chain alone.
func (s *session) setCertificate(chain []byte, key crypto.Signer) error {
	certificate, renewAt, err := parseCertificate(chain, key, s.clock.now())
	if err != nil {
		return err
	}
	pins := identity.Pins(chain)[1:]
	s.pins.Store(&pins)
	s.client.SetCertificate(certificate)
	s.renewAt = renewAt
	return nil
}

// parseCertificate reads a PEM chain for key, and returns when to renew it: after two thirds of its remaining life. now
// is the cluster's time; the result is monotonic.
func parseCertificate(chain []byte, key crypto.Signer, now time.Time) (*tls.Certificate, time.Time, error) {
	c := &tls.Certificate{PrivateKey: key}
	for {
		var block *pem.Block
		if block, chain = pem.Decode(chain); block == nil {
			break
		}
		c.Certificate = append(c.Certificate, block.Bytes)
	}
	err := errors.New("not PEM, or without its CA")
	if len(c.Certificate) > 1 {
		c.Leaf, err = x509.ParseCertificate(c.Certificate[0])
	}
	if err == nil {
		if public, ok := key.Public().(*ecdsa.PublicKey); !ok || !public.Equal(c.Leaf.PublicKey) {
			err = errors.New("it is for another key")
		}
	}
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("certificate from the controller: %w", err)
	}
	return c, time.Now().Add(min(c.Leaf.NotAfter.Sub(now), identity.NodeLife) * 2 / 3), nil
}

// renewBackoff is the delay before a failed renewal of the certificate is retried.
var renewBackoff = retry.Backoff{Base: 5 * time.Second, Max: 2 * time.Minute}

// keepCertificate renews the certificate whenever two thirds of its life have passed, or a little before, by the
// monotonic clock, and when a controller asks for it.
// Controllers renew an expired one, too: so a node comes back after they were away for days. It returns when ctx ends.
func (s *session) keepCertificate(ctx context.Context) {
	for failures := 0; ; {
		wait := time.Until(s.renewAt)
		if failures > 0 {
			wait = renewBackoff.Delay(failures - 1)
		} else if wait > 0 {
			wait -= rand.N(wait/8 + 1)
		}
		timeout, cancel := context.WithTimeout(ctx, wait)
		select {
		case <-timeout.Done():
		case <-s.renewNow:
		}
		cancel()
		if ctx.Err() != nil {
			return
		}
		err := s.renewCertificate(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			failures = 0
			continue
		case failures == 0:
			s.log.Warn("cannot renew the certificate, retrying", "err", err)
		}
		failures++
	}
}

func (s *session) renewCertificate(ctx context.Context) error {
	csr, err := identity.NewRequest(s.key)
	if err != nil {
		return err
	}
	var response fleet.RenewResponse
	if err := call(ctx, s.client, fleet.AgentRenewPath, fleet.RenewRequest{CSR: csr}, &response); err != nil {
		return err
	}
	if issued, err := identity.IssuedAt(response.Certificate); err == nil { // setCertificate returns the error
		s.clock.correct(issued)
	}
	if err := s.setCertificate(response.Certificate, s.key); err != nil {
		return err
	}
	s.onRenewal(response.Controllers)
	return nil
}

func (s *session) apply(_ context.Context, r response) {
	if r.Renew {
		retry.Wake(s.renewNow)
	}
}

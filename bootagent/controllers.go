package bootagent

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
)

const (
	hedgeAfter  = 2 * time.Second  // without an answer, the next controller is asked, too
	callTimeout = 20 * time.Second // for all controllers together
)

// A dialer returns a function that connects from an address of this machine.
type dialer func(from netip.Addr) func(ctx context.Context, network, address string) (net.Conn, error)

// newClient returns a client of the controllers at those addresses, whose CA has that pin until the node has a certificate.
func (a *agent) newClient(controllers []netip.AddrPort, pin string) *client.Client {
	var addresses []string
	for _, c := range controllers {
		addresses = append(addresses, c.String())
	}
	a.pins.Store(&[]string{pin})
	return client.New(a.clientConfig(addresses))
}

// clientConfig returns the settings of a client that verifies certificates by the cluster's time. It connects from privileged ports,
// so that other users of the node cannot use up the connections that a controller grants its address.
func (a *agent) clientConfig(addresses []string) client.Config {
	return client.Config{
		Addresses: addresses,
		Pins:      func() []string { return *a.pins.Load() },
		Now:       a.clock.now,
		Stagger:   hedgeAfter,
		Dial:      a.dial,
	}
}

// dial connects from the node's own address.
func (a *agent) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return a.dialer(*a.source.Load())(ctx, network, address)
}

// call sends a request to the controllers until one of them grants it, and decodes the answer. A rejection by one is not
// final: its clock may be wrong, or its state old.
func call(ctx context.Context, c *client.Client, path string, request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.Call(ctx, client.Request{Method: http.MethodPost, Path: path, Body: request, Idempotent: true, AskAll: true, MaxAnswer: fleet.MaxAgentResponse}, response)
}

// setControllers replaces the controllers that the node knows.
func (a *agent) setControllers(controllers []fleet.Controller) {
	var control []string
	var origins []netip.Addr
	for _, c := range controllers {
		control = append(control, netip.AddrPortFrom(c.Address, c.Ports.Control).String())
		origins = append(origins, c.Address)
	}
	a.client.SetAddresses(control)
	if c, _ := a.image.current(); c != nil && len(origins) > 0 {
		c.SetOrigins(origins)
	}
}

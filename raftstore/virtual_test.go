package raftstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/test/fakes/virtualnet"
)

// inVirtualTime runs a test in a synctest bubble, beside other tests. Every test with several controllers needs it: in
// real time, a leader steps down whenever the machine stalls for as long as its lease.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	defer func() {
		// synctest panics if a goroutine stays behind, as one may at forgottenFuture. TestMain reports all others.
		if p := recover(); p != nil && !strings.Contains(fmt.Sprint(p), "main bubble goroutine has exited") {
			panic(p)
		}
	}()
	synctest.Test(t, test)
}

// startNetwork returns a network that carries messages until the test ends. The test must run in virtual time.
func startNetwork(t *testing.T) *virtualnet.Network {
	t.Helper()
	synctest.Wait() // it panics in real time
	network := idleNetwork()
	ctx, cancel := context.WithCancel(context.Background()) // controllers still talk while they are stopped
	go network.Run(ctx)
	t.Cleanup(func() {
		time.Sleep(time.Minute) // time stands still after the test, so goroutines must finish their waits now
		cancel()
	})
	return network
}

// idleNetwork returns a network that carries nothing. That is enough for an only controller, in real time too.
func idleNetwork() *virtualnet.Network {
	return virtualnet.New(virtualnet.Config{Delay: time.Millisecond})
}

// newVirtualStream returns a Stream on a new host, which replaces an earlier one with the same address.
func newVirtualStream(a *authority, network *virtualnet.Network, address string) (*Stream, error) {
	config, err := a.config("controller")
	if err != nil {
		return nil, err
	}
	at := netip.MustParseAddrPort(address)
	host := network.Add(virtualnet.Machine{Addr: at.Addr()})
	l, err := host.Listen(at)
	if err != nil {
		return nil, err
	}
	s := NewStream(handshaker{&stuckListener{Listener: l}, config}, l.Addr(), config, authorizeController)
	s.connect = func(ctx context.Context, address string) (net.Conn, error) {
		to := netip.MustParseAddrPort(address)
		plain, err := host.Dial(ctx, to)
		if err != nil {
			return nil, err
		}
		dialTLS := s.dialTLS.Clone()
		dialTLS.ServerName = to.Addr().String()
		conn := tls.Client(plain, dialTLS)
		if err := conn.HandshakeContext(ctx); err != nil {
			return nil, errors.Join(err, plain.Close())
		}
		return conn, nil
	}
	return s, nil
}

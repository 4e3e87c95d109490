package controller

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/raftstore"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// lonelyStream is the stream of a controller that nobody speaks to.
func lonelyStream(t *testing.T, me self) *raftstore.Stream {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return raftstore.NewStream(l, net.TCPAddrFromAddrPort(netip.AddrPortFrom(me.Address, me.Ports.Control)), &tls.Config{},
		func(tls.ConnectionState) error { return errors.New("no peer is expected") })
}

func TestCertificatesAreRenewedInTime(t *testing.T) {
	t.Parallel()
	d, state, _ := initialised(t)
	me, err := d.load()
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	r := &renewal{dir: d, self: me, state: func() fleet.State { return state }, authority: (&keyring{dir: d}).authority,
		logger: slog.New(slog.DiscardHandler), now: func() time.Time { return now }}
	served := d.cachedCertificate()
	until := func() time.Time {
		t.Helper()
		c, err := served()
		if err != nil {
			t.Fatal(err)
		}
		return c.Leaf.NotAfter
	}
	first := until()
	r.renewDue()
	if got := until(); !got.Equal(first) {
		t.Errorf("a fresh certificate was renewed: valid until %s, then %s", first, got)
	}
	now = now.Add(identity.ControllerLife * 3 / 4)
	r.renewDue()
	if got := until(); !got.After(first) {
		t.Errorf("after three quarters of its life it is valid until %s, as before", got)
	}
	if _, err := os.Stat(d.path("keys", "controller.crt.new")); err == nil {
		t.Error("a temporary file was left")
	}
}

func TestTheAuthoritysKeyIsSealed(t *testing.T) {
	t.Parallel()
	d, state, _ := initialised(t)
	cluster, _ := state.Cluster()
	if bytes.Contains(cluster.CAKey, []byte("PRIVATE KEY")) {
		t.Error("the state holds the authority's key in the clear")
	}
	if _, err := (&keyring{dir: d}).authority(cluster); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(d.path("keys", "seal.key"), sealing.NewSealKey(), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := (&keyring{dir: d}).authority(cluster); !errors.Is(err, sealing.ErrSealed) {
		t.Errorf("with another seal key: got %v, want %v", err, sealing.ErrSealed)
	}
}

// TestNodesAndControllersFollowTheCA rotates the keys under a controller and a node with certificates of the first CA.
func TestNodesAndControllersFollowTheCA(t *testing.T) {
	t.Parallel()
	a, state, root := newAgents(t)
	a.Now = time.Now
	a.State = func() fleet.State { return state }
	keys := &keyring{dir: dir(filepath.Dir(a.Blobs.Dir()))}
	me, err := keys.dir.load()
	must(t, err)
	r := &renewal{dir: keys.dir, self: me, state: a.State, authority: keys.authority,
		logger: slog.New(slog.DiscardHandler), now: time.Now}

	n, _ := state.Node("n2")
	from := requestOf("n2", netip.AddrPortFrom(n.Interfaces[0].IP, 700))
	key, _, err := identity.NewKey()
	must(t, err)
	csr, err := identity.NewRequest(key)
	must(t, err)
	show := func(chain []byte) {
		t.Helper()
		from.TLS.PeerCertificates = nil
		for {
			var block *pem.Block
			if block, chain = pem.Decode(chain); block == nil {
				return
			}
			c, err := x509.ParseCertificate(block.Bytes)
			must(t, err)
			from.TLS.PeerCertificates = append(from.TLS.PeerCertificates, c)
		}
	}
	// follows checks that both are asked to renew, and that they have the cluster's CAs afterwards.
	follows := func(what string) {
		t.Helper()
		answer, err := a.Report(t.Context(), from, report(root, 0, false))
		must(t, err)
		if !answer.Renew {
			t.Errorf("%s, the node is not told to renew its certificate", what)
		}
		renewed, err := a.Renew(t.Context(), from, fleet.RenewRequest{CSR: csr})
		must(t, err)
		show(renewed.Certificate)
		if answer, err = a.Report(t.Context(), from, report(root, 0, false)); err != nil || answer.Renew {
			t.Errorf("%s, the node is told to renew a new certificate; error %v", what, err)
		}
		if !r.renewDue() {
			t.Errorf("%s, the controller cannot renew its certificates", what)
		}
		cluster, _ := state.Cluster()
		ca, err := identity.AuthorityID(cluster.CA)
		must(t, err)
		own, err := keys.dir.certificate()
		must(t, err)
		stored, err := keys.dir.read("admin", "ca.crt")
		must(t, err)
		got := a.Journal.Latest()["n2"].CA
		if got != ca || identity.IssuerID(own.Leaf) != ca || !bytes.Equal(stored, cluster.CAs()) {
			t.Errorf("%s, the node has a certificate of CA %s and the controller one of %s, want %s", what, got, identity.IssuerID(own.Leaf), ca)
		}
	}
	cluster, _ := state.Cluster()
	authority, err := keys.authority(cluster)
	must(t, err)
	first, err := authority.IssueNode("n2", from.Boot, key.Public(), time.Now())
	must(t, err)
	show(first)
	next, err := keys.next(cluster)
	must(t, err)
	before := state
	state = statetest.Apply(t, state, next)
	follows("after the start of the rotation")

	// A controller that starts without a leader may have the state from before.
	r.state = func() fleet.State { return before }
	was, err := keys.dir.read("keys", "controller.crt")
	must(t, err)
	renewed := r.renewDue()
	if is, err := keys.dir.read("keys", "controller.crt"); !renewed || err != nil || !bytes.Equal(is, was) {
		t.Errorf("with the state from before the rotation, the controller changes its certificate; error %v", err)
	}
	restarted, err := (&keyring{dir: keys.dir}).authority(cluster)
	must(t, err)
	if !restarted.IsCurrent(from.TLS.PeerCertificates) {
		t.Error("with the state from before the rotation, the controller issues certificates of the old CA")
	}
	r.state = a.State

	state = statetest.Apply(t, state, fleet.RemoveOldKeys{})
	follows("after its end")
}

func TestAClockThatWasWrongLeavesAValidCertificate(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for _, off := range []time.Duration{100 * day, 3000 * day, -100 * day, -20_000 * day} {
		d, state, _ := initialised(t)
		me, err := d.load()
		must(t, err)
		r := &renewal{dir: d, self: me, state: func() fleet.State { return state },
			authority: (&keyring{dir: d}).authority, logger: slog.New(slog.DiscardHandler)}
		renewAt := func(now time.Time) *x509.Certificate {
			r.now = func() time.Time { return now }
			r.renewDue()
			c, err := d.certificate()
			must(t, err)
			return c.Leaf
		}
		now := time.Now()
		if c := renewAt(now.Add(off)); c.NotAfter.Before(now) {
			t.Errorf("while the clock is off by %s, the certificate ends at %s", off, c.NotAfter)
		}
		c := renewAt(now)
		if now.Before(c.NotBefore) || now.After(c.NotAfter) || c.NotAfter.Sub(now) > identity.ControllerLife {
			t.Errorf("the clock was off by %s: the certificate is valid from %s to %s", off, c.NotBefore, c.NotAfter)
		}
		if !renewAt(now).Equal(c) {
			t.Errorf("the clock was off by %s: the certificate is renewed at each check", off)
		}
	}
}

func TestNodeRenewsItsCertificateOnlyForItsKey(t *testing.T) {
	t.Parallel()
	a, _, _ := newAgents(t)
	own, _, err := identity.NewKey()
	must(t, err)
	other, _, err := identity.NewKey()
	must(t, err)
	from := requestOf("n2", netip.AddrPort{})
	from.TLS.PeerCertificates = []*x509.Certificate{{PublicKey: own.Public()}}
	for key, want := range map[crypto.Signer]error{own: nil, other: fleet.ErrInvalid} {
		csr, err := identity.NewRequest(key)
		must(t, err)
		if _, err := a.Renew(t.Context(), from, fleet.RenewRequest{CSR: csr}); !errors.Is(err, want) {
			t.Errorf("for its own key: %t; got %v, want %v", key == own, err, want)
		}
	}
}

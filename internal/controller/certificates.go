package controller

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// sealKey returns the key that opens the sealed secrets of a cluster, once it has opened the key of the CA. No other
// code reads the file: a secret that is sealed with a damaged key is lost to every controller.
func (d dir) sealKey(c fleet.Cluster) ([]byte, error) {
	key, err := os.ReadFile(d.path("keys", "seal.key"))
	if err != nil {
		return nil, fmt.Errorf("seal key: %w; copy it from another controller", err)
	}
	if _, err := sealing.Unseal(key, c.CAKey, sealing.AboutCAKey); err != nil {
		return nil, fmt.Errorf("the cluster's keys %w: %s is damaged, or is not this cluster's; "+
			"copy it from another controller", sealing.ErrSealed, d.path("keys", "seal.key"))
	}
	return key, nil
}

// acceptedCAs returns the CAs that this controller accepts, in PEM: those of the cluster in its state, or those that came with its own
// certificate, if that is newer. After a start the state may be empty, or lack the latest entries. keys/ca.key then has the sealed key of the
// newer CA, so that nodes boot without a leader.
func (d dir) acceptedCAs(c fleet.Cluster) []byte {
	cas := c.CAs()
	renewed, err := d.read("keys", "ca.crt")
	if err != nil {
		return cas
	}
	_, others := pem.Decode(renewed)
	if issuer := bytes.TrimSuffix(renewed, others); bytes.Contains(cas, issuer) {
		return cas
	}
	return renewed
}

// A keyring returns the cluster's certificate authority. It caches the last one: when a cluster is switched on, every node asks for a
// certificate. Its methods are safe for concurrent use.
type keyring struct {
	dir   dir
	state func() fleet.State

	mu     sync.Mutex
	sealed fleet.Secret // the CA key in the state that last was opened from
	cas    []byte       // likewise
	last   *identity.Authority
}

// sealKey is dir.sealKey for the present state.
func (k *keyring) sealKey() ([]byte, error) {
	cluster, _ := k.state().Cluster()
	return k.dir.sealKey(cluster)
}

// check returns why this controller cannot use the keys of a cluster. The cached authority alone would hide damage to
// the seal key until the next start.
func (k *keyring) check(c fleet.Cluster) error {
	if _, err := k.dir.sealKey(c); err != nil {
		return err
	}
	_, err := k.authority(c)
	return err
}

func (k *keyring) authority(c fleet.Cluster) (*identity.Authority, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	cas := c.CAs()
	if k.last != nil && bytes.Equal(k.sealed, c.CAKey) && bytes.Equal(k.cas, cas) {
		return k.last, nil
	}
	key, err := k.dir.sealKey(c)
	if err != nil {
		return nil, err
	}
	accepted, sealed := k.dir.acceptedCAs(c), []byte(c.CAKey)
	if !bytes.Equal(accepted, cas) {
		if sealed, err = k.dir.read("keys", "ca.key"); err != nil {
			return nil, err
		}
	}
	plain, err := sealing.Unseal(key, sealed, sealing.AboutCAKey)
	if err != nil {
		return nil, err
	}
	opened, err := identity.ParseAuthority(accepted, plain)
	if err != nil {
		return nil, err
	}
	k.sealed, k.cas, k.last = c.CAKey, cas, opened
	return opened, nil
}

// next creates the successors of a cluster's CA and gossip key.
func (k *keyring) next(c fleet.Cluster) (next fleet.RotateKeys, err error) {
	old, err := k.authority(c)
	if err != nil {
		return next, err
	}
	ca, caKey, err := identity.NewAuthority(c.Name, time.Now())
	if err != nil {
		return next, err
	}
	sealKey, err := k.dir.sealKey(c)
	if err != nil {
		return next, err
	}
	next.CA, next.MeshKey = ca, newSecret()
	if next.OldCA, err = old.CrossSign(ca); err != nil {
		return next, err
	}
	next.CAKey, err = sealing.Seal(sealKey, caKey, sealing.AboutCAKey)
	return next, err
}

// newHostKeySeed creates a seed for the SSH host keys of nodes, and seals it.
func (k *keyring) newHostKeySeed() (fleet.Secret, error) {
	sealKey, err := k.sealKey()
	if err != nil {
		return nil, err
	}
	return sealing.Seal(sealKey, newSecret(), sealing.AboutHostKeys)
}

// newSecret returns 32 random bytes.
func newSecret() fleet.Secret {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // never fails since Go 1.24
	return b
}

// renewInterval is the time between two checks of a controller's certificates. They are renewed after two thirds of
// their life, when they are not valid yet, and when the cluster's CAs change.
const (
	renewInterval      = time.Minute     // a clock may be corrected at any time
	renewRetryInterval = 5 * time.Minute // after a failure
)

// A renewal renews the certificates in a controller's directory. It needs no leader.
type renewal struct {
	dir       dir
	self      self
	state     func() fleet.State
	wait      func(context.Context, fleet.Revision) (fleet.State, error) // see raftstore.Store.Wait
	authority func(fleet.Cluster) (*identity.Authority, error)
	logger    *slog.Logger
	now       func() time.Time
}

// errClusterChanged ends a wait for a change of the cluster.
var errClusterChanged = errors.New("the cluster has changed")

// run renews certificates, at once, then at intervals and after changes of the cluster, until ctx ends.
func (r *renewal) run(ctx context.Context) error {
	for {
		before, _ := r.state().Cluster()
		interval := renewInterval
		if !r.renewDue() {
			interval = renewRetryInterval
		}
		limit, cancel := context.WithTimeout(ctx, interval)
		err := eachState(limit, r.wait, func(state fleet.State) error {
			if now, _ := state.Cluster(); now.Revision != before.Revision {
				return errClusterChanged
			}
			return nil
		})
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !errors.Is(err, errClusterChanged):
			return err
		}
	}
}

// renewDue renews certificates that are due, or that do not have the cluster's present CAs. After a failure it logs the error, and returns
// false.
func (r *renewal) renewDue() (ok bool) {
	cluster, _ := r.state().Cluster()
	cas := r.dir.acceptedCAs(cluster)
	created, _ := identity.CreatedAt(cluster.CA) // a clock before that is behind, and would issue expired certificates
	ok = true
	for _, c := range []struct {
		folder, name string
		subject      identity.Subject
		addresses    []netip.Addr
		life         time.Duration
	}{
		{"keys", "controller", r.self.subject(), []netip.Addr{r.self.Address}, identity.ControllerLife},
		{"admin", "admin", identity.ClusterAdmin(), nil, identity.AdminLife},
	} {
		path := r.dir.path(c.folder, c.name+".crt")
		old, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue // somebody moved admin/ away
		}
		now := r.now()
		from, until := validityOf(old)
		due := now.Before(from) && now.After(created) || now.After(from.Add(until.Sub(from)/3*2))
		if err == nil && !due && bytes.HasSuffix(old, cas) {
			continue
		}
		if err == nil {
			err = r.renew(cluster, cas, c.folder, c.name, c.subject, c.addresses, c.life)
		}
		if err != nil {
			r.logger.Error("cannot renew certificate, retrying", "file", path, "err", err)
			ok = false
			continue
		}
		r.logger.Info("certificate renewed", "file", path, "subject", c.subject.String())
	}
	return ok
}

// validityOf returns when a certificate begins and ends, or zero times if it cannot be read.
func validityOf(certPEM []byte) (from, until time.Time) {
	block, _ := pem.Decode(certPEM)
	if block == nil {
		return from, until
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return from, until
	}
	return cert.NotBefore, cert.NotAfter
}

// renew issues a new certificate for the existing key.
func (r *renewal) renew(cluster fleet.Cluster, cas []byte, folder, name string, subject identity.Subject, addresses []netip.Addr, life time.Duration) error {
	keyPEM, err := r.dir.read(folder, name+".key")
	if err != nil {
		return err
	}
	key, err := identity.ParseKey(keyPEM)
	if err != nil {
		return err
	}
	authority, err := r.authority(cluster)
	if err != nil {
		return err
	}
	cert, err := authority.Issue(subject, key.Public(), addresses, r.now(), life)
	if err != nil {
		return err
	}
	if bytes.Equal(cas, cluster.CAs()) { // see acceptedCAs
		if err := r.dir.write("keys/ca.key", cluster.CAKey, 0o600); err != nil {
			return err
		}
	}
	if err := r.dir.write(folder+"/ca.crt", cas, 0o644); err != nil {
		return err
	}
	return r.dir.write(folder+"/"+name+".crt", cert, 0o644)
}

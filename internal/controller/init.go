package controller

import (
	"context"
	"crypto"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/raftstore"
)

// InitOptions describe the first controller of a new cluster.
type InitOptions struct {
	Dir            string     // of the controller; made if absent
	Cluster        string     // its name
	ID             string     // the controller's name
	Address        netip.Addr // where nodes and other controllers will reach it
	Ports          fleet.Ports
	Networks       []fleet.Network
	AuthorizedKeys []string // root's, on every node
	ServeDNS       bool     // see CheckDNSPort
}

// initTimeout bounds the election of the only voter and the commit of the first entry.
const initTimeout = time.Minute

// Init creates the first controller of a new cluster in o.Dir: its certificate authority, keys, and a log whose first entry is the cluster.
// It needs no running controller. Invalid options change nothing on disk; an interrupted Init can be repeated. The error wraps
// fleet.ErrExists if o.Dir holds a controller already.
func Init(ctx context.Context, o InitOptions) error {
	sealKey := sealing.NewSealKey()
	key, err := newKeyPair()
	if err != nil {
		return err
	}
	cluster, authority, err := newCluster(o, sealKey, key, time.Now())
	if err != nil {
		return err
	}
	if o.ServeDNS {
		cluster.DNS.Serve = new(true)
	}
	first := fleet.Entry{Command: &fleet.InitCluster{Cluster: cluster, Networks: o.Networks}, At: time.Now().UTC(), Author: "samara init"}
	if _, err := (fleet.State{}).Apply(first, 1); err != nil {
		return err
	}
	d := dir(o.Dir)
	if d.initialised() {
		return d.errExists()
	}
	unlock, err := d.createAndLock()
	if err != nil {
		return err
	}
	defer unlock()
	if err := d.removeIncomplete(); err != nil {
		return err
	}
	me := self{ID: o.ID, Cluster: o.Cluster, ClusterID: cluster.ID, Address: o.Address, Ports: o.Ports}
	if err := d.issueKeys(authority, cluster.CA, sealKey, key, me); err != nil {
		return err
	}
	if err := d.firstEntry(ctx, o, first); err != nil {
		return fmt.Errorf("write the cluster's first entry: %w", err)
	}
	return d.writeSelf(me)
}

// newCluster returns a cluster with new secrets, and its certificate authority.
func newCluster(o InitOptions, sealKey []byte, own keyPair, now time.Time) (fleet.Cluster, *identity.Authority, error) {
	if err := fleet.CheckName("cluster", o.Cluster); err != nil {
		return fleet.Cluster{}, nil, err
	}
	ca, caKey, err := identity.NewAuthority(o.Cluster, now)
	if err != nil {
		return fleet.Cluster{}, nil, err
	}
	authority, err := identity.ParseAuthority(ca, caKey)
	if err != nil {
		return fleet.Cluster{}, nil, err
	}
	sealed, err := sealing.Seal(sealKey, caKey, sealing.AboutCAKey)
	if err != nil {
		return fleet.Cluster{}, nil, err
	}
	hostKeys, err := sealing.Seal(sealKey, newSecret(), sealing.AboutHostKeys)
	if err != nil {
		return fleet.Cluster{}, nil, err
	}
	return fleet.Cluster{
		Name: o.Cluster, ID: identity.NewID() + identity.NewID(), Format: fleet.Format,
		CA: ca, CAKey: sealed, MeshKey: newSecret(), IDKey: newSecret(), HostKeySeed: hostKeys,
		OverlayVersion: fleet.OverlayVersion,
		DisksEnabled:   true,
		Services: fleet.Services{
			SwitchPorts: fleet.SwitchPortsConfirm, BMCWrite: new(true), BMCCheck: new(true),
		},
		AuthorizedKeys: o.AuthorizedKeys,
		Controllers:    []fleet.Controller{{ID: o.ID, Address: o.Address, Ports: o.Ports, Key: own.digest}},
	}, authority, nil
}

// removeIncomplete removes what an interrupted Init, Join or Restore left. It fails if the directory holds anything else.
func (d dir) removeIncomplete() error {
	if err := d.checkContents(); err != nil {
		return err
	}
	for _, name := range []string{"keys", "admin", "raft", journalName, "controller.json.new"} {
		if err := os.RemoveAll(d.path(name)); err != nil {
			return fmt.Errorf("remove incomplete files: %w", err)
		}
	}
	return nil
}

// A keyPair is a new private key. Other controllers identify a controller by it.
type keyPair struct {
	public crypto.PublicKey
	pem    []byte
	digest fleet.Digest // of the public key, as the state has it
}

func newKeyPair() (keyPair, error) {
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return keyPair{}, err
	}
	csr, err := identity.NewRequest(key)
	if err != nil {
		return keyPair{}, err
	}
	digest, err := identity.RequestKeyDigest(csr)
	return keyPair{key.Public(), keyPEM, digest}, err
}

// issueKeys writes the controller's certificate, one for the cluster's administrator, and the seal key.
func (d dir) issueKeys(authority *identity.Authority, ca, sealKey []byte, own keyPair, me self) error {
	admin, err := newKeyPair()
	if err != nil {
		return err
	}
	issue := func(folder, name string, key keyPair, subject identity.Subject, addresses []netip.Addr, life time.Duration) error {
		cert, err := authority.Issue(subject, key.public, addresses, time.Now(), life)
		if err != nil {
			return err
		}
		return errors.Join(
			d.write(folder+"/ca.crt", ca, 0o644),
			d.write(folder+"/"+name+".crt", cert, 0o644),
			d.write(folder+"/"+name+".key", key.pem, 0o600))
	}
	return errors.Join(
		d.write("keys/seal.key", sealKey, 0o600),
		issue("keys", "controller", own, me.subject(), []netip.Addr{me.Address}, identity.ControllerLife),
		issue("admin", "admin", admin, identity.ClusterAdmin(), nil, identity.AdminLife))
}

// firstEntry creates the log, commits its first entry, and closes the log.
func (d dir) firstEntry(ctx context.Context, o InitOptions, first fleet.Entry) (err error) {
	ctx, cancel := context.WithTimeout(ctx, initTimeout)
	defer cancel()
	// The group has no other members yet: the transport is not used.
	advertised := net.TCPAddrFromAddrPort(netip.AddrPortFrom(o.Address, o.Ports.Control))
	l := newMuxListener(advertised)
	store, err := raftstore.Open(raftstore.Config{
		Dir: d.path("raft"), ID: o.ID, Address: controlAddress(o.Address, o.Ports),
		Stream: func() *raftstore.Stream {
			return raftstore.NewStream(l, advertised, &tls.Config{}, func(tls.ConnectionState) error { return errors.New("there are no peers yet") })
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return errors.Join(err, l.Close())
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- store.Run(running) }()
	defer func() {
		stop()
		if e := <-ended; err == nil {
			err = e
		}
	}()
	if err := store.Bootstrap(); err != nil {
		return err
	}
	if err := store.WaitLeader(ctx); err != nil {
		return err
	}
	_, err = store.Propose(ctx, first)
	return err
}

func controlAddress(a netip.Addr, p fleet.Ports) string {
	return netip.AddrPortFrom(a, p.Control).String()
}

// JoinOptions describe another controller for a cluster.
type JoinOptions struct {
	Dir        string     // of the controller; made if absent
	Address    string     // of any controller of the cluster: host, or host:port of its control port
	Token      string     // what samara controller token printed
	ID         string     // the new controller's name
	OwnAddress netip.Addr // where nodes and other controllers will reach it
	Ports      fleet.Ports
	Version    string // of this program
}

// Joined describes the new controller.
type Joined struct {
	Cluster string     `json:"cluster"`
	ID      string     `json:"id"`
	Address netip.Addr `json:"address"`
}

// joinTimeout bounds the request to the cluster.
const joinTimeout = 30 * time.Second

// Join makes this machine a controller of a running cluster: it exchanges the token for a certificate and writes o.Dir. The controller
// takes part once Serve runs. A rejected Join changes nothing; an interrupted one can be repeated with the same token. The error wraps
// fleet.ErrExists if o.Dir holds a controller, fleet.ErrJoin if the token is invalid, or the cluster's reason.
func Join(ctx context.Context, o JoinOptions) (Joined, error) {
	token, err := identity.ParseJoinToken(o.Token)
	if err != nil {
		return Joined{}, err
	}
	if err := fleet.CheckName("controller", o.ID); err != nil {
		return Joined{}, err
	}
	if err := ownAddress(o.OwnAddress); err != nil {
		return Joined{}, err
	}
	d := dir(o.Dir)
	if d.initialised() {
		return Joined{}, d.errExists()
	}
	unlock, err := d.createAndLock()
	if err != nil {
		return Joined{}, err
	}
	defer unlock()
	csr, err := d.joinKey()
	if err != nil {
		return Joined{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	answer, err := api.Join(ctx, controlPortOf(o.Address), token.Pin, api.JoinRequest{
		Token: token.Encode(), ID: o.ID, Address: o.OwnAddress, Ports: o.Ports, CSR: csr,
		Format: fleet.Format, Drafts: fleet.Drafts, Version: o.Version, Time: time.Now().UTC(),
	})
	if err != nil {
		return Joined{}, fmt.Errorf("join the cluster of %s: %w", o.Address, err)
	}
	if err := d.completeJoin(o, answer); err != nil {
		return Joined{}, err
	}
	return Joined{Cluster: answer.Cluster, ID: o.ID, Address: o.OwnAddress}, nil
}

// ownAddress returns an error if a is not an address of this machine, or one that will expire.
func ownAddress(a netip.Addr) error {
	switch own, _ := hostaddr.Find(a); {
	case own.IsTemporary():
		return fmt.Errorf("%w address %s: it is temporary, and will expire; use a static one", fleet.ErrInvalid, a)
	case own.IsTentative():
		return nil
	}
	l, err := net.Listen("tcp", netip.AddrPortFrom(a, 0).String())
	if err != nil {
		return fmt.Errorf("%w address %s: it is not one of this machine's (ip address shows them): %w",
			fleet.ErrInvalid, a, err)
	}
	return l.Close()
}

// controlPortOf returns address with the default control port if it has none.
func controlPortOf(address string) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), fmt.Sprint(fleet.DefaultPorts.Control))
}

// errExists returns an error that names the controller in d.
func (d dir) errExists() error {
	me, err := d.load()
	if err != nil {
		return err
	}
	return fmt.Errorf("controller in %s: %w: %s of cluster %s; to make it another one, stop it and move that directory away", d, fleet.ErrExists, me.ID, me.Cluster)
}

// createAndLock creates the directory if it is absent, and locks it.
func (d dir) createAndLock() (unlock func(), err error) {
	err = os.MkdirAll(string(d), 0o700)
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("create the controller's directory: %w; run as root", err)
	}
	if err != nil {
		return nil, fmt.Errorf("create the controller's directory: %w", err)
	}
	return d.lock()
}

// joinKey returns a certificate request for the key of an interrupted Join, or for a new one. The key is on disk before the cluster sees
// it, so that a Join whose answer was lost can be repeated.
func (d dir) joinKey() ([]byte, error) {
	if err := d.checkContents(); err != nil {
		return nil, err
	}
	path := d.path("keys", "controller.key")
	b, err := os.ReadFile(path)
	if err == nil {
		key, err := identity.ParseKey(b)
		if err != nil {
			return nil, fmt.Errorf("%s: %w; remove it and join with a new token", path, err)
		}
		return identity.NewRequest(key)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("this controller's key: %w", err)
	}
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return nil, err
	}
	if err := d.write("keys/controller.key", keyPEM, 0o600); err != nil {
		return nil, err
	}
	return identity.NewRequest(key)
}

// completeJoin writes the files of a controller that the cluster has accepted.
func (d dir) completeJoin(o JoinOptions, a api.JoinAnswer) error {
	// An old log may hold entries of another cluster.
	if err := os.RemoveAll(d.path("raft")); err != nil {
		return fmt.Errorf("remove an old log: %w", err)
	}
	err := errors.Join(
		d.write("keys/ca.crt", a.CA, 0o644),
		d.write("keys/seal.key", a.SealKey, 0o600),
		d.write("keys/controller.crt", a.Certificate, 0o644))
	if err != nil {
		return err
	}
	return d.writeSelf(self{
		ID: o.ID, Cluster: a.Cluster, ClusterID: a.ClusterID, Address: o.OwnAddress, Ports: o.Ports, Joined: a.Revision,
	})
}

// writeSelf writes controller.json. It is the last file, so its presence means that the directory is complete.
func (d dir) writeSelf(s self) error {
	me, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return d.write("controller.json", append(me, '\n'), 0o600)
}

// checkContents returns an error if the directory holds anything but what Init, Join and Restore write. It may
// be the top of a filesystem, which has lost+found.
func (d dir) checkContents() error {
	ours := []string{"keys", "admin", "raft", "blobs", journalName, "lock", "lost+found"}
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return fmt.Errorf("look into %s: %w", d, err)
	}
	for _, e := range entries {
		if !slices.Contains(ours, e.Name()) && !strings.HasSuffix(e.Name(), ".new") {
			return fmt.Errorf("%w directory %s: it holds %s, which is not a controller's; name an empty one with --dir", fleet.ErrInvalid, d, filepath.Base(e.Name()))
		}
	}
	return nil
}

// RecoverOptions select the controller that continues alone.
type RecoverOptions struct {
	Dir    string // of the controller, whose samara serve must not run
	DryRun bool   // only return the plan
}

// A RecoverPlan describes a recovery.
type RecoverPlan struct {
	Cluster  string         `json:"cluster"`
	ID       string         `json:"id"`
	Revision fleet.Revision `json:"revision"`
	Lost     []string       `json:"lost"`  // controllers that are removed from the cluster
	Steps    []string       `json:"steps"` // for people
}

// Recover makes the controller in o.Dir the only one of its cluster, with the state of its log, after a majority of the controllers is lost
// for good. The others must never be started again with their old data. An interrupted Recover can be repeated.
func Recover(_ context.Context, o RecoverOptions) (RecoverPlan, error) {
	d := dir(o.Dir)
	me, err := d.load()
	if err != nil {
		return RecoverPlan{}, err
	}
	unlock, err := d.lock()
	if err != nil {
		return RecoverPlan{}, err
	}
	defer unlock()
	had, err := raftstore.Inspect(d.path("raft"), me.ID)
	if err != nil {
		return RecoverPlan{}, err
	}
	cluster, ok := had.State.Cluster()
	if !ok {
		return RecoverPlan{}, fmt.Errorf("%s: cluster: %w: this controller never received the cluster's state; recover another one, or restore a backup", d, fleet.ErrNotFound)
	}
	plan := RecoverPlan{Cluster: cluster.Name, ID: me.ID, Revision: had.Revision, Lost: []string{}}
	for _, c := range cluster.Controllers {
		if c.ID != me.ID {
			plan.Lost = append(plan.Lost, c.ID)
		}
	}
	if len(plan.Lost) == 0 && slices.Equal(had.Voters, []string{me.ID}) && len(had.Learners) == 0 {
		return plan, fmt.Errorf("controller %s %w: it is the only one of its cluster and elects itself; start it (systemctl start samara)", me.ID, fleet.ErrExists)
	}
	plan.Steps = []string{
		fmt.Sprintf("keep what %s holds: revision %d, %d nodes", me.ID, had.Revision, had.State.CountNodes()),
		fmt.Sprintf("remove %s from cluster %s: what they acknowledged and %s never received is lost", strings.Join(plan.Lost, ", "), cluster.Name, me.ID),
		fmt.Sprintf("make %s the only voter", me.ID),
	}
	if o.DryRun {
		return plan, nil
	}
	after, err := raftstore.Recover(d.path("raft"), me.ID, controlAddress(me.Address, me.Ports))
	if err != nil {
		return plan, err
	}
	plan.Revision = after.Revision
	return plan, nil
}

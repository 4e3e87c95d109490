package raftstore

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"flag"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/samara-hpc/samara/fleet"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(childDir); dir != "" {
		os.Exit(runChild(dir))
	}
	// The tests mostly wait for the disk, so more of them run at once than a small machine has cores.
	if err := flag.Set("test.parallel", "5"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction(forgottenFuture))
}

// forgottenFuture is where a goroutine of Store.await stays when Raft has forgotten its future: one that stands in the
// queue of Raft's state machine, or of its leader, when Raft is shut down is answered by nobody (hashicorp/raft issue 498).
// The store itself does not wait for those: a call that did would hang its test.
const forgottenFuture = "github.com/hashicorp/raft.(*deferError).Error"

// An authority signs certificates for tests. The subject's common name stands for the role.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

// addressOf returns the address of controller n.
func addressOf(n int) string { return fmt.Sprintf("127.0.0.%d:7600", n) }

func newAuthority() (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &authority{cert: cert, key: key, pool: pool}, nil
}

// config returns TLS settings for both ends of a connection.
func (a *authority) config(role string) (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	var hosts []net.IP
	for i := range byte(16) {
		hosts = append(hosts, net.IPv4(127, 0, 0, i+1))
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: role},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}, IPAddresses: hosts,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: a.pool, ClientCAs: a.pool, ClientAuth: tls.VerifyClientCertIfGiven,
		NextProtos: []string{"http/1.1", ALPN}, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
	}, nil
}

func authorizeController(s tls.ConnectionState) error {
	if len(s.VerifiedChains) == 0 || s.VerifiedChains[0][0].Subject.CommonName != "controller" {
		return errors.New("not a controller")
	}
	return nil
}

// A handshaker delivers connections whose handshake is done, as the control port does.
type handshaker struct {
	net.Listener
	config *tls.Config
}

func (h handshaker) Accept() (net.Conn, error) {
	for {
		c, err := h.Listener.Accept()
		if err != nil {
			return nil, err
		}
		t := tls.Server(c, h.config)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		err = t.HandshakeContext(ctx)
		cancel()
		if err == nil {
			return t, nil
		}
		_ = c.Close()
	}
}

// newTestStream listens on a free loopback port.
func newTestStream(a *authority) (*Stream, error) {
	config, err := a.config("controller")
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return NewStream(handshaker{l, config}, l.Addr(), config, authorizeController), nil
}

// fast makes an only controller elect itself soon. It cannot lose its majority, however slow the machine is.
func fast(c Config) Config {
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaseTimeout = 150*time.Millisecond, 150*time.Millisecond, 100*time.Millisecond
	return c
}

// open opens a store that nobody connects to.
func open(dir, id string, a *authority, change func(*Config)) (*instance, error) {
	stream, err := newVirtualStream(a, idleNetwork(), addressOf(1))
	if err != nil {
		return nil, err
	}
	c := fast(Config{Dir: dir, ID: id, Address: stream.Addr().String()})
	if change != nil {
		change(&c)
	}
	return openInstance(c.withDefaults(), newStates(), stream)
}

// A running is a store whose Run is under way.
type running struct {
	*instance
	cancel context.CancelFunc
	done   chan error // what Run returned
}

func start(s *instance) *running {
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{instance: s, cancel: cancel, done: make(chan error, 1)}
	go func() { r.done <- s.run(ctx) }()
	return r
}

// stop ends Run and fails the test if it returned an error.
func (r *running) stop(t *testing.T) {
	t.Helper()
	r.cancel()
	if err := awaitRun(t, r); err != nil {
		t.Errorf("Run of store %s: %v", r.config.ID, err)
	}
}

// awaitRun returns what Run returns.
func awaitRun(t *testing.T, r *running) error {
	t.Helper()
	select {
	case err := <-r.done:
		return err
	case <-testContext(t).Done():
		t.Fatalf("Run of store %s does not return", r.config.ID)
		return nil
	}
}

func testAuthority(t *testing.T) *authority {
	t.Helper()
	a, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// startSingle opens the only controller of a cluster, bootstraps it if it is new, and waits until it leads.
func startSingle(t *testing.T, dir string, change func(*Config)) *running {
	t.Helper()
	s, err := open(dir, "c1", testAuthority(t), change)
	if err != nil {
		t.Fatal(err)
	}
	if s.status().Last == 0 {
		if err := s.bootstrap(); err != nil {
			t.Fatal(err)
		}
	}
	r := start(s)
	if err := r.waitForKnownLeader(testContext(t)); err != nil {
		t.Fatal(err)
	}
	return r
}

// testContext ends well before the test is killed.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// addNode is an entry that adds one node, which must not exist.
func addNode(name string) fleet.Entry {
	return fleet.Entry{
		Command: fleet.Put(fleet.Node{Name: name}), If: []fleet.Condition{{Kind: fleet.ObjectNode, Name: name}},
		At: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Author: "test",
	}
}

// mustAdd proposes n nodes with that prefix, one after another.
func mustAdd(t *testing.T, s *instance, prefix string, n int) fleet.Revision {
	t.Helper()
	var last fleet.Revision
	for i := range n {
		rev, err := s.propose(testContext(t), addNode(fmt.Sprintf("%s%d", prefix, i)))
		if err != nil {
			t.Fatalf("propose %s%d: %v", prefix, i, err)
		}
		last = rev
	}
	return last
}

// A peerNetwork connects the stores of a group, as the control port does. Its connections can fail.
type peerNetwork struct {
	mu     sync.Mutex
	stores map[string]*instance // by address
	cut    map[string]bool      // disconnected, by address
	lose   int                  // answers to proposals that are still to be lost
	calls  int                  // forwarded proposals
}

var errCut = errors.New("no route to host")

func newPeerNetwork() *peerNetwork {
	return &peerNetwork{stores: map[string]*instance{}, cut: map[string]bool{}}
}

func (b *peerNetwork) addAll(g *group) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, r := range g.stores {
		b.stores[g.addrs[id]] = r.instance
	}
}

func (b *peerNetwork) setCut(address string, cut bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cut[address] = cut
}

// loseAnswers makes the answers to the next n forwarded proposals get lost.
func (b *peerNetwork) loseAnswers(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lose, b.calls = n, 0
}

func (b *peerNetwork) forwarded() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.calls
}

// peer returns the Peer of the controller at that address.
func (b *peerNetwork) peer(address string) Peer { return peerClient{b, address} }

type peerClient struct {
	*peerNetwork
	from string
}

func (l peerClient) store(address string) (*instance, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stores[address]
	if s == nil || l.cut[address] || l.cut[l.from] {
		return nil, errCut
	}
	return s, nil
}

func (l peerClient) Propose(ctx context.Context, address string, entry []byte) (fleet.Revision, error) {
	s, err := l.store(address)
	if err != nil {
		return 0, err
	}
	rev, err := s.proposeEncoded(ctx, bytes.Clone(entry))
	if _, cut := l.store(address); cut != nil {
		return 0, cut
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls++
	if l.lose > 0 {
		l.lose--
		return 0, errors.New("connection reset by peer")
	}
	return rev, err
}

func (l peerClient) ReadIndex(ctx context.Context, address string, c fleet.Consistency) (fleet.Revision, error) {
	s, err := l.store(address)
	if err != nil {
		return 0, err
	}
	return s.readIndex(ctx, c)
}

func (l peerClient) Status(_ context.Context, address string) (Status, error) {
	s, err := l.store(address)
	if err != nil {
		return Status{}, err
	}
	return s.status(), nil
}

// newWiredGroup starts controllers that ask each other, in a cluster of format 2.
func newWiredGroup(t *testing.T, n int) (*group, *peerNetwork) {
	t.Helper()
	b := newPeerNetwork()
	g := newGroup(t, n, func(c *Config) { c.Peer = b.peer(c.Address) })
	b.addAll(g)
	g.agree(initCluster(t, g.leader().instance, fleet.Format, g.addrs))
	return g, b
}

// initCluster proposes the first command of a cluster with controllers at those addresses.
func initCluster(t *testing.T, s *instance, format int, addresses map[string]string) fleet.Revision {
	t.Helper()
	rev, err := s.propose(testContext(t), fleet.Entry{Command: clusterCommand(format, addresses), At: time.Now(), Author: "test"})
	if err != nil {
		t.Fatalf("init: %v", err)
	}
	return rev
}

func clusterCommand(format int, addresses map[string]string) fleet.Command {
	key := bytes.Repeat([]byte{7}, 32)
	c := fleet.Cluster{Name: "lab", ID: "0123", CA: []byte("ca"), CAKey: fleet.Secret("key"), MeshKey: key, IDKey: key, Format: format}
	for id, address := range addresses {
		at := netip.MustParseAddrPort(address)
		ports := fleet.DefaultPorts
		ports.Control = at.Port()
		c.Controllers = append(c.Controllers, fleet.Controller{ID: id, Address: at.Addr(), Ports: ports})
	}
	return fleet.InitCluster{Cluster: c}
}

// hasState reports whether dir holds the state of a cluster.
func hasState(dir string) (bool, error) {
	_, err := Inspect(dir, "c1")
	if errors.Is(err, ErrNoState) {
		return false, nil
	}
	return err == nil, err
}

package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// memory is every backend of a controller, with a real state and nothing behind it.
type memory struct {
	statetest.Store
	mu      sync.Mutex
	latest  map[string]fleet.Boot
	jobs    scheduler.JobReport
	told    []string           // what agents said, as "verb node"
	refuse  error              // what Propose answers, if set
	unread  error              // what Read answers but to fleet.Stale, if set
	read    func() fleet.State // what Read returns but to fleet.Stale, if set
	readAs  *fleet.State       // what Read returns but to fleet.Stale, if set
	imports func(context.Context, ImportRequest, func(Progress)) (fleet.ImageVersion, error)
	pulls   func(context.Context, replication.PullRequest, func(Progress)) error
	backup  func(io.Writer) error
	swarm   tracker.SwarmView // but its Image
	banned  []problem.BannedPeer
	unknown []fleet.UnknownMachine
	warns   map[string][]fleet.Warning
	disks   map[string]fleet.DiskInventory
}

func (m *memory) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	m.mu.Lock()
	refuse := m.refuse
	m.mu.Unlock()
	if refuse != nil {
		return 0, refuse
	}
	return m.Store.Propose(ctx, e)
}

func (m *memory) Read(_ context.Context, c fleet.Consistency) (fleet.State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case c != fleet.Stale && m.unread != nil:
		return fleet.State{}, m.unread
	case c != fleet.Stale && m.read != nil:
		return m.read(), nil
	case c != fleet.Stale && m.readAs != nil:
		return *m.readAs, nil
	}
	return m.State(), nil
}

func (m *memory) last(t testing.TB) fleet.Entry {
	t.Helper()
	entries := m.Entries()
	if len(entries) == 0 {
		t.Fatal("nothing was proposed")
	}
	return entries[len(entries)-1]
}

func (m *memory) Swarm(ref fleet.ImageRef) (tracker.SwarmView, error) {
	v := m.swarm
	v.Image = ref
	return v, nil
}

func (m *memory) BannedPeers() []problem.BannedPeer { return m.banned }

func (m *memory) UnknownMachines() []fleet.UnknownMachine { return m.unknown }

func (m *memory) Boots(node string) []fleet.Boot {
	if b, ok := m.latest[node]; ok {
		return []fleet.Boot{b}
	}
	return nil
}

func (m *memory) Latest() map[string]fleet.Boot { return m.latest }

func (m *memory) Crashes() map[string]time.Time { return nil }

func (m *memory) Broken() map[string]fleet.Boot { return nil }

func (m *memory) PrecedenceOf(_ string, at time.Time) observe.Precedence {
	return observe.Precedence{At: at}
}

func (m *memory) LastImage(node string) fleet.ImageRef { return m.latest[node].Image }

func (m *memory) Inventory(node string) (fleet.DiskInventory, time.Time, bool) {
	found, ok := m.disks[node]
	return found, m.latest[node].LastSeen, ok
}

func (m *memory) Warnings() map[string][]fleet.Warning { return m.warns }

func (m *memory) tell(verb, node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.told = append(m.told, verb+" "+node)
}

func (m *memory) Status() Status {
	return Status{ID: "head", Leader: "head", Quorum: true, Uptime: time.Hour}
}

func (m *memory) List() []ControllerView {
	c, _ := m.State().Cluster()
	var all []ControllerView
	for i, ctl := range c.Controllers {
		v := ControllerView{ID: ctl.ID, Address: netip.AddrPortFrom(ctl.Address, ctl.Ports.Control), Role: RoleVoter, Alive: true, Self: i == 0}
		v.Dashboard = "https://" + ctl.ID
		if v.Self {
			v.Role = RoleLeader
		}
		all = append(all, v)
	}
	return all
}

// routes answers what a controller serves itself.
func (m *memory) routes(readings *inventory.Store) RouteList {
	transfer := func(_ context.Context, _ *Request, body TransferRequest) (None, error) {
		m.tell("transfer", body.To)
		if body.To == "nobody" {
			return None{}, fmt.Errorf("controller %s: %w", body.To, fleet.ErrNotFound)
		}
		return None{}, nil
	}
	refresh := func(context.Context, RefreshHardwareRequest, func(Progress)) ([]power.Result, error) {
		return []power.Result{{Node: "n1"}}, nil
	}
	return RouteList{
		AgentEnroll.Bind(func(_ context.Context, r *Request, body fleet.EnrollRequest) (fleet.EnrollResponse, error) {
			if body.BootID == "fault" {
				return fleet.EnrollResponse{}, errors.New("/var/lib/samara/keys: disk on fire")
			}
			m.tell("enroll", r.Remote().Addr().String())
			return fleet.EnrollResponse{Certificate: []byte("cert")}, nil
		}),
		AgentAttest.Bind(func(context.Context, *Request, tpm.AttestedRequest) (fleet.EnrollResponse, error) {
			return fleet.EnrollResponse{}, nil
		}),
		AgentReenroll.Bind(func(context.Context, *Request, fleet.EnrollRequest) (fleet.EnrollResponse, error) {
			return fleet.EnrollResponse{}, nil
		}),
		AgentNext.Bind(func(context.Context, *Request, fleet.NextBootRequest) (fleet.NextBoot, error) {
			return fleet.NextBoot{}, nil
		}),
		AgentRenew.Bind(func(_ context.Context, r *Request, _ fleet.RenewRequest) (fleet.RenewResponse, error) {
			m.tell("renew", r.Name)
			return fleet.RenewResponse{}, nil
		}),
		AgentReport.Bind(func(_ context.Context, r *Request, _ fleet.Report) (fleet.ReportResponse, error) {
			m.tell("report", r.Name)
			return fleet.ReportResponse{}, nil
		}),
		AddToken.Bind(func(_ context.Context, r *Request, body TokenRequest) (JoinToken, error) {
			m.tell(fmt.Sprintf("token %d s %s", body.Life, r.Message()), r.Author)
			if r.ID == "" {
				return JoinToken{}, errors.New("a request without an id")
			}
			return JoinToken{Token: "samara-join.x", Expires: time.Unix(1e9, 0).UTC()}, nil
		}),
		JoinController.Bind(LimitJoins(func(_ context.Context, r *Request, body JoinRequest) (JoinAnswer, error) {
			switch body.Token {
			case "good":
				m.tell("join", body.ID+" "+r.Remote().Addr().String())
				return JoinAnswer{Cluster: "test", SealKey: fleet.Secret(canary), Time: time.Unix(1e9, 0).UTC()}, nil
			case "late":
				return JoinAnswer{}, fmt.Errorf("%w by an hour", fleet.ErrClockSkew)
			}
			return JoinAnswer{}, fmt.Errorf("token: %w: not known", fleet.ErrJoin)
		})),
		TransferLeadership.Bind(transfer),
		PeerTransfer.Bind(transfer),
		GetBackup.Bind(func(_ context.Context, r *Request, w *StreamWriter) error {
			if m.backup != nil {
				return m.backup(w)
			}
			blobs, err := r.Flag(BlobsParam)
			if err == nil {
				_, err = fmt.Fprintf(w, "backup, blobs %t", blobs)
			}
			return err
		}),
		ImportImage.Bind(func(ctx context.Context, r ImportRequest, progress func(Progress)) (fleet.ImageVersion, error) {
			return m.imports(ctx, r, progress)
		}),
		PeerHeartbeat.Bind(func(context.Context, *Request, None) (Heartbeat, error) {
			return Heartbeat{ID: "head", Cluster: "42", Raft: []byte(`{"term":7}`), Revision: m.State().Revision(), Leader: "head"}, nil
		}),
		PeerPropose.Bind(func(ctx context.Context, _ *Request, entry Bytes) (Committed, error) {
			e, err := fleet.DecodeEntry(entry, fleet.Format)
			if err != nil {
				return Committed{}, err
			}
			rev, err := m.Propose(ctx, e)
			return Committed{rev}, err
		}),
		PeerReadIndex.Bind(func(ctx context.Context, _ *Request, body ReadRequest) (Committed, error) {
			state, err := m.Read(ctx, body.Consistency)
			return Committed{state.Revision()}, err
		}),
		PeerObserved.Bind(func(ctx context.Context, r *Request, _ None) (Observations, error) {
			after := r.URL.Query().Get(AfterParam.Name)
			if after == "end" {
				<-ctx.Done()
				return Observations{}, ctx.Err()
			}
			return Observations{Boots: []fleet.Boot{{ID: "b1", Node: "n1"}}, Next: after + "+"}, nil
		}),
		AgentParts.Bind(func(context.Context, *Request, fleet.Parts) (None, error) { return None{}, nil }),
		RefreshHardware.Bind(refresh),
		PeerRefreshHardware.Bind(refresh),
		PeerHardware.Bind(func(context.Context, *Request, None) (Readings, error) {
			batch, _ := readings.Since(0)
			return Readings{Batch: batch}, nil
		}),
		PeerRemembered.Bind(func(context.Context, *Request, None) (Remembered, error) { return Remembered{}, nil }),
		PeerPull.Bind(func(ctx context.Context, r replication.PullRequest, progress func(Progress)) (None, error) {
			return None{}, m.pulls(ctx, r, progress)
		}),
		PeerBlob.Bind(func(_ context.Context, r *Request, w *StreamWriter) error {
			text, size := strings.Repeat("x", 3*streamChunk), int64(3*streamChunk)
			switch r.PathValue("digest") {
			case fleet.Digest{1}.String():
			case fleet.Digest{2}.String(): // it is shorter on the disk than it was
				text, size = "torn", 1000
			default:
				return fmt.Errorf("blob %s: %w", r.PathValue("digest"), fleet.ErrNotFound)
			}
			w.SetSize(size)
			_, err := io.WriteString(w, text)
			return err
		}),
	}
}

// rig is a server over a Unix socket and over TLS, with the authority that it believes.
type rig struct {
	*memory
	parts     parts
	server    *testServer
	authority *identity.Authority
	pin       string
	socket    string
	address   string
	config    *tls.Config
	shown     atomic.Pointer[tls.Certificate] // the server's
}

const canary = "canary-that-must-not-be-seen-012" // 32 bytes, as keys have

func blob(b byte) fleet.Blob { return fleet.Blob{Digest: fleet.Digest{b}, Size: int64(b) * 1000} }

// newRig serves a cluster with network boot, image debian:1 and node n1 at 10.1.0.11, whose BMC has a password.
func newRig(t testing.TB, edit ...func(*parts)) *rig {
	t.Helper()
	ca, caKey, err := identity.NewAuthority("test", time.Now().Add(-7*24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	authority, err := identity.ParseAuthority(ca, caKey)
	if err != nil {
		t.Fatal(err)
	}
	pin, err := identity.Pin(ca)
	if err != nil {
		t.Fatal(err)
	}
	m := &memory{latest: map[string]fleet.Boot{}}
	secret := fleet.Secret(canary)
	propose(t, m,
		fleet.InitCluster{
			Cluster: fleet.Cluster{Name: "test", ID: "42", Format: fleet.Format, CA: ca, CAKey: secret, MeshKey: secret, IDKey: secret,
				Controllers: []fleet.Controller{{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}}},
			Networks: []fleet.Network{{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull}},
		},
		fleet.AddImageVersion{Image: "debian", Version: fleet.ImageVersion{Root: blob(1), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64"}, Holders: []string{"head"}},
		fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{
			Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, IP: netip.MustParseAddr("10.1.0.11")}},
			BMC:        fleet.BMC{User: "admin", Password: secret},
		}}),
	)
	c := newParts(m)
	c.Authority = func(fleet.Cluster) (*identity.Authority, error) { return authority, nil }
	c.Events = events.Open(events.Config{Dir: t.TempDir(), Controller: "head", Logger: c.Logger})
	for _, e := range edit {
		e(&c)
	}
	r := &rig{memory: m, authority: authority, pin: pin, socket: socketPath(t)}
	r.shown.Store(r.issue(t, authority, identity.Subject{Role: identity.RoleController, Name: "head"}))
	r.config = identity.ServerConfig(func() []byte { return ca }, func() (*tls.Certificate, error) { return r.shown.Load(), nil }, []string{"http/1.1"})
	unix, err := ListenSocket(r.socket)
	if err != nil {
		t.Fatal(err)
	}
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r.address = tcp.Addr().String()
	c.NewKeys = successors(t, r)
	r.parts, r.server = c, c.newServer()
	serve(t, r.server, unix, r.tls(tcp))
	return r
}

// tls returns l with the server's certificate on it.
func (r *rig) tls(l net.Listener) net.Listener { return tls.NewListener(l, r.config) }

// serve runs s on listeners until the test ends.
func serve(t testing.TB, s *testServer, listeners ...net.Listener) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, len(listeners))
	for _, l := range listeners {
		go func() { ended <- s.Serve(ctx, l) }()
	}
	t.Cleanup(func() {
		cancel()
		for range listeners {
			if err := <-ended; err != nil {
				t.Errorf("Serve: %v", err)
			}
		}
	})
}

func propose(t testing.TB, m *memory, commands ...fleet.Command) {
	t.Helper()
	for _, c := range commands {
		if _, err := m.Propose(t.Context(), fleet.Entry{Command: c, At: time.Now(), Author: "test"}); err != nil {
			t.Fatalf("%s: %v", c.Kind(), err)
		}
	}
}

// socketPath returns a path that is short enough for a Unix socket (unix(7): 108 bytes), wherever tests have their files.
func socketPath(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "samara")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return filepath.Join(dir, "s")
}

func (r *rig) issue(t testing.TB, by *identity.Authority, who identity.Subject) *tls.Certificate {
	t.Helper()
	return r.issueAt(t, by, who, time.Now())
}

// issueAt returns a certificate that is valid at a time, and one hour around it.
func (r *rig) issueAt(t testing.TB, by *identity.Authority, who identity.Subject, at time.Time) *tls.Certificate {
	t.Helper()
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	var chain []byte
	if who.Role == identity.RoleNode {
		n, _ := r.State().Node(who.Name)
		chain, err = by.IssueNode(who.Name, identity.Boot{ID: identity.NewID(), Created: n.Created, Enrolled: at}, key.Public(), at)
	} else {
		chain, err = by.Issue(who, key.Public(), []netip.Addr{netip.MustParseAddr("127.0.0.1")}, at, time.Hour)
	}
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(chain, keyPEM)
	if err != nil {
		t.Fatal(err)
	}
	return &pair
}

// local returns a client over the Unix socket.
func (r *rig) local(t testing.TB) *Client {
	t.Helper()
	c := NewSocketClient(r.socket)
	t.Cleanup(c.Close)
	plainClients.Store(c, &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", r.socket)
	}}})
	return c
}

// plainClients are net/http's clients to the same controller, by *Client, for requests that a Client does not make.
var plainClients sync.Map

// plain sends a request to c's controller without our client.
func plain(t testing.TB, c *Client, method, path, body string, headers ...string) *http.Response {
	t.Helper()
	base := "https://" + c.Addresses()[0]
	if strings.HasPrefix(c.Addresses()[0], "/") {
		base = "http://samara"
	}
	r, err := http.NewRequestWithContext(t.Context(), method, base+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", jsonType)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	client, _ := plainClients.Load(c)
	resp, err := client.(*http.Client).Do(r)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

// remote returns a client over TLS, as who says; the zero Subject shows no certificate.
func (r *rig) remote(t testing.TB, who identity.Subject) *Client {
	t.Helper()
	if who == (identity.Subject{}) {
		return r.remoteWith(t, nil)
	}
	pair := r.issue(t, r.authority, who)
	r.note(t, who, pair)
	return r.remoteWith(t, pair)
}

// remoteWith returns a client over TLS that shows a certificate, or none if it is nil.
func (r *rig) remoteWith(t testing.TB, pair *tls.Certificate) *Client {
	t.Helper()
	var certificate func() (*tls.Certificate, error)
	if pair != nil {
		certificate = func() (*tls.Certificate, error) { return pair, nil }
	}
	c := NewClient([]string{r.address}, r.pin, certificate)
	t.Cleanup(c.Close)
	config := identity.ClientConfig(identity.Pinned(r.pin), certificate, []string{"http/1.1"}, time.Now)
	plainClients.Store(c, &http.Client{Transport: &http.Transport{TLSClientConfig: config}})
	return c
}

// note makes a person's certificate one of the state.
func (r *rig) note(t testing.TB, who identity.Subject, pair *tls.Certificate) {
	t.Helper()
	users := []identity.Role{identity.RoleAdmin, identity.RoleOperator, identity.RoleViewer}
	if slices.Contains(users, who.Role) && who != identity.ClusterAdmin() {
		propose(t, r.memory, fleet.AddCertificate{Name: who.Name, Role: fleet.UserRole(who.Role), Serial: identity.Serial(pair.Leaf), Expires: pair.Leaf.NotAfter})
	}
}

// peer returns a client as another controller has it.
func (r *rig) peer(t testing.TB) *PeerClient {
	t.Helper()
	c := NewPeerClient(netip.Addr{}, identity.Pinned(r.pin),
		certificateOf(r.issue(t, r.authority, identity.Subject{Role: identity.RoleController, Name: "head"})), nil)
	t.Cleanup(c.Close)
	return c
}

func drain(r io.Reader) (int, error) {
	n, err := io.Copy(io.Discard, r)
	return int(n), err
}

func nodeNamed(nodes []NodeView, name string) bool {
	return slices.ContainsFunc(nodes, func(n NodeView) bool { return n.Name == name })
}

func certificateOf(c *tls.Certificate) func() (*tls.Certificate, error) {
	return func() (*tls.Certificate, error) { return c, nil }
}

func (m *memory) Present(node string) fleet.Boot { return m.Latest()[node] }

func (m *memory) WarningsOf(node string) []fleet.Warning { return m.Warnings()[node] }

func (m *memory) Facts() (problem.Self, []problem.Controller) {
	status := m.Status()
	return problem.Self{ID: status.ID, Leader: status.Leader}, nil
}

func (m *memory) MACOfBoot(_, id string) (fleet.MAC, bool) {
	for _, b := range m.latest {
		if b.ID == id {
			return b.MAC, true
		}
	}
	return fleet.MAC{}, false
}

func (m *memory) RecordWarning(fleet.Warning) {}

// user returns the client of a new user.
func (r *rig) user(t testing.TB, name string, g fleet.Grant) *Client {
	t.Helper()
	pair := r.issue(t, r.authority, identity.Subject{Role: identity.Role(g.Role), Name: name})
	propose(t, r.memory, fleet.AddCertificate{
		Name: name, Role: g.Role, Nodes: g.Nodes, Serial: identity.Serial(pair.Leaf), Expires: pair.Leaf.NotAfter,
	})
	return r.remoteWith(t, pair)
}

func (m *memory) Runs(string) bool { return false }

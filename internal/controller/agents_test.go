package controller

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/controller/agents"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/internal/controller/overlays"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/seeder/peerselect"
	"github.com/samara-hpc/samara/test/fakes/statetest"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func ofRack(name, rack, ip string) fleet.Node {
	at := netip.MustParseAddr(ip)
	return fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack, Image: fleet.ImageRef{Name: "debian"},
		Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 9, at.As4()[3]}, IP: at}}}}
}

var (
	theImage   = fleet.Digest{1}
	otherImage = fleet.Digest{2}
)

func report(d fleet.Digest, have int64, complete bool) fleet.Report {
	return fleet.Report{BootID: "b1", Swarm: fleet.SwarmReport{Blob: d, Have: have, Complete: complete}}
}

// oneDomain has all addresses in one part of the network.
func oneDomain(netip.Addr) string { return "" }

// memberOf returns the only node that the tracker has in a swarm.
func memberOf(t *testing.T, a *agents.Service, d fleet.Digest) peerselect.Member {
	t.Helper()
	members := a.Tracker.Members(d, a.Now())
	if len(members) != 1 {
		t.Fatalf("the swarm has the members %+v, want one", members)
	}
	return members[0]
}

func swarmsOf(a *agents.Service, now func() time.Time) *tracker.Swarms {
	return &tracker.Swarms{State: a.State, Blobs: a.Blobs, Tracker: a.Tracker, Allowlist: a.Allowlist, Now: now,
		Observed: func(state fleet.State) nodestate.Observations {
			return nodestate.New(nodestate.NewRoster(state, state.ResolveAll()), nodestate.Source{Now: now()})
		},
		Origins: func(fleet.Digest) []replication.SwarmController { return nil }}
}

// lastSeenAt reports whether the last report of a node that fetches a blob counts as made at that time.
func lastSeenAt(table *tracker.Tracker, d fleet.Digest, at time.Time) bool {
	return table.IsRunning(d, at.Add(tracker.FetchTimeout-1)) && !table.IsRunning(d, at.Add(tracker.FetchTimeout))
}

// newAgents returns what answers the agents of n1 and n2 (10.0.0.10 in rack r7), and the root of their image, which head1
// and head2 seed.
func newAgents(t *testing.T) (*agents.Service, fleet.State, fleet.Digest) {
	t.Helper()
	d, state, blobs := initialised(t)
	limit := fleet.Rate(1 << 20)
	state = statetest.Apply(t, state, fleet.Put(ofRack("n2", "r7", "10.0.0.10")),
		fleet.Put(fleet.ClusterSettings{Seeding: fleet.Seeding{NodeUpload: limit}}))
	_, v, err := state.ImageVersion(fleet.ImageRef{Name: "debian"})
	must(t, err)
	now := func() time.Time { return time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) }
	get := func() fleet.State { return state }
	noAddresses := func(string) fleet.Addresses { return nil }
	nodeOf := func(m fleet.MAC) (string, bool) { n, ok := get().NodeByMAC(m); return n.Name, ok }
	keys := &keyring{dir: d, state: get}
	s := &services{
		journal:  observe.New(nodeOf, now),
		keys:     keys,
		peers:    new(peers),
		overlays: overlays.New(overlays.Config{State: get, Blobs: blobs, SealKey: keys.sealKey, Addresses: noAddresses}),
		view:     new(monitor.View),
	}
	a := &agents.Service{
		State:            get,
		Blobs:            blobs,
		Journal:          s.journal,
		Enrolled:         new(observe.Enrollments),
		Tracker:          tracker.New(oneDomain, func() int { return 1 }),
		Allowlist:        tracker.NewAllowlist(get, now),
		Reach:            netboot.NewAddressTable(fleet.Controller{}, get, noAddresses, nil, nil, nil),
		Authority:        s.keys.authority,
		RequestedAddress: func(fleet.MAC, netip.Addr) bool { return true },
		WipeOrder:        machines.NewWipes(nil, s.journal, nil, "", nil, time.Now).Order,
		MaxRequest:       s.peers.maxRequest,
		Now:              now,
		Origins: func(d fleet.Digest) []fleet.Controller {
			if d != v.Root.Digest {
				return nil
			}
			return []fleet.Controller{
				{ID: "head1", Address: netip.MustParseAddr("10.0.0.1"), Ports: fleet.DefaultPorts},
				{ID: "head2", Address: netip.MustParseAddr("10.0.0.2"), Ports: fleet.DefaultPorts},
			}
		},
	}
	s.inventory = inventory.NewStore(get, now)
	a.Reports = s.reportPipeline(a)
	return a, state, v.Root.Digest
}

func TestOnlyANodeThatAsksForThemGetsPeersForItsKexec(t *testing.T) {
	t.Parallel()
	a, _, _ := newAgents(t)
	a.NextBoot = func(fleet.MAC, netip.Addr, string) (fleet.NextBoot, error) {
		return fleet.NextBoot{Kernel: fleet.Blob{Digest: fleet.Digest{7}, Size: 1}}, nil
	}
	ask := func(node, address string, r fleet.NextBootRequest) fleet.NextBoot {
		next, err := a.Next(t.Context(), requestOf(node, netip.MustParseAddrPort(address)), r)
		must(t, err)
		return next
	}
	first := ask("n1", "10.0.0.9:700", fleet.NextBootRequest{Method: fleet.MethodKexec, WantPeers: true, Shares: true})
	if len(first.Peers) > 0 || first.ShareFor == 0 {
		t.Errorf("the first node gets %v, and shares for %s; want no peer, and some time", first.Peers, first.ShareFor)
	}
	for want, requests := range map[string][]fleet.NextBootRequest{
		"[10.0.0.9:7602]": {{Method: fleet.MethodKexec, WantPeers: true}},
		"[]":              {{Method: fleet.MethodKexec}, {Method: fleet.MethodReboot, WantPeers: true, Shares: true}},
	} {
		for _, r := range requests {
			if got := ask("n2", "10.0.0.10:700", r); fmt.Sprint(got.Peers) != want || got.ShareFor != 0 {
				t.Errorf("%+v: got %v, and shares for %s; want %s, and not to share", r, got.Peers, got.ShareFor, want)
			}
		}
	}
}

func TestAReportIsAnsweredWithWhatTheNodeLacks(t *testing.T) {
	t.Parallel()
	a, state, root := newAgents(t)
	from := netip.MustParseAddrPort("[::ffff:10.0.0.10]:4000")
	first := report(root, 0, false)
	got, err := a.Report(t.Context(), requestOf("n2", from), first)
	must(t, err)
	if len(got.Origin) != 2 || len(got.Peers) != 0 || got.Interval != tracker.ReportInterval(0, 1) ||
		got.Seeding.NodeUpload != 1<<20 {
		t.Errorf("the first of a cold image: %+v, want both controllers", got)
	}
	if got.Allowlist == nil || !got.Allowlist.Contains(netip.MustParseAddr("10.0.0.9")) {
		t.Fatalf("one without a roster is told %v", got.Allowlist)
	}
	known := first
	known.Swarm.Allowlist = got.Allowlist.ID
	got, err = a.Report(t.Context(), requestOf("n2", from), known)
	if err != nil || got.Allowlist != nil || got.Interval != tracker.ReportInterval(1, 1) {
		t.Errorf("one with the roster is told %v, to ask again after %s, %v", got.Allowlist, got.Interval, err)
	}
	got, err = a.Report(t.Context(), requestOf("n1", netip.MustParseAddrPort("10.0.0.9:4000")), first)
	if err != nil || fmt.Sprint(got.Peers) != "[10.0.0.10:7602]" {
		t.Errorf("the second gets %v, %v, want the first", got.Peers, err)
	}
	other := report(otherImage, 0, false)
	if got, err = a.Report(t.Context(), requestOf("n2", from), other); err != nil || len(got.Origin) != 0 {
		t.Errorf("of an image that no controller seeds it may ask %v, %v", got.Origin, err)
	}
	if _, err = a.Report(t.Context(), requestOf("n9", from), first); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("a node that is not there: got %v", err)
	}
	if n, _ := state.Node("n2"); memberOf(t, a, otherImage).Rack != n.Rack {
		t.Errorf("the node is taken to be in rack %q", memberOf(t, a, otherImage).Rack)
	}
}

func TestControllersHelpANodeWhoseSeedsAreThrottled(t *testing.T) {
	t.Parallel()
	for limit, want := range map[fleet.Rate]int{0: 0, 2e6: 2, 125e6: 0} {
		a, state, root := newAgents(t)
		state = statetest.Apply(t, state, fleet.Put(fleet.ClusterSettings{Seeding: fleet.Seeding{NodeUpload: limit}}))
		a.State = func() fleet.State { return state }
		a.Allowlist = tracker.NewAllowlist(a.State, a.Now)
		seed, booting := netip.MustParseAddrPort("10.0.0.10:700"), netip.MustParseAddrPort("10.0.0.9:700")
		_, err := a.Report(t.Context(), requestOf("n2", seed), report(root, 100, true))
		must(t, err)
		got, err := a.Report(t.Context(), requestOf("n1", booting), report(root, 0, false))
		if err != nil || len(got.Peers) != 1 || len(got.Origin) != want {
			t.Errorf("a limit of %d: got %v and %v (error %v), want the seed and %d controllers",
				limit, got.Peers, got.Origin, err, want)
		}
	}
}

func TestAReportIsAnsweredWithTheHealthPolicy(t *testing.T) {
	t.Parallel()
	a, state, root := newAgents(t)
	n, _ := state.Node("n2")
	n.CheckInterval, n.Drain = "10m", "drain"
	n.Interfaces = append(slices.Clone(n.Interfaces), fleet.Interface{Name: "ib0", IP6: netip.MustParseAddr("fd00::1")})
	state = statetest.Apply(t, state, fleet.Put(n))
	a.State = func() fleet.State { return state }
	r := report(root, 0, true)
	r.Faults = []fleet.Fault{{Kind: fleet.FaultInterface, Name: "ib0"}, {Kind: fleet.FaultInterface, Name: "ib1"}}
	got, err := a.Report(t.Context(), requestOf("n2", netip.MustParseAddrPort("10.0.0.10:4000")), r)
	must(t, err)
	want := fleet.HealthPolicy{Interval: 10 * time.Minute, Drain: "drain"}
	if got.Health != want || !slices.Equal(got.Undeclared, []string{"ib1"}) {
		t.Errorf("got %+v and the undeclared interfaces %q, want %+v and ib1", got.Health, got.Undeclared, want)
	}
}

func TestAReportFromAnotherAddressIsOfTheNodes(t *testing.T) {
	t.Parallel()
	a, _, root := newAgents(t)
	_, err := a.Report(t.Context(), requestOf("n2", netip.MustParseAddrPort("192.168.7.7:4000")), report(root, 0, false))
	must(t, err)
	if got := memberOf(t, a, root).Addr; got.String() != "10.0.0.10:7602" {
		t.Errorf("others are told of it at %s, want the address that they let in", got)
	}
}

// TestARunningAgentStaysInItsFamily gives a node an IPv6 address, with which it will boot next.
func TestARunningAgentStaysInItsFamily(t *testing.T) {
	t.Parallel()
	for from, want := range map[string]string{
		"10.0.0.10": "10.0.0.10", "192.168.7.7": "10.0.0.10", "fd00::10": "fd00::10", "fd00::abcd": "fd00::10",
	} {
		a, state, root := newAgents(t)
		n, _ := state.Node("n2")
		four, _ := state.NetworkOfInterface(n.Interfaces[0])
		six := fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00::/64"), DHCP: fleet.DHCPFull}
		n.Interfaces = slices.Clone(n.Interfaces)
		four.DHCP, n.Interfaces[0].IP6 = fleet.DHCPOff, netip.MustParseAddr("fd00::10")
		state = statetest.Apply(t, state, fleet.Put(four, six), fleet.Put(n))
		a.State = func() fleet.State { return state }
		a.Allowlist = tracker.NewAllowlist(a.State, a.Now)
		request := requestOf("n2", netip.AddrPortFrom(netip.MustParseAddr(from), 700))
		answer, err := a.Report(t.Context(), request, report(root, 0, false))
		must(t, err)
		if got := memberOf(t, a, root).Addr.Addr(); got.String() != want || !answer.Allowlist.Contains(got) {
			t.Errorf("from %s: it is a peer at %s with the allowlist %v, want %s in both", from, got, answer.Allowlist, want)
		}
	}
}

func TestReportedBansAreBounded(t *testing.T) {
	t.Parallel()
	a, _, root := newAgents(t)
	r := report(root, 0, false)
	r.Swarm.BannedPeers = make([]netip.Addr, 10*fleet.MaxBannedPeers)
	_, err := a.Report(t.Context(), requestOf("n2", netip.MustParseAddrPort("10.0.0.10:4000")), r)
	must(t, err)
	if n := len(a.Journal.Boots("n2")[0].Swarm.BannedPeers); n > fleet.MaxBannedPeers {
		t.Errorf("%d banned peers are kept and passed on, want at most %d", n, fleet.MaxBannedPeers)
	}
}

func TestControllersTakeTurnsInNodesAnswers(t *testing.T) {
	t.Parallel()
	a, state, root := newAgents(t)
	first := map[netip.AddrPort]int{}
	for i := range 64 {
		n := ofRack(fmt.Sprint("m", i), "", fmt.Sprint("10.0.0.", 100+i))
		state = statetest.Apply(t, state, fleet.Put(n))
		a.State = func() fleet.State { return state }
		from := requestOf(n.Name, netip.AddrPortFrom(n.Interfaces[0].IP, 4000))
		got, err := a.Report(t.Context(), from, report(root, 0, false))
		must(t, err)
		if len(got.Origin) != 2 {
			t.Fatalf("%s gets %v", n.Name, got.Origin)
		}
		first[got.Origin[0]]++
	}
	for c, n := range first {
		if n < 16 || n > 48 {
			t.Errorf("%s is the first for %d of 64 nodes", c, n)
		}
	}
}

func TestAManifestSaysWhoMayTakePartAndHow(t *testing.T) {
	t.Parallel()
	a, state, _ := newAgents(t)
	n, _ := state.Node("n2")
	m := enrolled(t, a, n.Interfaces[0]).Manifest
	if !m.Allowlist.Contains(netip.MustParseAddr("10.0.0.9")) || m.Allowlist.Contains(netip.MustParseAddr("10.0.0.11")) || m.Seeding.NodeUpload != 1<<20 {
		t.Errorf("got roster %v and seeding %+v", m.Allowlist, m.Seeding)
	}
}

func TestAWipeIsInTheManifestAndOnlyItsReportIsKept(t *testing.T) {
	t.Parallel()
	a, state, _ := newAgents(t)
	nodes := []fleet.NodeWipe{{Node: "n2", Disks: []fleet.WipeDisk{{Serial: "A"}}}}
	state = statetest.Apply(t, state, fleet.OrderWipe{ID: "w1", Nodes: nodes})
	a.State = func() fleet.State { return state }
	n, _ := state.Node("n2")
	if got := enrolled(t, a, n.Interfaces[0]).Manifest.Wipe; got == nil || got.ID != "w1" {
		t.Errorf("got the order %+v, want w1", got)
	}
	from := requestOf("n2", netip.MustParseAddrPort("10.0.0.10:700"))
	for _, order := range []string{"w0", "w1"} {
		_, err := a.Report(t.Context(), from, fleet.Report{Wipe: &fleet.WipeReport{Order: order}})
		must(t, err)
		if got := a.Journal.Boots("n2")[0].Wipe; (got != nil) != (order == "w1") {
			t.Errorf("after a report about %s the journal has %+v", order, got)
		}
	}
}

// TestAnotherControllersClockDoesNotMakeItsNodesLookDead has a controller tell of a node whose clock is a minute behind.
func TestAnotherControllersClockDoesNotMakeItsNodesLookDead(t *testing.T) {
	t.Parallel()
	a, state, root := newAgents(t)
	n, _ := state.Node("n2")
	l := &observationMerger{state: a.State, journal: a.Journal, enrolled: a.Enrolled, tracker: a.Tracker, now: a.Now}
	theirs := a.Now().Add(-time.Minute)
	told := fleet.Boot{ID: "b1", Node: "n2", MAC: n.Interfaces[0].MAC, Swarm: report(root, 1, false).Swarm, LastSeen: theirs.Add(-time.Second)}
	l.merge(api.Observations{Boots: []fleet.Boot{told}, Time: theirs}, "head2")
	m := memberOf(t, a, root)
	if !m.Alive || m.Rack != "r7" || !lastSeenAt(a.Tracker, root, a.Now().Add(-time.Second)) {
		t.Errorf("got %+v, want it alive a second ago", m)
	}
}

// TestAgentsAreToldWhatProfilesSay has a node of which its profile says everything.
func TestAgentsAreToldWhatProfilesSay(t *testing.T) {
	t.Parallel()
	a, state, root := newAgents(t)
	mac, at := fleet.MAC{2, 0, 0, 0, 0, 0x50}, netip.MustParseAddr("10.0.0.50")
	state = statetest.Apply(t, state, &fleet.Edit{Puts: []fleet.Object{
		{Profile: &fleet.Profile{Name: "fast", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}, Rack: "r9", UploadLimit: 3 << 20, Init: "/opt/first", SeedAfterBoot: "90m"}}},
		{Node: &fleet.Node{Name: "n5", Profiles: []string{"fast"}, Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default", MAC: mac, IP: at}}}}},
	}})
	a.State = func() fleet.State { return state }
	a.Allowlist = tracker.NewAllowlist(a.State, a.Now)
	plan, err := state.Plan(mac)
	must(t, err)
	if plan.Image != "debian" {
		t.Errorf("it boots image %q", plan.Image)
	}
	m := enrolled(t, a, fleet.Interface{MAC: mac, IP: at}).Manifest
	if m.Rack != "r9" || m.Seeding.NodeUpload != 3<<20 || m.Init != "/opt/first" || m.SeedAfterBoot != "90m" {
		t.Errorf("its manifest says rack %q, init %q, seeding %+v, seed_after_boot %q", m.Rack, m.Init, m.Seeding, m.SeedAfterBoot)
	}
	answer, err := a.Report(t.Context(), requestOf("n5", netip.AddrPortFrom(at, 4000)), report(root, 0, false))
	must(t, err)
	rack := memberOf(t, a, root).Rack
	if answer.Seeding.NodeUpload != 3<<20 || answer.SeedAfterBoot != "90m" || rack != "r9" {
		t.Errorf("its report is answered with seeding %+v, seed_after_boot %q, it is in rack %q",
			answer.Seeding, answer.SeedAfterBoot, rack)
	}
	node, err := state.Resolve("n5")
	must(t, err)
	settings.Observe(t, node, "rack", rack)
	settings.Observe(t, node, "upload_limit", answer.Seeding.NodeUpload.String())
	if m.Rack == "r9" {
		settings.Observe(t, node, "profiles", "fast")
	}
	if rack := a.Allowlist.RackOf(at); rack != "r9" {
		t.Errorf("it is in rack %q", rack)
	}
	swarms := swarmsOf(a, a.Now)
	swarms.Tracker = tracker.New(oneDomain, func() int { return 1 }) // which has no report of the node
	view, err := swarms.Swarm(fleet.ImageRef{Name: "debian"})
	must(t, err)
	if !slices.ContainsFunc(view.Racks, func(r tracker.SwarmRack) bool { return r.Name == "r9" && r.Nodes == 1 }) {
		t.Errorf("the image's racks are %v", view.Racks)
	}
}

// requestOf returns a request of a node.
func requestOf(node string, from netip.AddrPort) *api.Request {
	r := &api.Request{Request: &http.Request{RemoteAddr: from.String(), TLS: &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}}}
	r.Name, r.Boot.ID = node, "b1"
	return r
}

// enrolled returns the answer to the machine that has a node's interface.
func enrolled(t *testing.T, a *agents.Service, i fleet.Interface) fleet.EnrollResponse {
	t.Helper()
	answer, err := a.Enroll(t.Context(), requestOf("", netip.AddrPortFrom(i.IP, 700)), enrollRequest(t, i.MAC))
	must(t, err)
	return answer
}

func enrollRequest(t *testing.T, mac fleet.MAC) fleet.EnrollRequest {
	t.Helper()
	key, _, err := identity.NewKey()
	must(t, err)
	csr, err := identity.NewRequest(key)
	must(t, err)
	return fleet.EnrollRequest{MAC: mac, BootID: identity.NewID(), Image: fleet.ImageRef{Name: "debian", Version: 1}, CSR: csr}
}

// TestOnlyTheNodesMachineEnrolls has n2 at 10.0.0.10, and other machines and processes that pose as it.
func TestOnlyTheNodesMachineEnrolls(t *testing.T) {
	t.Parallel()
	a, state, _ := newAgents(t)
	n, _ := state.Node("n2")
	mac := n.Interfaces[0].MAC
	asked := true
	a.RequestedAddress = func(m fleet.MAC, at netip.Addr) bool { return asked && m == mac && at.String() == "10.0.0.10" }
	for what, c := range map[string]struct {
		from   string
		change func(*fleet.EnrollRequest)
		want   error
		text   string
	}{
		"root of the machine":           {"10.0.0.10:1023", nil, nil, ""},
		"another user of the machine":   {"10.0.0.10:1024", nil, fleet.ErrForbidden, "from a port below 1024"},
		"root of another machine":       {"10.0.0.9:700", nil, fleet.ErrNoLease, "node n2 has the address 10.0.0.10, and this machine has 10.0.0.9"},
		"a machine of no node":          {"10.0.0.10:700", func(r *fleet.EnrollRequest) { r.MAC[5]++ }, fleet.ErrUnknownMachine, ""},
		"an image that is gone":         {"10.0.0.10:700", func(r *fleet.EnrollRequest) { r.Image.Version = 9 }, fleet.ErrStaleBoot, "boot the machine again"},
		"a boot id of 30 KB":            {"10.0.0.10:700", func(r *fleet.EnrollRequest) { r.BootID = strings.Repeat("b", 30_000) }, fleet.ErrInvalid, "16 hexadecimal digits"},
		"no certificate request at all": {"10.0.0.10:700", func(r *fleet.EnrollRequest) { r.CSR = nil }, fleet.ErrInvalid, ""},
	} {
		r := enrollRequest(t, mac)
		if c.change != nil {
			c.change(&r)
		}
		_, err := a.Enroll(t.Context(), requestOf("", netip.MustParseAddrPort(c.from)), r)
		if !errors.Is(err, c.want) || err != nil && (!strings.Contains(err.Error(), c.text) || len(err.Error()) > 400) {
			t.Errorf("%s: got %v, want %v with %q", what, err, c.want, c.text)
		}
	}
	asked = false
	_, err := a.Enroll(t.Context(), requestOf("", netip.MustParseAddrPort("10.0.0.10:700")), enrollRequest(t, mac))
	if !errors.Is(err, fleet.ErrNoLease) || !strings.Contains(err.Error(), "received no DHCP request") {
		t.Errorf("a machine that sent no DHCP request: got %v, want ErrNoLease", err)
	}
}

func TestOnlyTheChassisWithTheAssetKeyBoots(t *testing.T) {
	t.Parallel()
	a, state, _ := newAgents(t)
	n, _ := state.Node("n2")
	n.AssetKey = "CZ 12&7"
	state = statetest.Apply(t, state, fleet.Put(n))
	a.State = func() fleet.State { return state }
	var booted []string
	for _, tag := range []string{"", "CZ 12", " CZ 12&7 ", "CX 12&7"} {
		r := enrollRequest(t, n.Interfaces[0].MAC)
		r.Asset = tag
		switch _, err := a.Enroll(t.Context(), requestOf("", netip.MustParseAddrPort("10.0.0.10:700")), r); {
		case err == nil:
			booted = append(booted, strings.TrimSpace(tag))
		case !errors.Is(err, fleet.ErrForbidden) || strings.Contains(err.Error(), n.AssetKey):
			t.Errorf("tag %q: got %v, want ErrForbidden without the key", tag, err)
		}
	}
	settings.Observe(t, n, "asset_key", strings.Join(booted, ", "))
}

func TestANodeReenrollsAsItselfOnly(t *testing.T) {
	t.Parallel()
	a, state, _ := newAgents(t)
	n, _ := state.Node("n2")
	a.RequestedAddress = func(fleet.MAC, netip.Addr) bool { return false }
	for sender, want := range map[string]error{"n2": nil, "n1": fleet.ErrForbidden} {
		from := requestOf(sender, netip.AddrPortFrom(n.Interfaces[0].IP, 700))
		_, err := a.Reenroll(t.Context(), from, enrollRequest(t, n.Interfaces[0].MAC))
		if !errors.Is(err, want) {
			t.Errorf("%s as n2: got %v, want %v", sender, err, want)
		}
	}
}

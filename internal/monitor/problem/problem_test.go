package problem

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/test/lab/record"
)

var now = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// healthy returns the facts of the leader head1, in a cluster with the nodes n1 to n3 and keys of some age.
func healthy(t *testing.T, keyAge time.Duration) Facts {
	t.Helper()
	ca, _, err := identity.NewAuthority("test", now.Add(-keyAge))
	if err != nil {
		t.Fatal(err)
	}
	key := make(fleet.Secret, 32)
	head := fleet.Controller{ID: "head1", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	cluster := fleet.Cluster{Name: "test", ID: "42", CA: ca, CAKey: key, MeshKey: key, IDKey: key}
	cluster.Controllers = []fleet.Controller{head}
	f := Facts{Now: now, Self: Self{ID: "head1", Leader: "head1"}, Survey: Survey{Current: true}}
	f.Controllers = []Controller{{ID: "head1", Voter: true, Alive: true}, {ID: "head2", Voter: true, Alive: true}}
	f.Nodes.Conditions = map[nodestate.Cause][]nodestate.Condition{}
	network := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull}
	f.apply(t, fleet.InitCluster{Cluster: cluster, Networks: []fleet.Network{network}})
	f.apply(t, fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}, fleet.Node{Name: "n3"}))
	return f
}

func (f *Facts) apply(t *testing.T, c fleet.Command) {
	t.Helper()
	var err error
	if f.State, err = f.State.Apply(fleet.Entry{Command: c, At: now}, f.State.Revision()+1); err != nil {
		t.Fatal(err)
	}
}

// fail gives nodes a condition with a reason that an agent has sent.
func (f *Facts) fail(cause nodestate.Cause, reason string, nodes ...string) {
	for _, name := range nodes {
		c := nodestate.Condition{Node: name, Reason: nodestate.QuotedReason(fleet.Node{Name: name}, reason)}
		f.Nodes.Conditions[cause] = append(f.Nodes.Conditions[cause], c)
	}
}

// outline returns the code and the nodes of each problem.
func outline(problems []Problem) string {
	var all []string
	for _, p := range problems {
		all = append(all, fmt.Sprintf("%s%v", p.Code, p.Nodes))
	}
	return strings.Join(all, " ")
}

func TestNodesWithOneReasonShareAProblem(t *testing.T) {
	f := healthy(t, 0)
	for i := range 1000 {
		n := fleet.Node{Name: fmt.Sprintf("n%04d", i)}
		n.Interfaces = []fleet.Interface{{IP: netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})}}
		text := fmt.Sprintf("node %s found another machine at %s", n.Name, n.Interfaces[0].IP)
		c := nodestate.Condition{Node: n.Name, Since: now.Add(-time.Duration(i)), Reason: nodestate.QuotedReason(n, text)}
		f.Nodes.Conditions[nodestate.Stuck] = append(f.Nodes.Conditions[nodestate.Stuck], c)
	}
	all := Check(f).Problems(Query{})
	if len(all) != 1 || len(all[0].Nodes) != 1000 || !all[0].Since.Equal(now.Add(-999)) ||
		all[0].What != "node n[0000-0999] found another machine at ADDRESS" ||
		!strings.HasSuffix(all[0].Fix, " 'n[0000-0999]' --drain") {
		t.Errorf("got %.500v, want one problem of all nodes, since the first had it", all)
	}
	one := Check(f).Problems(Query{Node: "n0007"})
	if len(one) != 1 || one[0].What != "node n0007 found another machine at 10.1.0.7" {
		t.Errorf("of one node: got %v, want its own reason", one)
	}
}

func TestAReasonHasNoControlCharacters(t *testing.T) {
	f := healthy(t, 0)
	f.fail(nodestate.Failing, "a\x1b[2J\nb\u202ec", "n1")
	if all := Check(f).Problems(Query{}); len(all) != 1 || all[0].What != "n1: a [2J b c" {
		t.Errorf("got %#v, want one problem with blanks in their place", all)
	}
}

func TestAStatusCountsWhatDoesNotFit(t *testing.T) {
	f := healthy(t, 0)
	for i := range 100 {
		f.fail(nodestate.Failing, fmt.Sprint(i, " is not enough"), fmt.Sprint("n", i))
	}
	f.fail(nodestate.NoImage, "no image", "n1")
	all := Check(f).Problems(Query{})
	if len(all) != maxOfKind+2 || all[0].Code != "image-missing" || all[1].What != "n0: 0 is not enough" {
		t.Fatalf("got %s, want the critical one, %d reasons and the rest", outline(all), maxOfKind)
	}
	if rest := all[len(all)-1]; rest.Code != "node-failing" || len(rest.Nodes) != 100-maxOfKind {
		t.Errorf("the rest is %v, want all other nodes", rest)
	}
	if got := len(Check(f).Problems(Query{Code: "node-failing"})); got != 100 {
		t.Errorf("by code: %d problems, want 100", got)
	}
}

func TestASilenceHidesOnlyItsCodeAndNodesUntilItEnds(t *testing.T) {
	f := healthy(t, 0)
	f.fail(nodestate.Degraded, "no /home", "n1", "n2")
	f.fail(nodestate.Drifted, "/etc/hosts", "n1")
	f.apply(t, fleet.SilenceProblem{Code: "node-degraded", Nodes: []string{"n1"}, Until: now.Add(time.Hour), Reason: "r"})
	open, hidden := Check(f).Problems(Query{}), Check(f).Problems(Query{Silenced: true})
	if outline(open) != "node-degraded[n2] node-drifted[n1]" || open[0].What != "n2: no /home" {
		t.Errorf("got %v, want the other node and the other code", open)
	}
	if outline(hidden) != "node-degraded[n1]" || hidden[0].Silence.Reason != "r" {
		t.Errorf("silenced are %v, want n1 with the reason", hidden)
	}
	f.Now = now.Add(time.Hour)
	if got := outline(Check(f).Problems(Query{})); got != "node-degraded[n1 n2] node-drifted[n1]" {
		t.Errorf("after the silence: got %s, want both nodes", got)
	}
}

func TestViewersGetAsManyProblemsAndNoSecret(t *testing.T) {
	f := healthy(t, 0)
	f.Survey.Files = overlay.Findings([]*overlay.Failure{
		{Node: "n1", Overlay: "a", Path: "/key.ww", Reason: "it is hunter2", Secret: true},
		{Node: "n2", Overlay: "a", Path: "/key.ww", Reason: "it is hunter3", Secret: true},
	})
	for _, secrets := range []bool{false, true} {
		got := Check(f).Problems(Query{Secrets: secrets})
		if len(got) != 2 || strings.Contains(fmt.Sprint(got), "hunter") != secrets {
			t.Errorf("with secrets %t: got %v", secrets, got)
		}
	}
}

func TestThresholds(t *testing.T) {
	const gib, year = 1 << 30, 365 * 24 * time.Hour
	disk := func(free, size, largest int64) Facts {
		f := healthy(t, 0)
		blob := func(b byte, size int64) fleet.Blob { return fleet.Blob{Digest: fleet.Digest{b}, Size: size} }
		v := fleet.ImageVersion{Root: blob(1, largest), Torrent: blob(2, 1), Kernel: blob(3, 1), Initramfs: blob(4, 1)}
		v.Arch = "amd64"
		f.apply(t, fleet.AddImageVersion{Image: "debian", Version: v, Holders: []string{"head1"}})
		f.Controllers[1].DiskFree, f.Controllers[1].DiskSize = free, size
		return f
	}
	neighbours6 := func(n int) Facts {
		f := healthy(t, 0)
		f.Self.Neighbours = []NeighbourTable{{IPv6: true, Limit: 1024, Addresses: n}}
		return f
	}
	neighbours := func(n, limit int) Facts {
		f := healthy(t, 0)
		f.Self.Neighbours = []NeighbourTable{{Limit: limit, Addresses: n}}
		return f
	}
	for what, c := range map[string]struct {
		facts Facts
		want  string // a part of the only problem; "" if there is none
	}{
		"keys of last year":                       {healthy(t, year), ""},
		"keys of next year":                       {healthy(t, -year), "keys-old"},
		"keys of six years ago":                   {healthy(t, 6*year), "keys-old"},
		"room for many on a disk that others use": {disk(20*gib, 2000*gib, 2*gib), ""},
		"room for one more image":                 {disk(15*gib, 40*gib, 8*gib), "15360 MiB are free"},
		"room for exactly two more":               {disk(16*gib, 40*gib, 8*gib), ""},
		"hardly room for the log":                 {disk(gib, 4*gib, gib/10), "disk-low"},
		"a disk of unknown size":                  {disk(0, 0, gib), ""},
		"a table that is three quarters full":     {neighbours(768, 1024), ""},
		"one neighbour more":                      {neighbours(769, 1024), "gc_thresh3=2048,"},
		"384 nodes with IPv6":                     {neighbours6(384), ""},
		"385 nodes with IPv6":                     {neighbours6(385), "net.ipv6.neigh.default.gc_thresh3=2048,"},
		"10,000 neighbours":                       {neighbours(10_000, 1024), "gc_thresh3=32768,"},
	} {
		got := Check(c.facts).Problems(Query{})
		if len(got) != min(1, len(c.want)) || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: got %v, want %q", what, got, c.want)
		}
	}
}

// TestRecordHasProblemCodes keeps released codes.
func TestRecordHasProblemCodes(t *testing.T) {
	names := record.Names{}
	for _, k := range Kinds() {
		names[string(k.Code)] = "code"
	}
	if len(names) != len(Kinds()) {
		t.Errorf("%d kinds have %d codes", len(Kinds()), len(names))
	}
	record.Check(t, "problems.txt", names)
}

func TestReferenceOfProblemCodes(t *testing.T) {
	kinds := Kinds()
	slices.SortFunc(kinds, func(a, b Kind) int { return strings.Compare(string(a.Code), string(b.Code)) })
	table := record.Head("code", "severity", "meaning")
	for _, k := range kinds {
		table += record.Row("`"+string(k.Code)+"`", string(k.Severity), k.Meaning)
	}
	record.CheckSection(t, "reference/problems.md", table)
}

func TestCommandsInReasonsQuoteTheirNodes(t *testing.T) {
	f := healthy(t, 0)
	for _, name := range []string{"n1", "n2"} {
		f.fail(nodestate.NoImage, fmt.Sprintf("node %s has none; samara node set %[1]s --image NAME", name), name)
	}
	const want = "node n[1-2] has none; samara node set 'n[1-2]' --image NAME"
	if got := Check(f).Problems(Query{}); len(got) != 1 || got[0].What != want {
		t.Errorf("got %v, want %q", got, want)
	}
}

func TestAnImageIsUnavailableOnceAndNotWhileItIsFetched(t *testing.T) {
	for what, c := range map[string]struct {
		pending    bool
		otherLacks int
		want       string
	}{
		"another controller has it": {true, 0, "blobs-missing[]"},
		"it cannot be fetched":      {false, 0, "image-unavailable[]"},
		"the other lacks blobs too": {true, 1, "image-unavailable[] blobs-missing[]"},
	} {
		f := healthy(t, 0)
		f.Controllers[0].BlobsMissing, f.Controllers[1].BlobsMissing = 3, c.otherLacks
		for i := range 3 {
			fault := ImageFault{fleet.ImageRef{Name: "os", Version: 1}, fmt.Errorf("no blob %d", i), c.pending}
			f.Self.Images = append(f.Self.Images, fault)
		}
		if got := outline(Check(f).Problems(Query{})); got != c.want {
			t.Errorf("%s: got %s, want %s", what, got, c.want)
		}
	}
}

func TestADamagedImageHasAllItsBlobsNamedAndNoOverlayBlamed(t *testing.T) {
	f, image := healthy(t, 1), fleet.ImageRef{Name: "os", Version: 1}
	f.Self.Images = []ImageFault{{image, errors.New("bad root"), false}, {image, errors.New("bad kernel"), false}}
	f.Survey.Files = overlay.Findings([]*overlay.Failure{{Node: "n1", Overlay: "site", Reason: "r", Unavailable: true}})
	found := Check(f)
	const want = "image os:1 cannot be served: bad root; bad kernel"
	if got := found.Problems(Query{Code: "image-unavailable"}); len(got) != 1 || got[0].What != want {
		t.Errorf("got %v, want %q", got, want)
	}
	got := found.Problems(Query{Code: "files-broken"})
	if len(got) != 1 || !strings.HasPrefix(got[0].Fix, "import again") {
		t.Errorf("got %v, want the advice to import again", got)
	}
}

func TestANodeUnderRepairNeedsNoPowerCycleByHand(t *testing.T) {
	f := healthy(t, 0)
	f.fail(nodestate.Stuck, "no progress", "n1", "n2")
	f.apply(t, fleet.StartRollout{Rollout: rollout.PlanRepair(f.State, "n1", "stuck", "", false)})
	all := repairable(nodestate.Stuck, fixStuck)(f)
	if len(all) != 2 || !strings.Contains(all[0].fix, "repair that is under way") || all[1].fix != fixStuck {
		t.Errorf("the findings are %+v", all)
	}
	f.apply(t, fleet.Put(fleet.ClusterSettings{Limits: fleet.Limits{Repair: fleet.RepairLimits{PerDay: 1}}}))
	f.apply(t, fleet.SetRollout{Name: "repair-1", State: fleet.RolloutAborted})
	if all := repairable(nodestate.Stuck, fixStuck)(f); !strings.HasPrefix(all[0].fix, "it has had all the repairs") {
		t.Errorf("after the last repair of the day, the fix is %q", all[0].fix)
	}
}

package nodestate

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

var (
	diagnosed = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	testSite  = placeholders{controllers: []fleet.Controller{{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}}}
)

func before(d time.Duration) time.Time { return diagnosed.Add(-d) }

// bootTo returns a boot that reached a phase some time ago and was heard of then.
func bootTo(phase fleet.Phase, ago time.Duration) fleet.Boot {
	b := fleet.Boot{Node: "n3", LastSeen: before(ago)}
	for _, p := range fleet.Phases()[:phase.Order()+1] {
		b.Phases = append(b.Phases, fleet.PhaseEvent{Phase: p, At: before(ago)})
	}
	return b
}

func TestDiagnosis(t *testing.T) {
	heard := func(b fleet.Boot, ago time.Duration) fleet.Boot { b.LastSeen = before(ago); return b }
	failing := func(b fleet.Boot, why string) fleet.Boot { b.Failure = why; return b }
	moved := func(b fleet.Boot, ago time.Duration) fleet.Boot { b.LastProgress = before(ago); return b }
	after := func(b fleet.Boot, phase fleet.Phase, ago time.Duration) fleet.Boot {
		b.Previous = fleet.PhaseEvent{Phase: phase, At: before(ago)}
		return b
	}
	warned := func(phase fleet.Phase, ago time.Duration) []fleet.Warning {
		return []fleet.Warning{{Node: "n3", Phase: phase, Reason: "warned of " + string(phase), At: before(ago)}}
	}
	hanging := bootTo(fleet.PhasePower, 20*time.Minute)
	hanging.Phases[0].Detail = "MemoryInitializationStarted 8s"
	stalled := heard(bootTo(fleet.PhaseFirstByte, time.Hour), time.Second)
	for what, c := range map[string]struct {
		boot     fleet.Boot
		warnings []fleet.Warning
		state    string
		reason   string // a part of it; "" for none
		remark   string // likewise
	}{
		"never seen":                         {state: "unseen"},
		"seen without a phase":               {boot: fleet.Boot{Node: "n3", LastSeen: diagnosed}, state: "unseen"},
		"on its way":                         {boot: bootTo(fleet.PhaseLoader, 50*time.Second), state: "loader"},
		"in its firmware":                    {boot: bootTo(fleet.PhasePower, 10*time.Minute), state: "power"},
		"hangs in its firmware":              {boot: hanging, state: "stuck", reason: "its firmware hangs, does not boot from the network, or has no link; see the screen of n3; its BMC reports MemoryInitializationStarted 8s"},
		"no loader":                          {boot: bootTo(fleet.PhaseDHCP, time.Minute), state: "stuck", reason: "is UDP 69 (TFTP), or TCP 7601 for UEFI HTTP boot, open between n3 and 10.1.0.1?"},
		"no script":                          {boot: bootTo(fleet.PhaseLoader, time.Hour), state: "stuck", reason: "script not fetched for 60 s: is TCP 7601 open between n3 and 10.1.0.1?"},
		"no kernel":                          {boot: bootTo(fleet.PhaseScript, time.Hour), state: "stuck", reason: "kernel not fetched for 60 s"},
		"a slow link":                        {boot: moved(bootTo(fleet.PhaseKernel, time.Hour), 10*time.Second), state: "kernel"},
		"an emulated machine":                {boot: bootTo(fleet.PhaseInitramfs, 100*time.Second), state: "initramfs"},
		"no agent":                           {boot: bootTo(fleet.PhaseInitramfs, 10*time.Hour), state: "stuck", reason: "no driver for the network card"},
		"restarts again and again":           {boot: after(bootTo(fleet.PhaseDHCP, time.Second), fleet.PhaseInitramfs, 10*time.Minute), state: "stuck", reason: "no driver for the network card"},
		"switched off in its boot, long ago": {boot: bootTo(fleet.PhaseInitramfs, 25*time.Hour), state: "silent"},
		"its agent cannot go on":             {boot: failing(bootTo(fleet.PhaseManifest, time.Second), "the image takes 9 GiB"), state: "failing", reason: "the image takes 9 GiB"},
		"the image grows slowly":             {boot: moved(heard(bootTo(fleet.PhaseFirstByte, time.Hour), time.Second), time.Second), state: "first-byte"},
		"the image does not grow":            {boot: stalled, state: "stuck", reason: "is its link up?"},
		"up":                                 {boot: heard(bootTo(fleet.PhaseReady, time.Hour), time.Second), state: "ready"},
		"silent, whatever it did":            {boot: failing(bootTo(fleet.PhaseManifest, fleet.SilentAfter+1), "no peer"), state: "silent", reason: "no peer"},
		"refused, and never seen":            {warnings: warned(fleet.PhaseDHCP, time.Hour), state: "failing", reason: "warned of dhcp"},
		"refused its script":                 {boot: bootTo(fleet.PhaseLoader, time.Minute), warnings: warned(fleet.PhaseScript, time.Second), state: "failing", reason: "warned of script"},
		"refused, then served":               {boot: bootTo(fleet.PhaseScript, time.Second), warnings: warned(fleet.PhaseScript, time.Minute), state: "script"},
		"refused, then answered again":       {boot: heard(bootTo(fleet.PhaseLoader, 50*time.Second), time.Second), warnings: warned(fleet.PhaseDHCP, 30*time.Second), state: "loader"},
		"refused two days ago":               {warnings: warned(fleet.PhaseDHCP, 48*time.Hour), state: "unseen"},
		"another machine says that it cannot enroll": {boot: heard(bootTo(fleet.PhaseReady, time.Hour), 20*time.Second), warnings: warned(fleet.PhaseManifest, time.Second), state: "ready"},
		"up, and another DHCP server answers":        {boot: heard(bootTo(fleet.PhaseReady, time.Hour), 20*time.Second), warnings: warned(fleet.PhaseNetwork, time.Minute), state: "ready", remark: "warned of network"},
		"up, and another DHCP server answered once":  {boot: heard(bootTo(fleet.PhaseReady, time.Hour), 20*time.Second), warnings: warned(fleet.PhaseNetwork, 2*time.Hour), state: "ready"},
		"another DHCP server answered first":         {boot: bootTo(fleet.PhaseDHCP, 2*time.Second), warnings: warned(fleet.PhaseNetwork, time.Second), state: "failing", reason: "warned of network"},
		"it answered first, but not again":           {boot: bootTo(fleet.PhaseScript, time.Second), warnings: warned(fleet.PhaseNetwork, time.Minute), state: "script", remark: "warned of network"},
		"was up, and is refused now":                 {boot: bootTo(fleet.PhaseReady, fleet.SilentAfter+1), warnings: warned(fleet.PhaseDHCP, time.Second), state: "failing", reason: "warned of dhcp"},
		"up without a GPU":                           {boot: fleet.Boot{Phases: bootTo(fleet.PhaseBooted, time.Minute).Phases, LastSeen: diagnosed, Health: fleet.HealthReport{Failure: "0 GPUs instead of 1"}}, state: "quarantined", reason: "0 GPUs instead of 1"},
		"up, with former files":                      {boot: fleet.Boot{Phases: bootTo(fleet.PhaseReady, time.Minute).Phases, LastSeen: diagnosed, Files: fleet.OverlayStatus{Failure: "motd.ww:2: no such field"}}, state: "ready", remark: "motd.ww:2"},
		"up, with ports for everybody":               {boot: fleet.Boot{Phases: bootTo(fleet.PhaseReady, time.Minute).Phases, LastSeen: diagnosed, UserPorts: 1}, state: "ready", remark: "set net.ipv4.ip_unprivileged_port_start = 1024 in the image"},
		"up without the swarm":                       {boot: fleet.Boot{Phases: bootTo(fleet.PhaseReady, time.Minute).Phases, LastSeen: diagnosed, Swarm: fleet.SwarmReport{FromHTTPS: 1}}, state: "ready", remark: "n3 received its image from controllers over TLS, and nothing from the swarm: is TCP 7602 open"},
	} {
		f := nodeObservation{node: fleet.Node{Name: "n3"}, boot: c.boot, warnings: c.warnings, placeholders: testSite}
		d, warningTexts := f.diagnose(diagnosed), ""
		for _, w := range f.warningsOf(diagnosed) {
			warningTexts += w.Text
		}
		if d.state != c.state || !strings.Contains(d.reason.Text, c.reason) || (d.reason.Text == "") != (c.reason == "") {
			t.Errorf("%s: %s, %q; want %s, %q", what, d.state, d.reason.Text, c.state, c.reason)
		}
		if !strings.Contains(warningTexts, c.remark) || (warningTexts == "") != (c.remark == "") {
			t.Errorf("%s: warningTexts %q, want %q", what, warningTexts, c.remark)
		}
	}
}

// A person who ran the suggested command sees that the problem is gone, even while the machine is off.
func TestAWarningEndsWithItsSetting(t *testing.T) {
	store := newStore(t)
	node := fleet.Node{Name: "n1", Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 1}}}}}
	propose(t, store, fleet.Put(node))
	w := fleet.Warning{Node: "n1", MAC: fleet.MAC{2, 1}, Revision: store.State().Revision()}
	firmware := fleet.Warning{Node: "n1", MAC: fleet.MAC{2, 1}}
	propose(t, store, fleet.Put(fleet.Node{Name: "n2"}))
	if outdated(store.State(), w) {
		t.Error("a change of another node ends the warning")
	}
	node.Interfaces[0].IP = netip.MustParseAddr("10.1.0.77")
	propose(t, store, fleet.Put(node))
	if !outdated(store.State(), w) || outdated(store.State(), firmware) {
		t.Error("after a change of the node: want the end of the warning about its address alone")
	}
	w.Revision = store.State().Revision()
	network, _ := store.State().NetworkOf(node.Interfaces[0].IP)
	network.DHCP = fleet.DHCPProxy
	propose(t, store, fleet.Put(network))
	if !outdated(store.State(), w) {
		t.Error("a change of the node's network does not end the warning")
	}
}

// Every phase that a boot can rest in has words for it.
func TestEveryPhaseCanStall(t *testing.T) {
	for _, p := range fleet.Phases() {
		f := nodeObservation{node: fleet.Node{Name: "n3"}, boot: bootTo(p, 0), placeholders: testSite}
		f.boot.Phases[len(f.boot.Phases)-1].At = before(48 * time.Hour)
		f.boot.LastSeen = diagnosed
		d := f.diagnose(diagnosed)
		if (d.state == StateStuck) != (p != fleet.PhaseReady) ||
			strings.Contains(d.reason.Text, "NODE") || strings.Contains(d.reason.Text, "CONTROL") {
			t.Errorf("two days after %s: %s, %q", p, d.state, d.reason.Text)
		}
	}
}

func TestAWrongMACIsGuessedOnlyIfItIsLikely(t *testing.T) {
	const network = "boot"
	port := func(last byte) []fleet.Interface {
		return []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0xaa, 0xbb, 0xcc, 7, last}, IP: netip.AddrFrom4([4]byte{10, 1, 0, last})}}
	}
	machine := func(ago time.Duration, mac ...byte) fleet.UnknownMachine {
		return fleet.UnknownMachine{MAC: fleet.MAC(mac), Last: before(ago), Networks: []string{network}, Firmware: "BIOS"}
	}
	typo, other := machine(time.Minute, 2, 0xaa, 0xbb, 0xcc, 0x70, 0x11), machine(time.Minute, 0xac, 0x1f, 0x6b, 1, 2, 3)
	oneDigit, threeDigits := machine(0, 2, 0xaa, 0xbb, 0xcc, 8, 0x11), machine(0, 2, 0xaa, 0xbb, 0xc0, 0x70, 0x11)
	between := machine(0, 2, 0xaa, 0xbb, 0xcc, 7, 0x24)
	late, madeUp, nowhere, elsewhere := typo, typo, typo, typo
	late.Last, madeUp.MACUnknown, nowhere.Networks, elsewhere.Networks = before(askedWithin), true, nil, []string{"x"}
	bmc, atPort := typo, other
	bmc.Firmware, atPort.Node = "", "n17"
	for what, c := range map[string]struct {
		unseen   []byte
		machines []fleet.UnknownMachine
		want     string
		unclear  int
	}{
		"two digits swapped":        {[]byte{0x11, 0x22}, []fleet.UnknownMachine{typo}, "n17", 0},
		"the only one on a network": {[]byte{0x11}, []fleet.UnknownMachine{other}, "n17", 0},
		"one of two":                {[]byte{0x11, 0x22}, []fleet.UnknownMachine{other}, "", 1},
		"two for one": {
			[]byte{0x11}, []fleet.UnknownMachine{other, machine(0, 0xac, 0x1f, 0x6b, 1, 2, 9)}, "", 2,
		},
		"as near to one as to another": {
			[]byte{0x11, 0x12}, []fleet.UnknownMachine{machine(0, 2, 0xaa, 0xbb, 0xcc, 7, 0x13)}, "", 1,
		},
		"as near to a node that was seen": {
			[]byte{0x11, 0x55}, []fleet.UnknownMachine{machine(0, 2, 0xaa, 0xbb, 0xcc, 7, 0x12)}, "", 1,
		},
		"it asked an hour ago": {
			[]byte{0x11}, []fleet.UnknownMachine{machine(time.Hour, 2, 0xaa, 0xbb, 0xcc, 0x70, 0x11)}, "", 0,
		},
		"a BMC that waits for an address": {[]byte{0x11}, []fleet.UnknownMachine{bmc}, "", 0},
		"another is at the node's port":   {[]byte{0x11}, []fleet.UnknownMachine{typo, atPort}, "", 0},
		"it asked ten minutes ago":        {[]byte{0x11}, []fleet.UnknownMachine{late}, "n17", 0},
		"its address is made up":          {[]byte{0x11}, []fleet.UnknownMachine{madeUp}, "", 0},
		"its network is unknown":          {[]byte{0x11}, []fleet.UnknownMachine{nowhere}, "", 0},
		"it is on another network":        {[]byte{0x11}, []fleet.UnknownMachine{elsewhere}, "", 0},
		"as near to two missing nodes":    {[]byte{0x21, 0x22}, []fleet.UnknownMachine{between}, "", 1},
		"three digits differ":             {[]byte{0x11, 0x22}, []fleet.UnknownMachine{threeDigits}, "", 1},
		"the nearer of two nodes":         {[]byte{0x02, 0x03, 0x11}, []fleet.UnknownMachine{typo}, "n17", 0},
		"the nearer of two machines":      {[]byte{0x11}, []fleet.UnknownMachine{typo, oneDigit}, "n17", 0},
		"as many as are guessed": {
			[]byte{0x11}, slices.Repeat([]fleet.UnknownMachine{typo}, maxGuessed), "n17", 63,
		},
		"more than are guessed": {
			[]byte{0x11}, slices.Repeat([]fleet.UnknownMachine{typo}, maxGuessed+1), "", 0,
		},
		"nobody is missing":                 {nil, []fleet.UnknownMachine{typo}, "", 0},
		"more new machines than are missed": {[]byte{0x11}, make([]fleet.UnknownMachine, 5000), "", 0},
	} {
		t.Run(what, func(t *testing.T) {
			store := newStore(t)
			var nodes []fleet.Node
			missing := map[string]bool{}
			for _, last := range c.unseen {
				n := fleet.Node{Name: fmt.Sprintf("n%d", last), Settings: fleet.Settings{Interfaces: port(last)}}
				nodes, missing[n.Name] = append(nodes, n), true
			}
			nodes = append(nodes, fleet.Node{Name: "seen", Settings: fleet.Settings{Interfaces: port(0x13)}})
			propose(t, store, fleet.Put(nodes...))
			boot, _ := store.State().Network(network)
			boot.BMCPool = fleet.Range{First: netip.MustParseAddr("10.1.0.150"), Last: netip.MustParseAddr("10.1.0.160")}
			propose(t, store, fleet.Put(boot))
			got, unclear := findWrongMACs(store.State(), func(name string) bool { return !missing[name] }, c.machines, diagnosed)
			if m, ok := got[c.want]; ok != (c.want != "") || len(got) > 1 || ok && !strings.HasSuffix(m.reason(c.want), "samara node set n17 --mac "+m.machine.MAC.String()) {
				t.Errorf("got %v, want %q", got, c.want)
			}
			if unclear != c.unclear {
				t.Errorf("%d machines may be any of several nodes, want %d", unclear, c.unclear)
			}
		})
	}
}

func TestALoaderHasTimeForASwitchWithSpanningTree(t *testing.T) {
	for ago, want := range map[time.Duration]string{80 * time.Second: "loader", 2 * time.Minute: StateStuck} {
		boot := bootTo(fleet.PhaseLoader, ago)
		boot.Phases[len(boot.Phases)-1].Detail = "snponly.efi by TFTP"
		got := nodeObservation{node: fleet.Node{Name: "n3"}, boot: boot}.diagnose(diagnosed)
		if got.state != want || strings.Contains(got.reason.Text, "switch port") != (want == StateStuck) {
			t.Errorf("%s after the loader was sent: got %+v, want %s", ago, got, want)
		}
	}
}

// newStore returns the state of a cluster with one network and the image debian.
func newStore(t *testing.T) *statetest.Store {
	t.Helper()
	store, secret := new(statetest.Store), make(fleet.Secret, 32)
	blob := func(b byte) fleet.Blob { return fleet.Blob{Digest: fleet.Digest{b}, Size: 1} }
	version := fleet.ImageVersion{Root: blob(1), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64"}
	cluster := fleet.Cluster{Name: "test", ID: "42", Format: fleet.Format, Controllers: testSite.controllers}
	cluster.CA, cluster.CAKey, cluster.MeshKey, cluster.IDKey = secret, secret, secret, secret
	network := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull}
	propose(t, store, fleet.InitCluster{Cluster: cluster, Networks: []fleet.Network{network}})
	propose(t, store, fleet.AddImageVersion{Image: "debian", Version: version, Holders: []string{"head"}})
	return store
}

func propose(t *testing.T, store *statetest.Store, c fleet.Command) {
	t.Helper()
	if _, err := store.Propose(t.Context(), fleet.Entry{Command: c, At: diagnosed}); err != nil {
		t.Fatal(err)
	}
}

func TestAQuarantineDoesNotHideAFailingDrain(t *testing.T) {
	b := bootTo(fleet.PhaseReady, time.Second)
	b.Health.Failure, b.Failure = "no GPU", "drain: no slurmctld"
	d := nodeObservation{node: fleet.Node{Name: "n3"}, boot: b}.diagnose(diagnosed)
	if want := "drain: no slurmctld; quarantined because no GPU"; d.state != StateQuarantined || d.reason.Text != want {
		t.Errorf("got %s, %q; want %q", d.state, d.reason.Text, want)
	}
}

func TestTheFailureOfANodeThatWasReadyDoesNotDateFromItsBoot(t *testing.T) {
	failing, quarantined := bootTo(fleet.PhaseReady, time.Minute), bootTo(fleet.PhaseReady, time.Minute)
	failing.Failure, quarantined.Health.Failure = "drain: exit 1", "no GPU"
	for state, b := range map[string]fleet.Boot{StateFailing: failing, StateQuarantined: quarantined} {
		if d := (nodeObservation{boot: b}).diagnose(diagnosed); d.state != state || !d.since.IsZero() {
			t.Errorf("got %+v, want %s without a time", d, state)
		}
	}
}

func TestNewMachineIsTheLastToBeginAskingAtAPort(t *testing.T) {
	at := func(node, firmware string, first, last time.Duration) fleet.UnknownMachine {
		return fleet.UnknownMachine{Node: node, Firmware: firmware, First: before(first), Last: before(last)}
	}
	want := at("n1", "BIOS", time.Hour, askedWithin)
	got := findNewMachines([]fleet.UnknownMachine{
		want, at("n1", "BIOS", 2*time.Hour, 0), at("n1", "", 0, 0), at("", "BIOS", 0, 0),
		at("n2", "BIOS", 0, askedWithin+1),
	}, diagnosed)
	if len(got) != 1 || !reflect.DeepEqual(got["n1"], want) {
		t.Errorf("got %+v, want only %+v", got, want)
	}
}

func TestReasonOfAStallFitsTheNode(t *testing.T) {
	at := func(phase fleet.Phase, ago time.Duration) func(*scene) {
		return func(s *scene) {
			s.boot.Phases = bootTo(phase, ago).Phases
			s.boot.Phases[phase.Order()].Detail = "detail"
		}
	}
	wipe := func(r fleet.WipeReport) func(*scene) { return func(s *scene) { s.boot.Wipe = &r } }
	console := func(on bool) func(*scene) { return func(s *scene) { s.node.BMC.Console = &on } }
	looped := func(s *scene) {
		s.boot.Previous, s.boot.PreviousFailure = fleet.PhaseEvent{Phase: fleet.PhaseMounted}, "no init"
	}
	ipv6 := func(s *scene) {
		s.node.Interfaces[0] = fleet.Interface{Name: "default", MAC: n1MAC, IP6: netip.MustParseAddr("fd00::1")}
	}
	burnIn := func(s *scene) { s.boot.Health.BurnIn.Running = "memory" }
	manifest := at(fleet.PhaseManifest, time.Hour)
	for name, c := range map[string]struct {
		change func(*scene)
		want   string // $ is the end of the reason
	}{
		"a wipe": {allOf(manifest, wipe(fleet.WipeReport{})), "no progress in erasing"},
		"a finished wipe": {
			allOf(manifest, wipe(fleet.WipeReport{Result: &fleet.WipeResult{}})), "nothing of its image",
		},
		"a postponed wipe":     {allOf(manifest, wipe(fleet.WipeReport{Postponed: "in use"})), "nothing of its image"},
		"a wipe and an image":  {allOf(at(fleet.PhaseImage, time.Hour), wipe(fleet.WipeReport{})), "not verified"},
		"a burn-in":            {allOf(at(fleet.PhaseBooted, 100*time.Hour), burnIn), "booted: $"},
		"a recorded console":   {allOf(at(fleet.PhaseAgent, time.Hour), console(true)), "samara console n1 --log$"},
		"no recorded console":  {allOf(at(fleet.PhaseAgent, time.Hour), console(false)), "the console of n1$"},
		"an IPv6 network":      {allOf(at(fleet.PhasePower, time.Hour), ipv6), "does not use UEFI with IPv6"},
		"no controller there":  {manifest, "between n1 and ?$"},
		"an unknown interface": {allOf(manifest, func(s *scene) { s.boot.MAC[0]++ }), "between n1 and 127.0.0.1?$"},
		"a boot loop": {
			allOf(at(fleet.PhaseScript, time.Second), looped), "failing: boots again after: no init",
		},
		"a stall in that loop": {allOf(at(fleet.PhaseScript, time.Hour), looped), "stuck: kernel not fetched"},
	} {
		o, n := observeScene(t, c.change)
		if v := o.View(n); !strings.Contains(v.State+": "+v.Failure+"$", c.want) {
			t.Errorf("%s: got %s: %s, want %q", name, v.State, v.Failure, c.want)
		}
	}
}

func TestLatestWarningThatTheMachineHasNotOvercomeCounts(t *testing.T) {
	warning := func(phase fleet.Phase, ago time.Duration) fleet.Warning {
		return fleet.Warning{Phase: phase, At: before(ago), Reason: string(phase)}
	}
	seenLater := func(b fleet.Boot) fleet.Boot { b.LastSeen, b.Lost = diagnosed, diagnosed; return b }
	script, kernel := warning(fleet.PhaseScript, time.Minute), warning(fleet.PhaseKernel, time.Hour)
	refusal := warning(fleet.PhaseAgent, warningFor)
	refusal.Attestation = noTPM
	for name, c := range map[string]struct {
		boot     fleet.Boot
		warnings []fleet.Warning
		want     string
	}{
		"the later of two":      {fleet.Boot{}, []fleet.Warning{script, kernel}, "script"},
		"a refusal before both": {fleet.Boot{}, []fleet.Warning{script, refusal}, "agent"},
		"only earlier phases":   {seenLater(bootTo(fleet.PhaseLoader, 0)), []fleet.Warning{script}, "script"},
		"a later report":        {seenLater(bootTo(fleet.PhaseReady, time.Hour)), []fleet.Warning{script}, ""},
		"a later loader":        {bootTo(fleet.PhaseLoader, 0), []fleet.Warning{warning(fleet.PhaseNetwork, 1)}, ""},
	} {
		if got, _ := (nodeObservation{boot: c.boot,
			warnings: c.warnings}).blockingWarning(diagnosed); got.Reason != c.want {
			t.Errorf("%s: got %q, want %q", name, got.Reason, c.want)
		}
	}
}

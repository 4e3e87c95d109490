package nodestate

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/switchport"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// checkConditions checks that the node of a scene has one condition with a text, or none if the cause is 0.
func checkConditions(t *testing.T, name string, change func(*scene), cause Cause, text string) {
	t.Helper()
	o, _ := observeScene(t, change)
	got := slices.Concat(slices.Collect(maps.Values(o.Sum(o.state.ResolveAll()).Conditions))...)
	if len(got) != min(int(cause), 1) || cause != 0 && (got[0].Cause != cause || !strings.Contains(got[0].Text, text)) {
		t.Errorf("%s: got %+v, want the cause %d with %q", name, got, cause, text)
	}
}

func TestEachFaultOfANodeIsOneCondition(t *testing.T) {
	// quiet makes a node that neither reports nor is silent: its machine has only just asked for a kernel.
	quiet := func(s *scene) { s.boot.Phases = s.boot.Phases[:fleet.PhaseKernel.Order()+1] }
	stuck := func(s *scene) { s.boot = bootTo(fleet.PhaseScript, time.Hour) }
	wipe := func(r fleet.WipeReport) func(*scene) {
		return func(s *scene) {
			order := fleet.OrderWipe{
				ID: "w1", Nodes: []fleet.NodeWipe{{Node: "n1", Disks: []fleet.WipeDisk{{Serial: "s"}}}},
			}
			r.Order, s.boot.Wipe, s.commands = "w1", &r, append(s.commands, order)
		}
	}
	failedWipe := &fleet.WipeResult{At: diagnosed, Disks: []fleet.ErasedDisk{{Serial: "s", Failure: "frozen"}}}
	staleFiles := func(s *scene) { s.boot.Files.Failure = "no field" }
	inRAM := func(s *scene) { s.boot.Disks.Fallback = "no disk" }
	received := func(r fleet.SwarmReport) func(*scene) { return func(s *scene) { s.boot.Swarm = r } }
	policy := func(s *scene) { s.node.OnFault = fleet.FaultsQuarantine }
	compared := func(s *scene) { s.boot.Health.Compared = true }
	baseline := func(s *scene) {
		s.node.OnMismatch, s.node.Firmware = fleet.FaultsQuarantine, map[string]string{"bios": "2"}
	}
	writes := func(s *scene) { s.services.BMCWrite, s.node.BMC.Write = new(true), new(true) }
	bmc := func(r fleet.BMCReport) func(*scene) { return func(s *scene) { s.boot.BMC = r } }
	failed, verified := bmc(fleet.BMCReport{State: fleet.BMCFailed, Failure: "busy"}),
		bmc(fleet.BMCReport{State: fleet.BMCVerified})
	ipv6 := func(s *scene) {
		s.node.BMC.Address = netip.MustParseAddr("fd00::1")
	}
	wrongPort := func(s *scene) {
		s.boot.Phases[fleet.PhaseDHCP.Order()].Detail = switchport.BeforePort + "leaf:2" + switchport.AfterPort
		s.services.SwitchPorts = fleet.SwitchPortsConfirm
		s.commands = append(s.commands, fleet.Put(fleet.Node{Name: "n2",
			Settings: fleet.Settings{SwitchPort: "leaf:2", Image: debian2}}))
	}
	for name, c := range map[string]struct {
		change func(*scene)
		cause  Cause
		text   string
	}{
		"healthy":             {healthy, 0, ""},
		"never seen":          {allOf(unseen, noImage), 0, ""},
		"dead in maintenance": {allOf(dead, inMaintenance), 0, ""},
		"off, after resets":   {allOf(switchedOff, flapping), 0, ""},
		"dead, with old faults": {
			allOf(dead, degraded, drifted, func(s *scene) { s.boot.UserPorts = 1 }), Lost, "powered off, crashed or",
		},
		"found off": {
			func(s *scene) { s.boot.PoweredOff = diagnosed }, Lost, "the power is off",
		},
		"lost in a reboot": {
			allOf(dead, func(s *scene) { s.boot.Rebooting = true }), Lost, "n1 did not come back",
		},
		"a panic": {
			allOf(dead, func(s *scene) { s.boot.Panicked = diagnosed }), Panicked, "panic at 03:04:05 UTC",
		},
		"failing":                                {func(s *scene) { s.boot.Failure = "no peer" }, Failing, "no peer"},
		"stuck":                                  {stuck, Stuck, "kernel not fetched"},
		"quarantined":                            {unhealthy, Quarantined, "no GPU"},
		"degraded":                               {degraded, Degraded, "/home"},
		"drifted":                                {drifted, Drifted, "/etc/motd"},
		"without its image":                      {noImage, NoImage, "image"},
		"refused reports":                        {allOf(unseen, warned(fleet.PhasePower, 0)), Refused, "warned"},
		"refused, although off":                  {allOf(switchedOff, warned(fleet.PhaseDHCP, 0)), Failing, "warned"},
		"a wrong MAC":                            {allOf(unseen, stranger("")), WrongMAC, "never asked to boot"},
		"a stranger beside a node that was seen": {stranger(""), 0, ""},
		"a stranger beside a node that is refused": {
			allOf(unseen, stranger(""), warned(fleet.PhaseDHCP, 48*time.Hour)), 0, "",
		},
		"a new machine": {stranger("n1"), NewMachine, "new here"},
		"a wrong port":  {wrongPort, WrongPort, "leaf:2, the switch port of node n2"},

		"another DHCP server":      {warned(fleet.PhaseNetwork, warningFor), WrongAnswer, "warned"},
		"one of long ago":          {warned(fleet.PhaseNetwork, warningFor+1), 0, ""},
		"one that stops its boot":  {allOf(unseen, warned(fleet.PhaseNetwork, 0)), Failing, "warned"},
		"its own server is silent": {allOf(external, unseen, warned(fleet.PhaseDHCP, 0)), WrongAnswer, "warned"},
		"its own server answers":   {allOf(external, unseen, warned(fleet.PhaseNetwork, 0)), 0, ""},
		"it still runs our image":  {allOf(external, warned(fleet.PhaseDHCP, 0)), 0, ""},
		"a failed wipe":            {wipe(fleet.WipeReport{Result: failedWipe}), WipeFailed, "frozen"},
		"a postponed wipe":         {wipe(fleet.WipeReport{Postponed: "in use"}), WipeSkipped, "in use"},
		"stale files":              {staleFiles, StaleFiles, "no field"},
		"a root in RAM":            {inRAM, DiskFallback, "no disk"},
		"no agent to say so":       {allOf(staleFiles, inRAM, writes, failed, quiet), 0, ""},
		"only TLS": {
			received(fleet.SwarmReport{FromHTTPS: 1}), SwarmBlocked, "nothing from the swarm",
		},
		"TLS and the swarm":           {received(fleet.SwarmReport{FromHTTPS: 1, FromOrigin: 1, FromPeers: 1}), 0, ""},
		"a policy and an old agent":   {policy, OldAgent, "on_fault"},
		"a policy and a new agent":    {allOf(policy, compared), 0, ""},
		"settings before it is ready": {allOf(policy, baseline, writes, booting), 0, ""},
		"a baseline and an old agent": {allOf(baseline, compared), OldAgent, "on_mismatch"},
		"a baseline and a new agent":  {allOf(baseline, compared, func(s *scene) { s.boot.Health.Parts = "p" }), 0, ""},

		"a BMC that fails":        {allOf(writes, failed), BMCFailed, "busy"},
		"one that is not written": {failed, 0, ""},
		"one and an old agent":    {writes, OldAgent, "bmc.write"},
		"one that is verified":    {allOf(writes, verified), 0, ""},
		"IPv6 and an old agent":   {allOf(writes, verified, ipv6), OldAgent, "no IPv6 address"},
		"IPv6 and a new agent": {
			allOf(writes, ipv6, bmc(fleet.BMCReport{State: fleet.BMCVerified, KnowsIPv6: true})), 0, "",
		},
		"IPv6 that is being written":     {allOf(writes, ipv6, bmc(fleet.BMCReport{State: fleet.BMCWriting})), 0, ""},
		"IPv6 that is not to be written": {allOf(verified, ipv6), 0, ""},
	} {
		checkConditions(t, name, c.change, c.cause, c.text)
	}
}

func TestBaselineIsAConditionUnlessARolloutChangesTheNode(t *testing.T) {
	differs := map[string]inventory.Differences{"n1": {{Setting: "bios", Name: "SMT", Want: "off", Have: "on"}}}
	older := map[string]inventory.Differences{"n1": {{Setting: "firmware", Name: "bios", Want: "2", Have: "1"}}}
	unknown := map[string]inventory.Differences{"n1": {{Setting: "bios", Name: "SMT", Unknown: "no BMC"}}}
	for name, c := range map[string]struct {
		change     func(*scene)
		assessment inventory.Assessment
		want       []Cause
	}{
		"it differs":           {healthy, inventory.Assessment{Differences: differs}, []Cause{BIOSMismatch}},
		"its firmware differs": {healthy, inventory.Assessment{Differences: older}, []Cause{FirmwareMismatch}},
		"it is updated": {
			healthy, inventory.Assessment{Differences: differs, Updating: map[string]bool{"n1": true}}, nil,
		},
		"it is unknown":      {healthy, inventory.Assessment{Differences: unknown}, []Cause{BaselineUnchecked}},
		"it is not yet read": {booting, inventory.Assessment{Differences: unknown}, nil},
		"it is to change": {
			healthy, inventory.Assessment{Pending: map[string]map[string]string{"n1": {"SMT": "off"}}},
			[]Cause{BIOSPending},
		},
	} {
		o, n := observeScene(t, c.change)
		var got []Cause
		for _, condition := range o.ofNode(n).baselineConditions(&c.assessment, diagnosed) {
			got = append(got, condition.Cause)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestWhereASummaryListsANode(t *testing.T) {
	probed := func(s *scene) { s.boot.AnswersProbes = true }
	blocked := func(s *scene) { s.boot.ProbesBlocked = true }
	late := func(by time.Duration) func(*scene) {
		return func(s *scene) { s.boot.LastSeen = before(fleet.MaxReportGap + by) }
	}
	mismatch := func(s *scene) { s.boot.Health.Mismatch = true }
	secure := func(s *scene) { s.node.SecureBoot = new(true) }
	restarting := func(s *scene) { s.boot.Restarting = true }
	for name, c := range map[string]struct {
		change func(*scene)
		want   string
	}{
		"healthy":               {healthy, "ready"},
		"dead":                  {allOf(dead, probed, blocked, late(1)), "dead silent unobserved"},
		"off":                   {allOf(switchedOff, probed, late(1)), "off silent"},
		"rebooting":             {restarting, "rebooting unobserved"},
		"refused in its reboot": {allOf(restarting, dead, warned(fleet.PhaseDHCP, 0)), "failing"},
		"refused while off":     {allOf(switchedOff, warned(fleet.PhaseDHCP, 0)), "failing"},
		"out of sight":          {cutOff, "unknown unobserved"},
		"in maintenance":        {allOf(inMaintenance, degraded), "maintenance"},
		"in its burn-in": {
			allOf(booting, func(s *scene) { s.boot.Health.BurnIn.Running = "memory" }), "burn-in",
		},
		"after its burn-in":     {func(s *scene) { s.boot.Health.BurnIn.Running = "memory" }, "ready"},
		"flapping in its boot":  {allOf(booting, flapping), "booted"},
		"degraded":              {degraded, "ready degraded"},
		"outdated":              {oldImage, "ready outdated pending"},
		"due":                   {allOf(probed, late(0)), "ready"},
		"overdue":               {allOf(probed, late(1)), "ready overdue"},
		"overdue and unprobed":  {allOf(blocked, late(1)), "ready"},
		"silent for days":       {allOf(probed, late(48*time.Hour)), "silent silent"},
		"behind a firewall":     {allOf(probed, blocked), "ready blocked"},
		"quarantined":           {unhealthy, "quarantined"},
		"off its baseline":      {allOf(unhealthy, mismatch), "quarantined off-baseline"},
		"back on its baseline":  {mismatch, "ready"},
		"with Secure Boot":      {secure, "ready secure-boot"},
		"with it, but no image": {allOf(secure, noImage), "ready"},
	} {
		o, n := observeScene(t, c.change)
		s := o.Sum(o.state.ResolveAll())
		got := slices.Collect(maps.Keys(s.Labels))
		for _, list := range []struct {
			word    string
			entries int
		}{
			{"silent", len(s.Silent)}, {"unobserved", len(s.Unobserved)}, {"degraded", len(s.Degraded)},
			{"outdated", len(s.Outdated)}, {"overdue", s.Overdue}, {"blocked", len(s.ProbesBlocked)},
			{"pending", max(len(s.RebootPending.Nodes), len(s.RebootPending.Reasons))},
			{"off-baseline", len(s.OffBaseline)}, {"secure-boot", len(s.SecureBoot)},
		} {
			got = append(got, slices.Repeat([]string{list.word}, list.entries)...)
		}
		if strings.Join(got, " ") != c.want || s.States[o.Brief(n).State] != 1 {
			t.Errorf("%s: got %q and the states %v, want %q", name, got, s.States, c.want)
		}
	}
}

func TestPendingRebootsAreListedByReason(t *testing.T) {
	var got PendingReboots
	got.add("n1", []string{"image"})
	got.add("n2", []string{"image", "init"})
	if want := "{[n1 n2] map[image:[n1 n2] init:[n2]]}"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestPatternOfAReasonLacksOnlyTheNodesOwnNames(t *testing.T) {
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{Interfaces: []fleet.Interface{
		{MAC: n1MAC, IP: netip.MustParseAddr("10.0.0.1"), IP6: netip.MustParseAddr("fd00::1")},
	}}}
	const longer = "n10 n19 n1a n1z n1A n1Z n1-x n1_x 10.0.0.11"
	for text, want := range map[string]string{
		"n1":        Names,
		"/n1: @n1{": "/" + Names + ": @" + Names + "{",
		longer:      longer,
		"an1":       "an1",
		"02:00:00:00:00:01 has 10.0.0.1, fd00::1": "MAC has ADDRESS, ADDRESS",
	} {
		if got := QuotedReason(n, text); got != (Reason{text, want}) {
			t.Errorf("%q: got %q, want the pattern %q", text, got, want)
		}
	}
}

func TestPresenceOfANode(t *testing.T) {
	since := before(time.Second)
	for name, c := range map[string]struct {
		change func(*scene)
		want   []Presence
	}{
		"ready":   {healthy, []Presence{{State: StateReady, Since: since, Image: debian2}}},
		"booting": {booting, []Presence{{State: "booting", Since: since}}},
		"switched on": {
			func(s *scene) { s.boot.Phases = s.boot.Phases[:1] }, []Presence{{State: "booting", Since: since}},
		},
		"dead":         {dead, []Presence{{State: StateSilent, Since: since, Down: DownDead}}},
		"out of sight": {cutOff, nil},
		"quarantined":  {unhealthy, nil},
	} {
		o, n := observeScene(t, c.change)
		var got []Presence
		for _, p := range o.Presences(slices.Values([]fleet.Node{n, n})) {
			got = append(got, p)
			break // an iterator that goes on panics
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestWhyAQuarantineDoesNotDrainItsNode(t *testing.T) {
	quarantined := func(s *scene) { s.boot.Health.Failure = "no GPU" }
	command := func(s *scene) { s.node.Drain = "stop-jobs" }
	policy := func(s *scene) { s.node.OnFault = fleet.FaultsQuarantine }
	failing := func(text string) func(*scene) { return func(s *scene) { s.boot.Failure = text } }
	for name, c := range map[string]struct {
		change func(*scene)
		listed bool
		want   string // the end of the reason
	}{
		"a healthy node":        {allOf(command, failing("drain: exit status 1")), false, ""},
		"one that is not ready": {allOf(booting, quarantined, command), false, ""},
		"one without a command": {quarantined, true, ""},
		"a command that works":  {allOf(quarantined, command, policy), true, ""},
		"another failure":       {allOf(quarantined, command, policy, failing("join: no answer")), true, ""},
		"a command that fails":  {allOf(quarantined, command, policy, failing("drain: exit status 1")), true, "status 1"},
		"one that does not run": {allOf(quarantined, command), true, "--on-fault quarantine"},
		"a node in maintenance": {allOf(quarantined, command, inMaintenance), false, ""},
	} {
		o, n := observeScene(t, c.change)
		got, listed := o.Sum(o.state.Nodes()).ToDrain[n.Name]
		if listed != c.listed || !strings.HasSuffix(got.Text, c.want) || (got.Text == "") != (c.want == "") {
			t.Errorf("%s: got %q, %t, want %q, %t", name, got.Text, listed, c.want, c.listed)
		}
	}
}

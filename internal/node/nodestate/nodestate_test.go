package nodestate

import (
	"encoding/json"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

var (
	debian1, debian2 = fleet.ImageRef{Name: "debian", Version: 1}, fleet.ImageRef{Name: "debian", Version: 2}
	n1MAC            = fleet.MAC{2, 0, 0, 0, 0, 1}
)

// A scene is the node n1, and what was observed of it. It starts as a healthy one that runs the latest image.
type scene struct {
	node     fleet.Node
	boot     fleet.Boot
	warnings []fleet.Warning
	unknown  []fleet.UnknownMachine
	ran      fleet.ImageRef
	services fleet.Services
	commands []fleet.Command // that follow the creation of the node
	stages   []fleet.Stage   // that the node then enters in the operation op
	jobs     scheduler.NodeJobs
}

// observeScene returns the observations of a scene after a change, and its node.
func observeScene(t *testing.T, change func(*scene)) (Observations, fleet.Node) {
	t.Helper()
	s := scene{node: fleet.Node{Name: "n1"}, boot: bootTo(fleet.PhaseReady, time.Second), ran: debian2}
	s.node.Image = fleet.ImageRef{Name: "debian"}
	s.node.Interfaces = []fleet.Interface{{Name: "default", MAC: n1MAC, IP: netip.MustParseAddr("10.0.0.1")}}
	s.boot.Node, s.boot.MAC, s.boot.Image = "n1", n1MAC, debian2
	change(&s)
	six := fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00::/64"), DHCP: fleet.DHCPOff}
	state := statetest.Cluster(t, fleet.Put(six))
	_, second, _ := state.ImageVersion(debian1)
	second.Root.Digest[0]++
	state = statetest.Apply(t, state, fleet.AddImageVersion{Image: "debian", Version: second,
		Holders: []string{"head1"}},
		fleet.PromoteImage{Image: "debian", Version: 2}, fleet.Put(fleet.ClusterSettings{Services: s.services}),
		fleet.Put(s.node))
	state = statetest.Apply(t, state, s.commands...)
	for _, stage := range s.stages {
		step := fleet.StepRollout{Name: "op", Stages: map[string]fleet.Stage{"n1": stage}, After: state.LastStep()}
		state = statetest.Apply(t, state, step)
	}
	n, _ := state.Resolve("n1")
	return New(NewRoster(state, state.ResolveAll()), Source{
		Now: diagnosed, Latest: map[string]fleet.Boot{"n1": s.boot},
		Warnings: map[string][]fleet.Warning{"n1": s.warnings},
		Unknown:  s.unknown, Ran: func(string) fleet.ImageRef { return s.ran }, Pending: new(pending.Cache), Jobs: s.jobs,
	}), n
}

// These are changes of a scene.

func healthy(*scene)     {}
func dead(s *scene)      { s.boot.Lost = diagnosed }
func unseen(s *scene)    { s.boot, s.ran = fleet.Boot{}, fleet.ImageRef{} }
func external(s *scene)  { s.node.Netboot = new(false) }
func oldImage(s *scene)  { s.boot.Image = debian1 }
func noImage(s *scene)   { s.node.Image = fleet.ImageRef{} }
func drifted(s *scene)   { s.boot.Files.Drift = "/etc/motd" }
func flapping(s *scene)  { s.boot.UnorderedReboots = flappingReboots }
func booting(s *scene)   { s.boot.Phases = s.boot.Phases[:fleet.PhaseBooted.Order()+1] }
func unhealthy(s *scene) { s.boot.Health.Failure = "no GPU" }
func cutOff(s *scene)    { s.boot.Unconfirmed = true }
func degraded(s *scene)  { s.boot.Faults = []fleet.Fault{{Kind: fleet.FaultMount, Name: "/home"}} }

func switchedOff(s *scene) { s.boot.PoweredOff, s.boot.PoweredOffBy = diagnosed, "mia" }

func inMaintenance(s *scene) {
	s.commands = append(s.commands, fleet.StartRollout{Rollout: fleet.Rollout{
		Purpose: fleet.PurposeMaintenanceStart, Why: "fan", Stages: []fleet.Stage{fleet.StageDrain},
		Waves: [][]string{{"n1"}}, Timeout: time.Hour,
	}})
}

func warned(phase fleet.Phase, ago time.Duration) func(*scene) {
	return func(s *scene) {
		s.warnings = append(s.warnings, fleet.Warning{Node: "n1", Phase: phase, Reason: "warned", At: before(ago)})
	}
}

// stranger adds an unknown machine that asks to boot, at the switch port of a node or of none.
func stranger(at string) func(*scene) {
	return func(s *scene) {
		s.unknown = append(s.unknown, fleet.UnknownMachine{
			MAC: fleet.MAC{2, 9}, Last: diagnosed, Networks: []string{"boot"}, Firmware: "BIOS", Node: at,
			Note: "new here",
		})
	}
}

func allOf(changes ...func(*scene)) func(*scene) {
	return func(s *scene) {
		for _, change := range changes {
			change(s)
		}
	}
}

func TestWhichConditionsOfASelectionANodeMeets(t *testing.T) {
	conditions := strings.Fields("down=true down=dead outdated=true drifted=true degraded=true flapping=true " +
		"reboot_pending=true reboot_pending=image running=debian running=debian:1 next=debian:2 arch=amd64 " +
		"state=ready state=discovering state=dead attested=off")
	for name, c := range map[string]struct {
		change       func(*scene)
		gains, loses string // compared with a healthy node
	}{
		"healthy":       {healthy, "", ""},
		"drifted":       {drifted, "drifted=true", ""},
		"degraded":      {degraded, "degraded=true", ""},
		"flapping":      {flapping, "flapping=true", ""},
		"an old image":  {oldImage, "outdated=true reboot_pending=true reboot_pending=image running=debian:1", ""},
		"no next image": {allOf(oldImage, noImage), "running=debian:1", "next=debian:2"},
		"dead": {
			allOf(dead, drifted, degraded, oldImage), "down=true down=dead state=dead", "running=debian state=ready",
		},
		"dead in maintenance": {
			allOf(dead, inMaintenance), "down=true down=dead state=dead", "running=debian state=ready",
		},
		"off": {switchedOff, "down=true", "running=debian state=ready"},
		"discovering": {func(s *scene) {
			s.node.Interfaces[0].MAC = fleet.MAC{}
			s.commands = []fleet.Command{fleet.SetDiscoverable{Names: []string{"n1"}, Until: time.Now().Add(time.Hour)}}
		}, "state=discovering", "state=ready"},
		"attested": {func(s *scene) { s.node.Attestation = fleet.AttestationLog }, "", "attested=off"},
	} {
		o, _ := observeScene(t, c.change)
		met := strings.Fields("running=debian next=debian:2 arch=amd64 state=ready attested=off " + c.gains)
		for _, condition := range conditions {
			want := slices.Contains(met, condition) && !slices.Contains(strings.Fields(c.loses), condition)
			field, value, _ := strings.Cut(condition, "=")
			if has, err := o.Observed(field, value); err != nil || has("n1") != want {
				t.Errorf("%s: want %s to be %t, got the error %v", name, condition, want, err)
			}
			if has, err := o.Observed(field, "false"); value == "true" && (err != nil || has("n1") == want) {
				t.Errorf("%s: want %s=false to be %t, got the error %v", name, field, !want, err)
			}
		}
	}
}

func TestMistypedConditionIsAnErrorAndNoEmptySelection(t *testing.T) {
	o, _ := observeScene(t, func(s *scene) { s.boot.Image.Name = "deleted" })
	for _, field := range strings.Fields("down drifted arch reboot_pending attested state baseline running next") {
		for _, value := range []string{"maybe", "a:b"} {
			if _, err := o.Observed(field, value); err == nil {
				t.Errorf("%s=%s is accepted", field, value)
			}
		}
	}
	if has, err := o.Observed("running", "deleted"); err != nil || !has("n1") {
		t.Errorf("a deleted image that still runs selects nothing: %v", err)
	}
}

func TestViewHasWhatANodeReportsOnlyWhileItRuns(t *testing.T) {
	reports := func(s *scene) {
		s.node.BMC.Password = fleet.Secret("secret")
		s.boot.Files.Needs, s.boot.Disks.Root, s.boot.SecureBoot = fleet.NeedsReboot, fleet.RootDisk, fleet.SecureBootOn
		s.boot.Swarm.Paused, s.boot.Swarm.Ended = "busy", true
	}
	for runs, change := range map[bool]func(*scene){true: healthy, false: dead} {
		o, n := observeScene(t, allOf(reports, degraded, change))
		v, brief := o.View(n), o.Brief(n)
		for field, shown := range map[string]bool{
			"files": v.Files.Needs == fleet.NeedsReboot, "root": v.RunningRoot == fleet.RootDisk,
			"seeding": v.SeedingPaused == "busy" &&
				v.SeedingEnded, "Secure Boot": v.RunningSecureBoot == fleet.SecureBootOn,
			"pending reboot": len(v.RebootPending) > 0, "outdated": brief.Outdated, "degraded": brief.Degraded,
		} {
			if shown != runs {
				t.Errorf("%s is shown: %t, want %t", field, shown, runs)
			}
		}
		if v.BMC.Password != nil || !slices.Equal(v.Secrets, []string{PasswordPath}) {
			t.Errorf("got the password %q and the secrets %q, want only its path", v.BMC.Password, v.Secrets)
		}
	}
}

func TestViewOfAHealthyNodeHasNothingToExplain(t *testing.T) {
	o, n := observeScene(t, healthy)
	want := NodeView{Node: n, State: StateReady, Since: before(time.Second), Running: debian2, Next: debian2}
	if got := o.View(n); !reflect.DeepEqual(got, want) || got.LivenessNote() != "" {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestViewExplainsANode(t *testing.T) {
	secondInterface := func(s *scene) { s.node.Interfaces = append(s.node.Interfaces, fleet.Interface{Name: "ib"}) }
	onlyIPv6 := func(s *scene) {
		s.node.Interfaces[0] = fleet.Interface{Name: "default", IP6: netip.MustParseAddr("fd00::1")}
	}
	for name, c := range map[string]struct {
		change func(*scene)
		want   string // in its JSON, or in its note
	}{
		"a new machine": {stranger("n1"), `"warnings":["new here"]`},
		"a warning":     {warned(fleet.PhaseNetwork, time.Minute), `"warnings":["warned"]`},
		"a wrong MAC": {
			allOf(unseen, stranger("")), `"failure":"never asked to boot with its MAC address`,
		},
		"no image":      {noImage, `"warnings":["`},
		"a maintenance": {inMaintenance, `"reason":"fan"`},
		"an attestation": {
			func(s *scene) { s.node.Attestation = fleet.AttestationLog }, `"attested":"unchecked"`,
		},
		"two interfaces":                {secondInterface, `"own_address":"10.0.0.1"`},
		"only IPv6":                     {onlyIPv6, `"own_address":"fd00::1"`},
		"another server":                {allOf(external, dead), `"state":"external"}`},
		"from here until its next boot": {external, `"state":"ready"`},
		"dead":                          {dead, "it has stopped, and nobody has ordered that"},
		"out of sight":                  {cutOff, "its last known state is ready"},
		"one reboot": {
			func(s *scene) { s.boot.UnorderedReboots = 1 }, "it had 1 reboot in the last hour",
		},
		"blocked probes": {
			func(s *scene) { s.boot.ProbesBlocked, s.boot.AnswersProbes = true, true }, BlockedProbes,
		},
	} {
		o, n := observeScene(t, c.change)
		text, err := json.Marshal(o.View(n))
		if got := string(text) + o.View(n).LivenessNote(); err != nil || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, %v, want %s", name, got, err, c.want)
		}
	}
}

func TestOnlyNodesThatAreToBootFromHereHaveANextImage(t *testing.T) {
	o, n := observeScene(t, healthy)
	elsewhere, empty, wrong := n, n, n
	elsewhere.Name, elsewhere.Netboot = "elsewhere", new(false)
	empty.Name, empty.Image = "empty", fleet.ImageRef{}
	wrong.Name, wrong.KernelVersion = "wrong", "1.0"
	next, missing := NextImages(o.state, slices.Values([]fleet.Node{elsewhere, empty, wrong, n}), nil)
	if !maps.Equal(next, map[string]fleet.ImageRef{"n1": debian2}) || len(missing) != 1 || missing["wrong"] == "" {
		t.Errorf("got %v, and the reasons %q", next, missing)
	}
	for n := range Resolve(o.state, []string{"gone", "n1", "n1"}) {
		if n.Name != "n1" {
			t.Errorf("got the node %q, want n1", n.Name)
		}
		break // an iterator that goes on panics
	}
}

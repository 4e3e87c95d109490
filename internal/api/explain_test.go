package api

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestExplainSaysHowANodeBootsOrWhyNot(t *testing.T) {
	rig := newSite(t)
	port := func(mac byte, ip string) []fleet.Interface {
		i := fleet.Interface{Name: "default"}
		if mac != 0 {
			i.MAC = fleet.MAC{2, 7, 0, 0, 0, mac}
		}
		if ip != "" {
			i.IP = netip.MustParseAddr(ip)
		}
		return []fleet.Interface{i}
	}
	edit := fleet.Edit{Puts: []fleet.Object{
		{Network: &fleet.Network{Name: "dark", Subnet: netip.MustParsePrefix("10.3.0.0/24"), DHCP: fleet.DHCPOff}},
		{Network: &fleet.Network{Name: "guest", Subnet: netip.MustParsePrefix("10.4.0.0/24"), DHCP: fleet.DHCPProxy}},
		{Network: &fleet.Network{Name: "apart", Subnet: netip.MustParsePrefix("10.5.0.0/24"), DHCP: fleet.DHCPFull}},
		{Profile: &fleet.Profile{Name: "os", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}}},
	}}
	for name, ports := range map[string][]fleet.Interface{
		"good": port(1, "10.1.0.21"), "nomac": port(0, "10.1.0.22"), "noip": port(3, ""), "off": port(4, "10.3.0.2"), "proxied": port(5, "10.4.0.2"), "apart": port(7, "10.5.0.2"), "bare": nil, "empty": port(0, ""),
	} {
		edit.Puts = append(edit.Puts, fleet.Object{Node: &fleet.Node{Name: name, Profiles: []string{"os", "gpu"}, Settings: fleet.Settings{Interfaces: ports}}})
	}
	edit.Puts = append(edit.Puts, fleet.Object{Node: &fleet.Node{Name: "told", Profiles: []string{"os"}, Settings: fleet.Settings{Interfaces: port(8, "10.3.0.3"), BMC: fleet.BMC{Driver: fleet.BMCRedfish}}}})
	edit.Puts = append(edit.Puts, fleet.Object{Node: &fleet.Node{Name: "noimage", Settings: fleet.Settings{Interfaces: port(6, "10.1.0.26"), KernelArgs: []string{"a=b"}}}})
	propose(t, rig.memory, edit, fleet.SetDiscoverable{Names: []string{"nomac"}, Until: time.Now().Add(time.Hour)})
	for name, want := range map[string]struct {
		boots        bool
		obstacle     string // in one of them; "" if there must be none
		answer       string
		discoverable bool
	}{
		"good":    {true, "", "address 10.1.0.21/24", false},
		"nomac":   {false, "samara node set nomac --mac MAC, or samara node discover nomac", "", true},
		"noip":    {false, "samara node set noip --ip ADDRESS", "", false},
		"off":     {false, "samara network set dark --dhcp full", "none: DHCP is off on network dark", false},
		"told":    {true, "", "when its BMC switches it on, it tells the firmware what to load", false},
		"proxied": {true, "", "another server on network guest gives the address, which must be 10.4.0.2", false},
		"apart":   {false, "samara network set apart --gateway ADDRESS", "address 10.5.0.2/24", false},
		"bare":    {false, "samara node set bare --mac MAC --ip ADDRESS", "", false},
		"empty":   {false, "samara node set empty --mac MAC --ip ADDRESS", "", false},
		"noimage": {false, "samara node set noimage --image NAME", "address 10.1.0.26/24", false},
	} {
		e, err := ExplainNode.Get(t.Context(), rig.local(t), name)
		if err != nil {
			t.Fatal(err)
		}
		if e.Boots != want.boots || (e.Discoverable != "") != want.discoverable || (len(e.Obstacles) == 0) != (want.obstacle == "") || !strings.Contains(strings.Join(e.Obstacles, "\n"), want.obstacle) {
			t.Errorf("%s: boots %t, discoverable %q, obstacles %q; want boots %t, discoverable %t and %q", name, e.Boots, e.Discoverable, e.Obstacles, want.boots, want.discoverable, want.obstacle)
		}
		if want.answer != "" && (len(e.Interfaces) != 1 || !strings.Contains(e.Interfaces[0].Answer, want.answer)) {
			t.Errorf("%s: interfaces %+v, want the answer %q", name, e.Interfaces, want.answer)
		}
	}
	e, err := ExplainNode.Get(t.Context(), rig.local(t), "good")
	if err != nil {
		t.Fatal(err)
	}
	if e.Image == nil || e.Image.Version != 1 || !e.Image.Current || !slices.Equal(e.Arguments, []string{"quiet"}) {
		t.Errorf("good boots %+v with %q, want debian:1 with quiet", e.Image, e.Arguments)
	}
	if scripts := e.Interfaces[0].Scripts; !slices.Equal(scripts, []string{"http://10.1.0.1:7601/boot/02:07:00:00:00:01"}) {
		t.Errorf("good asks for %q", scripts)
	}
	if at := slices.IndexFunc(e.Settings, func(p fleet.Provenance) bool { return p.Field == "image" }); at < 0 || e.Settings[at].Source != "os" {
		t.Errorf("the image of good comes from %+v, want profile os", e.Settings)
	}
	if _, err := ExplainNode.Get(t.Context(), rig.local(t), "n9"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Explain of a node that is not there: %v, want ErrNotFound", err)
	}
}

func TestExplainNotesWhatABootDoesNotHeed(t *testing.T) {
	rig := newSite(t)
	propose(t, rig.memory, putNodes(fleet.Node{Name: "odd", AssetKey: "A-7", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"},
		Init: "/bin/init", KernelArgs: []string{"init=/bin/sh", "init=/bin/bash"}, Root: fleet.RootTmpfs, SystemOverlays: []string{"unknown"}}}))
	e, err := ExplainNode.Get(t.Context(), rig.local(t), "odd")
	if err != nil {
		t.Fatal(err)
	}
	for _, word := range []string{
		"stored, not applied while disks are off: root",
		"init is /bin/init, and the kernel argument init=/bin/bash says otherwise",
		"must show the asset key",
	} {
		if !slices.ContainsFunc(e.Notes, func(n string) bool { return strings.Contains(n, word) }) {
			t.Errorf("no note says %q: %q", word, e.Notes)
		}
	}
}

var diagnosed = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func before(d time.Duration) time.Time { return diagnosed.Add(-d) }

// bootTo returns a boot that reached a phase some time ago and was heard of then.
func bootTo(phase fleet.Phase, ago time.Duration) fleet.Boot {
	b := fleet.Boot{Node: "n3", LastSeen: before(ago)}
	for _, p := range fleet.Phases()[:phase.Order()+1] {
		b.Phases = append(b.Phases, fleet.PhaseEvent{Phase: p, At: before(ago)})
	}
	return b
}

// TestStatusNamesWhyNodesDoNotRun has a node for each reason, and one that is well.
func TestStatusNamesWhyNodesDoNotRun(t *testing.T) {
	rig := newRig(t, func(c *parts) { c.Now = func() time.Time { return diagnosed } })
	want := map[string]string{}
	node := func(name string, b fleet.Boot, problem string) {
		propose(t, rig.memory, putNodes(fleet.Node{Name: name}))
		b.Node, rig.latest[name], want[name] = name, b, problem
	}
	reporting := func(phase fleet.Phase, failure string) fleet.Boot {
		b := bootTo(phase, time.Hour)
		b.LastSeen, b.Failure = diagnosed, failure
		return b
	}
	node("ipxe", bootTo(fleet.PhaseLoader, time.Hour), "ipxe: script not fetched for 60 s: is TCP 7601 open between ipxe and 10.1.0.1?")
	node("enroll", bootTo(fleet.PhaseNetwork, time.Minute*3), "enroll: not enrolled for 2 min: is TCP 7600 open between enroll and 10.1.0.1?")
	node("swarm", reporting(fleet.PhaseManifest, ""),
		"swarm: nothing of its image for 60 s: is TCP 7602 open between swarm and 10.1.0.1?")
	node("image", reporting(fleet.PhaseFirstByte, ""),
		"image: no more of its image for 2 min: is its link up? See the console of image")
	node("ram", reporting(fleet.PhaseManifest, "the image takes 9 GiB of RAM"), "ram: the image takes 9 GiB of RAM")
	node("lost", bootTo(fleet.PhaseReady, time.Hour), "lost stopped reporting: powered off, crashed or disconnected")
	node("off", bootTo(fleet.PhaseReady, 25*time.Hour), "")
	node("well", reporting(fleet.PhaseReady, ""), "")
	status, err := rig.local(t).Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, problem := range want {
		at := slices.IndexFunc(status.Problems, func(p Problem) bool { return strings.HasPrefix(p.What, name) })
		if problem == "" && at >= 0 || problem != "" && (at < 0 || status.Problems[at].What != problem) {
			t.Errorf("%s: want %q, problems are %+v", name, problem, status.Problems)
		}
	}
}

// BenchmarkStatus answers for 10,000 nodes, of which every tenth fails.
func BenchmarkStatus(b *testing.B) {
	rig := largeSite(b)
	for n := range rig.State().Nodes() {
		boot := fleet.Boot{Node: n.Name, LastSeen: time.Now(), Phases: bootTo(fleet.PhaseReady, 0).Phases}
		if strings.HasSuffix(n.Name, "7") {
			boot.Phases, boot.Failure = boot.Phases[:3], "the image takes 9 GiB of RAM"
		}
		rig.latest[n.Name] = boot
	}
	for b.Loop() {
		if s, err := rig.server.status.status(b.Context(), &Request{State: rig.State()}, None{}); err != nil ||
			len(s.Problems) != 1 {
			b.Fatal(s.Problems, err)
		}
	}
}

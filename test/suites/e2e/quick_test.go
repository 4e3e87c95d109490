//go:build system

package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// TestNodesBootFromControllersAndPeers is the product's main job in three boots of the small image.
func TestNodesBootFromControllersAndPeers(t *testing.T) {
	t.Parallel()
	s := newScene(t, "main", 3)
	s.sources[small] = s.withSSH(t)
	s.importImage(t, small)
	first, second := newGuest("first", 11, lab.BIOS, small), newGuest("second", 12, lab.BIOS, small)
	s.add(t, second) // before its peer boots, which then allows it from the start
	for _, stage := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"from firmware to ready, while the leader is killed", func(t *testing.T) { s.bootWithoutLeader(t, first) }},
		{"a node is fed by its peer alone", func(t *testing.T) { s.bootFromPeers(t, second, first) }},
		{"drift is seen, and a refresh repairs it", func(t *testing.T) { s.driftIsSeenAndRepaired(t, first) }},
		{"a node repairs drift by itself", func(t *testing.T) { s.driftIsRepairedBySetting(t, first) }},
		{"root logs in while syncuser comes and goes", func(t *testing.T) { s.rootStaysWhileUsersChange(t, first) }},
		{"a rollout moves a node to new files and a new image", func(t *testing.T) { s.rollOut(t, second) }},
	} {
		if !t.Run(stage.name, stage.run) {
			t.FailNow()
		}
	}
}

// bootWithoutLeader kills the leader when a machine has half of its image, and revives it once the machine is up.
func (s *scene) bootWithoutLeader(t *testing.T, g guest) {
	leader := s.leader(t)
	// Each word in the quotes means something to iPXE or to a shell.
	const quoted, dollar = `site.words="a  b ; c && d || e # f \ g 'h'"`, "site.map=4G$12G"
	vm := s.switchOn(t, g, "--add-kernel-arg", quoted, "--add-kernel-arg", dollar)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	s.killAt(ctx, t, leader, halfImage, vm)
	s.mustUp(t, g, vm)
	if want := "console=ttyS0 " + quoted + " " + dollar; shown(t, vm, want) == 0 {
		t.Errorf("the kernel does not show the arguments %s; see %s", want, vm.Console.Path)
	}
	s.revive(t, leader)
}

// bootFromPeers boots a node while no controller's swarm port can be reached. Its peers are up, and allow it.
func (s *scene) bootFromPeers(t *testing.T, g guest, peers ...guest) {
	for _, c := range s.cluster.Controllers {
		if err := c.Host.Cut(fleet.DefaultPorts.Swarm); err != nil {
			t.Fatal(err)
		}
	}
	for _, peer := range peers {
		// Any controller may be the one that names the peer to the machine.
		for _, c := range s.cluster.Controllers {
			if _, err := c.WaitAgent(t.Context(), peer.Name, lab.Ready); err != nil {
				t.Fatalf("%s: %v", c.Host.ID, err)
			}
		}
		favour(t, s.vms[peer.Name])
	}
	vm := s.power(t, g.Machine)
	favour(t, vm)
	b := s.mustUp(t, g, vm)
	wantAgentFrom(t, b, "node")
	if got, size := b.Swarm, s.images[small].Root.Size; got.FromOrigin != 0 || got.FromPeers < size {
		t.Errorf("%s: got %+v, want nothing from the origin and %d bytes from peers", g.Name, got, size)
	}
	for _, c := range s.cluster.Controllers {
		if err := c.Host.Heal(); err != nil {
			t.Fatal(err)
		}
	}
}

// favour gives a machine the host's processors before other tests, until t ends. A machine gives up a peer that has not
// sent the agent within 30 seconds. Two emulated machines need five for that, but over forty among busy tests.
func favour(t *testing.T, vm *lab.VM) {
	t.Helper()
	if err := vm.SetNice(-10); err != nil {
		t.Fatalf("raise the priority of machine %s, which needs CAP_SYS_NICE: %v", vm.Name, err)
	}
	t.Cleanup(func() { _ = vm.SetNice(0) }) // fails only if the machine has been switched off
}

func wantAgentFrom(t *testing.T, b fleet.Boot, source string) {
	t.Helper()
	if !slices.ContainsFunc(b.Phases, func(p fleet.PhaseEvent) bool {
		return p.Phase == fleet.PhaseAgent && strings.HasPrefix(p.Detail, "from "+source)
	}) {
		t.Errorf("%s: got %+v, want its agent from a %s", b.Node, b.Phases, source)
	}
}

// rollOut reboots a node that is up into a second version of its image. Its health check shows a file of that version,
// and one of an overlay, on the console.
func (s *scene) rollOut(t *testing.T, g guest) {
	vm := s.vms[g.Name]
	s.mustRun(t, "image", "exec", small, "--stage", "--", "/bin/sh", "-c", "echo version two >/etc/version")
	s.writeOverlay(t, "site", map[string]string{"etc/site.ww": "rendered for {{ .Id }}\n"})
	s.mustRun(t, "node", "set", g.Name, "--system-overlays", "site",
		"--check", "show=/bin/busybox cat /etc/version /etc/site >/dev/console; true")
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	s.mustRun(t, "rollout", "start", small+":2", g.Name, "--yes")
	if _, err := s.controller.Run(ctx, "rollout", "watch"); err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	if shown(t, vm, "version two") == 0 || shown(t, vm, "rendered for "+g.Name) == 0 {
		t.Errorf("%s does not show the files of its new image and its overlay:\n%s", g.Name, vm.Console.Tail(30))
	}
}

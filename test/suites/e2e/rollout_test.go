//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// rolloutOutlivesTheLeader runs the commands of docs/tutorial/first-rollout.md and docs/how-to/rollouts.md for two
// machines, and kills the leader in the first wave. Each machine reboots once into the new version, the second one
// without its firmware.
func (s *scene) rolloutOutlivesTheLeader(t *testing.T) {
	s.sources[debian] = s.sources[small] // the page calls its image so
	s.importImage(t, debian)
	s.mustRun(t, "image", "import", s.sources[debian], debian, "--stage")
	s.mustRun(t, "profile", "add", "compute", "--image", debian)
	guests := []guest{newGuest("n1", 41, lab.BIOS, debian), newGuest("n2", 42, lab.BIOS, debian)}
	guests[0].MAC, _ = fleet.ParseMAC(redfish.MAC) // for its BMC
	var vms []*lab.VM
	for _, g := range guests {
		vms = append(vms, s.switchOn(t, g, "--profile", "compute", "--drain", "echo no jobs here >/dev/console", "--kexec="+strconv.FormatBool(g.Name == "n2")))
	}
	before := map[string]fleet.Boot{}
	for i, g := range guests {
		before[g.Name] = s.mustUp(t, g, vms[i])
	}
	leader := s.leader(t)
	for _, c := range s.cluster.Controllers {
		if c != leader {
			s.controller = c
		}
	}

	done := make(chan error, 1)
	go func() {
		_, err := s.controller.RunPage("tutorial/first-rollout.md", t.Logf)
		done <- err
	}()
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vms[0])
	defer cancel()
	// Not before the agent runs: firmware whose controller dies starts again.
	if _, err := s.controller.WaitBoot(ctx, "n1", func(b fleet.Boot) bool { return b.ID != "" && b.ID != before["n1"].ID }); err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	if err := <-done; err != nil {
		t.Fatalf("%v; the last lines of the consoles:\n%s\n%s", err, vms[0].Console.Tail(30), vms[1].Console.Tail(30))
	}
	s.revive(t, leader)
	for i, g := range guests {
		b, _, err := s.controller.Boot(context.WithoutCancel(t.Context()), g.Name)
		if said, err := os.ReadFile(vms[i].Console.Path); err != nil || !regexp.MustCompile(`(?s)login:.*no jobs here.*login:`).Match(said) {
			t.Errorf("%s rebooted before its jobs had ended: %v", g.Name, err)
		}
		if err != nil || b.Image.Version != 2 || b.ID == before[g.Name].ID {
			t.Errorf("%s runs %s: %v; want version 2", g.Name, b.Image, err)
		}
		var node fleet.Node
		if err := s.controller.Ask(t.Context(), &node, "node", "show", g.Name); err != nil {
			t.Fatal(err)
		}
		starts := firmwareStarts(t, vms[i])
		settings.Observe(t, node, "kexec", strconv.FormatBool(starts == 1))
		if starts > 2 {
			t.Errorf("%s was reset %d times", g.Name, starts-1)
		}
	}
	s.runPage(t, "how-to/rollouts.md#Finish a rollout")
	s.runPage(t, "how-to/rollouts.md#Methods")
	s.movesToARevision(t, guests, vms)
	s.returnsFromBadFiles(t, vms)
	s.returnsFromBadImage(t, vms[0])
	s.off(t, vms...)
}

func (s *scene) runPage(t *testing.T, name string) {
	t.Helper()
	if _, err := s.controller.RunPage(name, t.Logf); err != nil {
		t.Fatal(err)
	}
}

// movesToARevision rolls a kernel argument out by kexec, while no controller sends a kernel. The second machine has
// kept the files of its last kexec, and the first one must fetch them from it.
func (s *scene) movesToARevision(t *testing.T, guests []guest, vms []*lab.VM) {
	s.mustRun(t, "node", "set", "n1", "--kexec")
	for _, c := range s.cluster.Controllers {
		hasKernel := func(b fleet.Boot) bool { return b.Swarm.Kernel == s.images[debian].Kernel.Digest }
		if _, err := c.WaitAgent(t.Context(), "n2", hasKernel); err != nil {
			t.Fatalf("%s does not know that n2 sends its kernel: %v", c.Host.ID, err)
		}
		for _, g := range guests {
			if err := c.Host.Block(g.ip, fleet.DefaultPorts.Boot); err != nil {
				t.Fatal(err)
			}
		}
	}
	starts := []int{firmwareStarts(t, vms[0]), firmwareStarts(t, vms[1])}
	s.runPage(t, "how-to/rollouts.md#Roll out a new configuration")
	for i, vm := range vms {
		if shown(t, vm, " nosmt") == 0 || firmwareStarts(t, vm) != starts[i] {
			t.Errorf("%s has not booted by kexec with the new kernel argument:\n%s", vm.Name, vm.Console.Tail(30))
		}
	}
	for _, c := range s.cluster.Controllers {
		if err := c.Host.Heal(); err != nil {
			t.Fatal(err)
		}
	}
	if list := s.mustRun(t, "node", "list"); strings.Contains(list, "held") {
		t.Errorf("nodes are held after the rollout:\n%s", list)
	}
}

// returnsFromBadFiles rolls an overlay out whose command fails. Only the canary gets it, and nothing reboots.
func (s *scene) returnsFromBadFiles(t *testing.T, vms []*lab.VM) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "service.conf"), []byte("typo"), 0o644); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "node", "hold", "n[1-2]")
	s.mustRun(t, "overlay", "import", dir, "service")
	s.mustRun(t, "overlay", "set", "service", "--on-change", "echo reloading the service >/dev/console; test ! -e /service.conf")
	warning, _ := s.controller.Command("node", "set", "n[1-2]", "--runtime-overlays", "service").CombinedOutput()
	start, err := suggested.Command(string(warning), "samara rollout start --revision latest 'n[1-2]'",
		"--name=files", "--rollback", "--yes")
	if err != nil {
		t.Fatal(err)
	}
	if plan := s.mustRun(t, start...); !strings.Contains(plan, "method  refresh") {
		t.Errorf("want a refresh:\n%s", plan)
	}
	if out, err := s.controller.Run(t.Context(), "rollout", "watch", "files"); err == nil {
		t.Fatalf("the rollout of bad files succeeds: %s", out)
	}
	s.mustRun(t, "rollout", "watch", "files-rollback")
	if canary, other := shown(t, vms[0], "reloading the service"), shown(t, vms[1], "reloading the service"); canary == 0 || other > 0 {
		t.Errorf("the overlay's command ran %d times on the canary, and %d times on the other node", canary, other)
	}
	s.mustRun(t, "node", "unset", "n[1-2]", "--runtime-overlays")
	unhold, err := suggested.Command(s.mustRun(t, "status"), "samara node unhold 'n[1-2]'")
	if err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, unhold...)
}

// addBMC gives a machine a BMC, and returns the number of its resets.
func (s *scene) addBMC(t *testing.T, vm *lab.VM) *atomic.Int32 {
	t.Helper()
	l, err := s.network.Listen(netip.AddrPortFrom(lab.OwnAddress, 443))
	if err != nil {
		t.Fatal(err)
	}
	bmc, resets := redfish.Start(l), new(atomic.Int32)
	t.Cleanup(bmc.Close)
	bmc.On, bmc.Switch = true, func(on bool, _ redfish.Boot) {
		if on {
			resets.Add(1)
			if err := vm.Reset(t.Context()); err != nil {
				t.Error(err)
			}
		}
	}
	s.mustRun(t, "node", "set", vm.Name, "--ipmiaddr", lab.OwnAddress.String(), "--ipmiinterface", "redfish", "--ipmiuser", "admin", "--ipmipass", "secret", "--ipmicert", bmc.Fingerprint())
	return resets
}

// killLeaderAtEachStep kills and restarts the leader whenever a rollout has made a step, until none runs.
func (s *scene) killLeaderAtEachStep(t *testing.T) {
	t.Helper()
	var latest api.RolloutView
	for {
		before := latest.Revision
		err := lab.PollProgress(t.Context(), 100*time.Millisecond, func(ctx context.Context) (bool, int, string) {
			client := s.controller.Client()
			defer client.Close()
			all, err := api.ListRollouts.Get(ctx, client)
			if err == nil {
				latest = all[0]
			}
			b, _, _ := s.controller.Boot(ctx, "n1")
			return latest.Revision > before, int(b.Swarm.Have >> 20), fmt.Sprintln(err, b.Image, b.Progress().Phase)
		})
		if err != nil {
			t.Fatalf("the next step: %v", err)
		}
		if latest.State != fleet.RolloutRunning {
			return
		}
		leader := s.leader(t)
		leader.Kill()
		t.Logf("killed %s in wave %d of %s", leader.Host.ID, latest.Wave(), latest.Name)
		s.revive(t, leader)
	}
}

// returnsFromBadImage has its BMC move n1 to an image that fails its health check, and back.
func (s *scene) returnsFromBadImage(t *testing.T, vm *lab.VM) {
	resets := s.addBMC(t, vm)
	s.mustRun(t, "image", "exec", debian, "--stage", "--", "/bin/busybox", "touch", "/broken")
	s.mustRun(t, "node", "set", "n1", "--check", "marker=test ! -e /broken")
	s.mustRun(t, "rollout", "start", debian+":3", "n1", "--method", "power", "--rollback", "--yes")
	s.killLeaderAtEachStep(t)
	if got := resets.Load(); got != 2 {
		t.Errorf("its BMC has reset n1 %d times, want once in each direction", got)
	}
	if out, err := s.controller.Run(t.Context(), "rollout", "watch", debian+"-3"); err == nil {
		t.Errorf("the rollout of a broken image succeeds: %s", out)
	}
	s.mustRun(t, "rollout", "watch", debian+"-3-rollback")
	if b, _, err := s.controller.Boot(t.Context(), "n1"); err != nil || b.Image.Version != 2 {
		t.Errorf("n1 runs %s, want version 2: %v", b.Image, err)
	}
	report := s.mustRun(t, "rollout", "report", debian+"-3")
	if !strings.Contains(report, "n1 failed: health check marker fails") || !strings.Contains(report, "returns its nodes to debian:2") {
		t.Errorf("the report does not say why:\n%s", report)
	}
}

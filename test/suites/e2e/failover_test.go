//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// TestBootsOutliveTheLeader kills the controller that leads at six points of machines' boots, two points in each boot.
// A killed controller stays away until the machine has gone on without it.
func TestBootsOutliveTheLeader(t *testing.T) {
	s := newScene(t, "failover", 3, small)
	for number, round := range []struct{ early, late point }{
		{offered, manifestAsked},
		{scriptAsked, halfImage},
		{kernelUnderway, mounted},
	} {
		if !t.Run(fmt.Sprintf("kill -9 of the leader %s, and %s", round.early.name, round.late.name), func(t *testing.T) {
			s.bootThroughKills(t, number+1, round.early, round.late)
		}) {
			t.FailNow()
		}
	}
	t.Run("rollouts go on after a kill -9 of the leader, and reboot each node once", s.rolloutOutlivesTheLeader)
	t.Run("one controller of three boots a known node, answers its DNS, and refuses changes", s.bootsWithoutQuorum)
}

// bootThroughKills boots a machine by its firmware, and another without, and kills the leader at two points of the first
// one's boot.
func (s *scene) bootThroughKills(t *testing.T, number int, early, late point) {
	leader := s.leader(t)
	first := newGuest(fmt.Sprintf("k%da", number), byte(20+2*number), lab.BIOS, small)
	first.MAC = answeredBy(leader, s.cluster, byte(number))
	second := newGuest(fmt.Sprintf("k%db", number), byte(21+2*number), lab.NoFirmware, small)
	other := s.switchOn(t, second) // before the first, whose early packets killAt must see
	vms := []*lab.VM{s.switchOn(t, first), other}
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vms[0])
	defer cancel()

	s.killAt(ctx, t, leader, early, vms[0])
	// That it was loaded may be known only to the one that was killed; then the agent tells that it runs.
	loaded := func(b fleet.Boot) bool {
		return lab.Reached(b, fleet.PhaseInitramfs) || lab.Reached(b, fleet.PhaseAgent)
	}
	if _, err := s.controller.WaitBoot(ctx, first.Name, loaded); err != nil {
		t.Fatalf("without %s: %v; the last lines of its console:\n%s", leader.Host.ID, err, vms[0].Console.Tail(30))
	}
	s.revive(t, leader)

	leader = s.leader(t)
	s.killAt(ctx, t, leader, late, vms[0])
	s.mustUp(t, first, vms[0])
	s.mustUp(t, second, vms[1])
	if starts := firmwareStarts(t, vms[0]); starts < 1 || starts > 1+early.retries {
		t.Errorf("%s: its firmware started %d times, want at most %d", first.Name, starts, 1+early.retries)
	}
	s.off(t, vms...)
	s.revive(t, leader)
}

// answeredBy returns the address of a machine that this controller is the first to answer.
func answeredBy(c *lab.Controller, cluster *lab.Cluster, series byte) fleet.MAC {
	var all []fleet.Controller
	for _, one := range cluster.Controllers {
		all = append(all, fleet.Controller{ID: one.Host.ID})
	}
	for mac := (fleet.MAC{0x02, 0x77, 0, 1, series, 0}); ; mac[5]++ {
		if fleet.RendezvousOrder(mac, all)[0].ID == c.Host.ID {
			return mac
		}
	}
}

// lookups is an init that resolves another node forward and backward with the C library, and starts the image's init.
const lookups = `#!/bin/sh
b=/bin/busybox
echo "hosts has k1a: $($b grep -c k1a /etc/hosts)"
$b ping -c 1 -W 1 k1a
$b ipcalc -h 10.77.0.22
exec /sbin/init
`

// bootsWithoutQuorum leaves one controller, which knows a node of an earlier round.
func (s *scene) bootsWithoutQuorum(t *testing.T) {
	known := newGuest("k1b", 23, lab.NoFirmware, small)
	s.writeOverlay(t, "lookups", map[string]string{"sbin/lookups": lookups})
	s.mustRun(t, "overlay", "chmod", "lookups", "/sbin/lookups", "0755")
	s.mustRun(t, "node", "set", known.Name, "--hosts-file", "own", "--add-system-overlay", "lookups",
		"--init", "/sbin/lookups")
	leader := s.leader(t)
	killed := []*lab.Controller{leader}
	for _, c := range s.cluster.Controllers {
		switch {
		case c == leader:
		case len(killed) == 1:
			killed = append(killed, c)
		default:
			s.controller = c
		}
	}
	eventually(t, "the last controller has the change, and the overlay", func(ctx context.Context) (bool, string) {
		out, err := s.controller.Run(ctx, "overlay", "render", known.Name, "/sbin/lookups")
		return out == lookups, fmt.Sprint(out, err)
	})
	for _, c := range killed {
		c.Kill()
	}
	vm := s.power(t, known.Machine)
	s.mustUp(t, known, vm)
	for _, want := range []string{"hosts has k1a: 0", "PING k1a (10.77.0.22)", "HOSTNAME=k1a"} {
		if shown(t, vm, want) == 0 {
			t.Errorf("the console lacks %q:\n%s", want, vm.Console.Tail(30))
		}
	}
	_, err := s.controller.Run(t.Context(), "node", "set", known.Name, "--rack", "r1")
	if err == nil || !strings.Contains(err.Error(), "majority") || !strings.Contains(err.Error(), "samara controller recover") {
		t.Errorf("a change with one controller of three: got %v, want a refusal that says why and what to do", err)
	}
	s.off(t, vm)
	s.revive(t, killed...)
}

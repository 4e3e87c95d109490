//go:build system && long

package e2e

import (
	"context"
	"crypto/rand"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// TestStatusNamesWhatKeepsNodesFromBooting has six machines that cannot boot and one that is unfit for jobs, each for a reason of its own, and one that is well.
// samara status names each of them with its reason, and not the last. The commands that it suggests are the fix. It runs alone: eight machines would starve those of other tests.
func TestStatusNamesWhatKeepsNodesFromBooting(t *testing.T) {
	s := newScene(t, "faults", 1, small)
	s.importLarge(t)
	head := s.controller.Host

	healthy := newGuest("sound", 30, lab.NoFirmware, small)
	cramped := newGuest("cramped", 31, lab.NoFirmware, large)
	cramped.Memory = 256
	driverless := newGuest("driverless", 32, lab.BIOS, small)
	driverless.NIC = "e1000" // for which the small image has no driver
	blocked := newGuest("blocked", 33, lab.BIOS, small)
	renumbered := newGuest("renumbered", 34, lab.BIOS, small)
	lured := newGuest("lured", 40, lab.BIOS, small)
	initless := newGuest("initless", 36, lab.BIOS, small)
	unfit := newGuest("unfit", 37, lab.NoFirmware, small)

	if err := head.Block(blocked.ip, fleet.DefaultPorts.Boot); err != nil {
		t.Fatal(err)
	}
	for _, g := range []guest{driverless, cramped, blocked, healthy} {
		s.switchOn(t, g)
	}
	s.switchOn(t, initless, "--init", "/no/such/init")
	s.switchOn(t, unfit, "--hardware-gpus", "1", "--check", "disk=test -e /no/such")
	if err := s.controller.AddNode(t.Context(), renumbered.Machine, renumbered.ip, small); err != nil {
		t.Fatal(err)
	}
	renumbered.MAC[5]++ // the machine has another address than its node
	s.power(t, renumbered.Machine)

	want := map[string][]string{
		blocked.Name:    {"7601"},
		renumbered.Name: {renumbered.MAC.String()},
	}
	s.statusNames(t, want, healthy.Name)
	rival := s.lure(t, lured)
	want[cramped.Name] = []string{"RAM"}
	want[driverless.Name] = []string{"driver"}
	want[lured.Name] = []string{"DHCP", rival.String()}
	want[initless.Name] = []string{"no init"}
	want[unfit.Name] = []string{"0 GPUs instead of 1"}
	s.statusNames(t, want, healthy.Name)
	s.off(t, s.vms[driverless.Name], s.vms[cramped.Name], s.vms[blocked.Name], s.vms[renumbered.Name])

	s.fixes(t, initless.Name, "no init", "samara node unset initless --init")
	s.quarantineEnds(t, unfit)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), s.vms[initless.Name])
	defer cancel()
	if _, err := s.controller.WaitBoot(ctx, initless.Name, lab.Ready); err != nil {
		t.Error(err)
	}
	s.fixes(t, lured.Name, rival.String(), "samara network set faults --dhcp proxy")
}

// quarantineEnds corrects what a quarantined node must have, and then its health check. The node does not boot again for it.
func (s *scene) quarantineEnds(t *testing.T, unfit guest) {
	t.Helper()
	status, err := s.controller.Run(t.Context(), "status")
	if err != nil {
		t.Fatal(err)
	}
	compare, err := suggested.Command(status, "samara node hardware unfit")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := s.controller.Run(t.Context(), compare...); err != nil || !strings.Contains(out, "0 of 1") {
		t.Errorf("samara node hardware: %v, %s; want 0 of 1 GPUs", err, out)
	}
	s.mustRun(t, "node", "unset", unfit.Name, "--hardware-gpus")
	s.fixes(t, unfit.Name, "health check disk fails", "samara node set unfit --check disk=true")
	ready := func(b fleet.Boot) bool { return b.Reached(fleet.PhaseReady) }
	if b, err := s.controller.WaitAgent(t.Context(), unfit.Name, ready); err != nil || b.Health.Failure != "" {
		t.Errorf("after the correction: %v, %+v", err, b.Health)
	}
}

// fixes runs a command that samara status suggests, and waits until status no longer says that of the node.
func (s *scene) fixes(t *testing.T, node, complaint, command string) {
	t.Helper()
	status := s.statusNames(t, map[string][]string{node: {complaint}}, "sound")
	args, err := suggested.Command(status, command)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.controller.Run(t.Context(), args...); err != nil {
		t.Fatal(err)
	}
	eventually(t, command+" to fix "+node, func(ctx context.Context) (bool, string) {
		status, err := s.controller.Run(ctx, "status")
		return err == nil && !saysOf(status, node, []string{complaint}), status
	})
}

// slowestDiagnosis is how long a controller waits before it blames a missing driver. Nothing moves meanwhile, so these
// minutes count as progress.
const slowestDiagnosis = 4 * time.Minute

// statusNames waits until samara status has a line for each node with these words, and none for the healthy one, and returns that status.
func (s *scene) statusNames(t *testing.T, want map[string][]string, healthy string) (status string) {
	t.Helper()
	began := time.Now()
	err := lab.PollProgress(t.Context(), time.Second, func(ctx context.Context) (bool, int, string) {
		waited := int(min(time.Since(began), slowestDiagnosis) / time.Minute)
		var err error
		if status, err = s.controller.Run(ctx, "status"); err != nil {
			return false, waited, err.Error()
		}
		all := !strings.Contains(status, healthy)
		for node, words := range want {
			all = all && saysOf(status, node, words)
		}
		if all {
			t.Logf("samara status:\n%s", status)
		}
		return all, waited, status
	})
	if err != nil {
		t.Fatalf("samara status names every fault, and no other: %v", err)
	}
	return status
}

// saysOf reports whether a line of text names the node and all of the words.
func saysOf(text, node string, words []string) bool {
	for line := range strings.Lines(text) {
		found := strings.Contains(line, node)
		for _, w := range words {
			found = found && strings.Contains(line, w)
		}
		if found {
			return true
		}
	}
	return false
}

// large is the small image with more bytes than a machine with 256 MiB of RAM can hold.
const large = "large"

func (s *scene) importLarge(t *testing.T) {
	t.Helper()
	dir := filepath.Join(s.dir, large)
	if out, err := exec.Command("cp", "-a", s.sources[small], dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	b := make([]byte, 220<<20)
	_, _ = rand.Read(b) // never fails
	if err := os.WriteFile(filepath.Join(dir, "ballast"), b, 0o644); err != nil {
		t.Fatal(err)
	}
	s.sources[large] = dir
	s.importImage(t, large)
}

// lure switches a machine on that takes its first address, and nothing to boot, from a DHCP server which answers faster than the
// controller. It returns that server's address.
func (s *scene) lure(t *testing.T, g guest) netip.Addr {
	t.Helper()
	conn, err := s.network.ListenDHCP()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := s.controller.AddNode(t.Context(), g.Machine, g.ip, g.image); err != nil {
		t.Fatal(err)
	}
	// What the machine sends meanwhile waits for the controller, which so learns whose offer the machine took.
	if err := s.controller.Process().Stop(); err != nil {
		t.Fatal(err)
	}
	defer s.controller.Process().Continue()
	vm := s.power(t, g.Machine)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	for answer := dhcpv4.MessageTypeNone; answer != dhcpv4.MessageTypeAck; {
		b := make([]byte, 2048)
		n, _, err := conn.ReadFrom(b)
		if err != nil {
			t.Fatalf("%s asks for no address: %v; its console:\n%s", g.Name, err, vm.Console.Tail(30))
		}
		req, err := dhcpv4.FromBytes(b[:n])
		if err != nil || fleet.MAC(req.ClientHWAddr) != g.MAC {
			continue
		}
		answer = dhcpv4.MessageTypeOffer
		if req.MessageType() == dhcpv4.MessageTypeRequest {
			answer = dhcpv4.MessageTypeAck
		}
		reply, err := dhcpv4.NewReplyFromRequest(req, dhcpv4.WithMessageType(answer), dhcpv4.WithYourIP(net.IPv4(10, 77, 0, 150)),
			dhcpv4.WithServerIP(lab.OwnAddress.AsSlice()), dhcpv4.WithOption(dhcpv4.OptServerIdentifier(lab.OwnAddress.AsSlice())),
			dhcpv4.WithNetmask(net.CIDRMask(lab.Subnet.Bits(), 32)), dhcpv4.WithLeaseTime(3600))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.WriteTo(reply.ToBytes(), &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ClientPort}); err != nil {
			t.Fatal(err)
		}
	}
	return lab.OwnAddress
}

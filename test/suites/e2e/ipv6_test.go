//go:build system

package e2e

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// newGuest6 is newGuest for a scene of IPv6.
func newGuest6(name string, number byte, f lab.Firmware, image string) guest {
	g := newGuest(name, number, f, image)
	g.IPv6, g.ip = true, lab.IPv6.Address(int(number))
	return g
}

// record captures the scene's network until the returned function judges it: there was no IPv4 from Samara, and tshark
// has no complaint about what controllers and first stages have sent. That function returns the capture's file.
func (s *scene) record(t *testing.T) (judge func() string) {
	t.Helper()
	r, err := s.network.Record(filepath.Join(s.dir, "network.pcap"))
	if err != nil {
		t.Fatal(err)
	}
	return func() string {
		t.Helper()
		if seen, err := r.Stop(); err != nil || seen.IPv6 == 0 || seen.OtherIPv4 > 0 {
			t.Errorf("got the frames %+v, %v; want IPv6, and IPv4 only from loaders:\n%s", seen, err,
				decoded(t, r.Path, "(ip or arp) and not dhcp"))
		}
		const ours = `(eth.src[0:5] == 02:77:00:00:02 or dhcpv6.userclass.opaque_data == "samara")`
		// shim and GRUB look for optional files, and tshark warns of every error message of TFTP.
		const faulty = `(_ws.malformed or (_ws.expert.severity >= "Warning" and not tftp.error.code == 1))`
		if found := decoded(t, r.Path, ours+" and "+faulty); found != "" {
			t.Errorf("tshark complains about these packets in %s:\n%s", r.Path, found)
		}
		return r.Path
	}
}

// decoded returns tshark's line for each packet of a capture that a display filter selects.
func decoded(t *testing.T, capture, filter string, flags ...string) string {
	t.Helper()
	// Gossip is encrypted, and tshark would guess at other protocols in it.
	args := append([]string{"-n", "-r", capture, "-d", "udp.port==7603,data", "-Y", filter}, flags...)
	var problems strings.Builder
	tshark := exec.CommandContext(t.Context(), "tshark", args...)
	tshark.Stderr = &problems
	out, err := tshark.Output()
	if err != nil {
		t.Fatalf("tshark (test/prepare test installs it): %v: %s", err, &problems)
	}
	return string(out)
}

// wantPhases checks that a boot has passed the phases that controllers see, and how it has got its first loader.
func wantPhases(t *testing.T, b fleet.Boot, loader string) {
	t.Helper()
	for phase, detail := range map[fleet.Phase]string{
		fleet.PhaseDHCP: "IPv6", fleet.PhaseLoader: loader, fleet.PhaseScript: "", fleet.PhaseKernel: "",
		fleet.PhaseInitramfs: "",
	} {
		has := func(e fleet.PhaseEvent) bool { return e.Phase == phase && strings.Contains(e.Detail, detail) }
		if !slices.ContainsFunc(b.Phases, has) {
			t.Errorf("%s: the timeline lacks the phase %s with %q: %v", b.Node, phase, detail, b.Phases)
		}
	}
}

// TestNodeBootsWithoutIPv4 boots by UEFI PXE on a network that has neither IPv4 nor a router.
func TestNodeBootsWithoutIPv4(t *testing.T) {
	t.Parallel()
	s := newSceneOn(t, lab.IPv6, "six", 1, small)
	judge := s.record(t)
	g := newGuest6("n1", 11, lab.UEFIPXE, small)
	wantPhases(t, s.mustUp(t, g, s.switchOn(t, g)), "by TFTP")
	got := decoded(t, judge(), "icmpv6.type == 134", "-T", "fields", "-e", "icmpv6.nd.ra.router_lifetime",
		"-e", "icmpv6.nd.ra.flag.m", "-e", "icmpv6.opt.prefix.flag.a", "-e", "icmpv6.opt.prefix")
	advertised := slices.Compact(strings.Split(strings.TrimSpace(got), "\n"))
	if want := []string{"0\t1\t0\tfd77::"}; !slices.Equal(advertised, want) {
		t.Errorf("lifetime, managed, autonomous and prefix of the advertisements: got %q, want %q", advertised, want)
	}
}

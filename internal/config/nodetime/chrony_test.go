package nodetime

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestChronyServesTheNetworksAndPollsTheControllers(t *testing.T) {
	networks := []fleet.Network{{Subnet: netip.MustParsePrefix("10.1.0.0/16")}}
	heads := []fleet.Controller{{Address: netip.MustParseAddr("10.1.0.1")}, {Address: netip.MustParseAddr("192.0.2.2")}}
	for count, want := range map[int]string{
		1: "\nallow 10.1.0.0/16\n",
		2: "\nallow 10.1.0.0/16\nallow 192.0.2.2\nserver 10.1.0.1 iburst\nserver 192.0.2.2 iburst\n",
	} {
		if got := strings.TrimPrefix(ChronyConfig(heads[:count], networks), base); got != want {
			t.Errorf("%d controllers: got %q, want %q", count, got, want)
		}
	}
}

//go:build system

package lab

import (
	"net/netip"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestCaptureSeesWhatAMachineSends(t *testing.T) {
	n := newTestNetwork(t)
	vm, err := n.Boot(Machine{Name: "m", MAC: fleet.MAC{2, 0x77, 0, 0, 1, 5}, Firmware: BIOS}, TCG(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := whileOnConsole(t, vm)
	defer cancel()
	err = vm.Capture(ctx, func(p Packet) bool {
		return p.Sent && !p.TCP && p.From.Port() == 68 && p.To == netip.MustParseAddrPort("255.255.255.255:67") &&
			p.Length > 240 && len(p.Payload) > 0 && p.Payload[0] == 1 // BOOTREQUEST
	})
	if err != nil {
		t.Errorf("no DHCP request: %v; its console:\n%s", err, vm.Console.Tail(30))
	}
}

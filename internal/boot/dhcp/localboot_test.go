package dhcp

import (
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestMachineWithItsOwnDiskGetsAnAddressAndNothingToBoot(t *testing.T) {
	ctx := testContext(t)
	ctx.State = statetest.Apply(t, ctx.State, fleet.SetFormat{Format: fleet.Format})
	for _, name := range []string{"n1", "n2"} {
		n, _ := ctx.State.Node(name)
		n.LocalBoot, n.SecureBoot = new(true), new(true)
		ctx.State = statetest.Apply(t, ctx.State, fleet.Put(n))
	}
	for name, client := range map[string]change{
		"BIOS": pxe(0), "UEFI": pxe(7), "32-bit UEFI": pxe(6), "HTTP boot": httpBoot(16), "iPXE": ipxe(0, 0x13, 1, 1),
		"its own system": func(*dhcpv4.DHCPv4) {},
	} {
		reply, d := answer(request(dhcpv4.MessageTypeDiscover, knownMAC, client), ctx)
		offer, err := dhcpv4.FromBytes(reply.Bytes())
		if err != nil || offer.YourIPAddr.String() != "10.1.0.11" || offer.BootFileName+offer.BootFileNameOption() != "" {
			t.Errorf("%s: got %s, want an offer without a file", name, describe(reply, d))
		}
		reply, d = answer(request(dhcpv4.MessageTypeDiscover, proxyMAC, client, giaddr("10.2.0.254")), ctx)
		if !reply.IsEmpty() || d.Verdict != Ignore {
			t.Errorf("%s beside another server: got %s, want no answer", name, describe(reply, d))
		}
	}
}

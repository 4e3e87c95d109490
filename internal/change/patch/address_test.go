package patch

import (
	"net/netip"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func TestBMCAddressesCountUpInTheirNetwork(t *testing.T) {
	result, err := Patch{Kind: fleet.ObjectNode, Select: "n[1-3]", Create: true, Set: []FieldValue{
		{"bmc.address", "10.2.0.254"}, {"bmc.netmask", "23"}, {"bmc.gateway", "10.2.1.0"},
	}}.Apply(t.Context(), fleet.State{}, nil)
	if err != nil || len(result.Series) != 1 || len(result.Series[0].Skipped) != 1 {
		t.Fatalf("got %+v, %v; want one series that skips one address", result.Series, err)
	}
	n := *result.Edit.Puts[1].Node
	settings.Observe(t, n, "bmc.gateway", result.Series[0].Skipped[0].String())
	masks := map[netip.Addr]string{netip.MustParseAddr("10.2.0.255"): "255.255.254.0"}
	settings.Observe(t, n, "bmc.netmask", masks[n.BMC.Address])
}

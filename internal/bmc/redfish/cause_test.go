package redfish

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
)

func TestCausesLackWhatDiffersBetweenMachines(t *testing.T) {
	m := bmc.Machine{Node: "n17", BMC: fleet.BMC{Address: netip.MustParseAddr("10.2.0.17")}}
	reset := &url.Error{Op: "Get", URL: "https://10.2.0.17/redfish/v1", Err: &net.OpError{
		Op: "read", Addr: net.TCPAddrFromAddrPort(redfishAddress(m)), Err: syscall.ECONNRESET,
	}}
	for want, err := range map[string]error{
		"it has no BMC address; samara node set NODES --bmc-address ADDRESS": bmc.Machine{Node: m.Node}.CheckAddress(),

		"its BMC: read it: connection reset by peer":               Explain(m, fmt.Errorf("read it: %w", reset)),
		"its BMC has another certificate than the trusted one; if": Explain(m, certificateError{"17ab"}),
	} {
		text, cause := bmc.Describe(err)
		if !strings.HasPrefix(cause, want) || strings.Contains(cause, "17") || !strings.Contains(text, "17") {
			t.Errorf("%q has the cause %q, want %q", text, cause, want)
		}
	}
	if err := bmc.RejectedError(m); !errors.Is(err, bmc.ErrRejected) {
		t.Errorf("%v does not wrap ErrRejected", err)
	}
}

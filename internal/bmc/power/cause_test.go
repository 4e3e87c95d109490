package power

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestCausesLackWhatDiffersBetweenMachines(t *testing.T) {
	m := Machine{Node: "n17", BMC: fleet.BMC{Address: netip.MustParseAddr("10.2.0.17")}}
	reset := &url.Error{Op: "Get", URL: "https://10.2.0.17/redfish/v1", Err: &net.OpError{
		Op: "read", Addr: net.TCPAddrFromAddrPort(redfishAddress(m)), Err: syscall.ECONNRESET,
	}}
	for want, err := range map[string]error{
		"no answer from its BMC within 20s":                                  errTimeout(m, 20*time.Second, nil),
		"it has no BMC address; samara node set NODES --bmc-address ADDRESS": errNoAddress(m),

		"its BMC: read it: connection reset by peer":               explain(m, fmt.Errorf("read it: %w", reset)),
		"its BMC has another certificate than the trusted one; if": explain(m, certificateError{"17ab"}),
	} {
		text, cause := describe(err)
		if !strings.HasPrefix(cause, want) || strings.Contains(cause, "17") || !strings.Contains(text, "17") {
			t.Errorf("%q has the cause %q, want %q", text, cause, want)
		}
	}
	if err := errRejected(m); !errors.Is(err, ErrRejected) {
		t.Errorf("%v does not wrap ErrRejected", err)
	}
}

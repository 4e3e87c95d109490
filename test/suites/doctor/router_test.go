//go:build system && long

package doctor

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/doctor"
)

// startRouter runs radvd with some options, on the head or on the host with another number.
func (h *head) startRouter(number int, options string) {
	h.t.Helper()
	router := h.Host
	if number != 1 {
		var err error
		router, err = h.Host.Network.AddHost(number)
		must(h.t, err)
		h.waitForAddresses(router)
	}
	config, pid := filepath.Join(h.dir, "radvd.conf"), filepath.Join(h.dir, "radvd.pid")
	must(h.t, os.WriteFile(config, []byte("interface eth0 { AdvSendAdvert on; "+options+" };"), 0o600))
	_, err := router.Output(h.t.Context(), "radvd", "--config", config, "--pidfile", pid, "--logmethod", "none")
	must(h.t, err) // it is ready when it detaches, and ends with its network
}

const (
	managedFlag = "AdvManagedFlag on; "
	bootPrefix  = "prefix fd77::/64 { AdvAutonomous off; };"
	otherPrefix = "prefix fd09::/64 { AdvAutonomous off; };"
)

func TestIPv6RouterMustAdvertiseTheManagedFlagAndTheSubnet(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		host    int
		options string
		result  doctor.Result
		text    string
	}{
		"with both":        {2, managedFlag + bootPrefix, doctor.OK, "advertises the managed flag"},
		"without the flag": {2, bootPrefix, doctor.Problem, "does not advertise the managed flag"},
		"without a route":  {2, "AdvDefaultLifetime 0;", doctor.Problem, "does not advertise the managed flag"},
		"another subnet":   {2, managedFlag + otherPrefix, doctor.Warning, "does not advertise fd77::/64"},
		"on the head too":  {1, managedFlag + bootPrefix, doctor.OK, "advertises the managed flag"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newIPv6Head(t, "routed")
			h.startRouter(c.host, c.options)
			h.finds("router", c.result, c.text)
		})
	}
}

func TestARouterIsNamedWhereTheNetworkExpectsNone(t *testing.T) {
	t.Parallel()
	h := newIPv6Head(t, "unexpected")
	must(t, h.Init(t.Context(), "hall", ""))
	must(t, h.Serve(t.Context()))
	h.startRouter(2, managedFlag+bootPrefix)
	fix := h.finds("router", doctor.Warning, "has no_router").Command
	h.samara(h.suggested(fix, "samara network set hall --no-router=false")...)
	h.finds("router", doctor.OK, "advertises the managed flag")
}

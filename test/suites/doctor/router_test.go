//go:build system && long

package doctor

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/doctor"
)

func TestIPv6RouterMustAdvertiseTheManagedFlag(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		host   int
		flag   string
		result doctor.Result
		text   string
	}{
		"with it":         {2, "on", doctor.OK, "advertises the managed flag"},
		"without it":      {2, "off", doctor.Problem, "does not advertise the managed flag"},
		"without a route": {2, "off; AdvDefaultLifetime 0", doctor.Problem, "does not advertise the managed flag"},
		"on the head too": {1, "on", doctor.OK, "advertises the managed flag"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newIPv6Head(t, "routed")
			router := h.Host
			if c.host != 1 {
				var err error
				router, err = h.Host.Network.AddHost(c.host)
				must(t, err)
				h.waitForAddresses(router)
			}
			config, pid := filepath.Join(h.dir, "radvd.conf"), filepath.Join(h.dir, "radvd.pid")
			must(t, os.WriteFile(config, []byte("interface eth0 { AdvSendAdvert on; AdvManagedFlag "+c.flag+"; };"), 0o600))
			_, err := router.Output(t.Context(), "radvd", "--config", config, "--pidfile", pid, "--logmethod", "none")
			must(t, err) // it is ready when it detaches, and ends with its network
			h.finds("router", c.result, c.text)
		})
	}
}

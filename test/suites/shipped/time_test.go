//go:build system

package shipped

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/nodetime"
	"github.com/samara-hpc/samara/test/lab"
)

// chronyd runs in the Debian root, with its configuration in a /run of its own. With -x it leaves the clock alone.
const chronyd = `mount -t tmpfs tmpfs "$0/run"; printf %s "$1" >"$0/run/conf"
exec chroot "$0" chronyd -x -d -u root -f /run/conf`

// TestControllersAgreeOnOneTimeWithoutASource runs chronyd on three hosts with the configuration for controllers.
func TestControllersAgreeOnOneTimeWithoutASource(t *testing.T) {
	t.Parallel()
	const prefix = "samara-time"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root, dir := debianRoot(t), t.TempDir()
	must(lab.Sweep(prefix))
	network, err := lab.NewNetwork(lab.TestNetworkName(prefix), false)
	must(err)
	t.Cleanup(func() { must(network.Close()) })
	var controllers []fleet.Controller
	for number := 1; number <= 3; number++ {
		controllers = append(controllers, fleet.Controller{Address: lab.HostAddress(number)})
	}
	config := nodetime.ChronyConfig(controllers, []fleet.Network{{Subnet: netip.MustParsePrefix("10.77.0.0/29")}})
	var hosts []*lab.Host
	for number := 1; number <= 3; number++ {
		h, err := network.AddHost(number)
		must(err)
		// A controller that starts first finds the others at its next poll, which is to come sooner than in a minute.
		fast := strings.ReplaceAll(config, "iburst", "iburst minpoll -2 maxpoll -2")
		_, err = lab.StartProcess("chronyd", filepath.Join(dir, h.ID), h.Command("sh", "-ec", chronyd, root, fast))
		must(err)
		hosts = append(hosts, h)
	}
	for i, want := range []string{"7F7F0101,,10,", "0A4D0001,10.77.0.1,11,", "0A4D0001,10.77.0.1,11,"} {
		must(lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
			out, err := hosts[i].Output(ctx, "chroot", root, "chronyc", "-h", "127.0.0.1", "-c", "tracking")
			log, _ := os.ReadFile(filepath.Join(dir, hosts[i].ID))
			return strings.HasPrefix(out, want), fmt.Sprintf("want %s, got %.22s, %v\n%s", want, out, err, log)
		}))
	}
}

func TestChronyServesOnlyTheNetworksOfTheCluster(t *testing.T) {
	t.Parallel()
	config := nodetime.ChronyConfig(nil, []fleet.Network{{Subnet: netip.MustParsePrefix("10.1.0.0/16")}})
	m := machineOf(t, node()).with("/etc/chrony/conf.d/samara.conf", config)
	m.prints(`chronyd -x 2>/dev/null; chronyc accheck 10.1.9.9; chronyc accheck 10.2.0.1 || true`,
		"208 Access allowed\n209 Access denied")
}

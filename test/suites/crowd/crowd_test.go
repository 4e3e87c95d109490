//go:build system

package crowd_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newCluster starts controllers with flags of samara serve, and imports three versions of the image "lab", of which the first is current.
func newCluster(t *testing.T, controllers int, flags ...string) *lab.Cluster {
	return newClusterOf(t, lab.IPv4, controllers, flags...)
}

// newClusterOf is newCluster for an address family.
func newClusterOf(t *testing.T, family lab.Family, controllers int, flags ...string) *lab.Cluster {
	network, dir := family.NetworkFor(t, "samara-crowd")
	cluster, err := network.AddCluster(controllers, lab.Binary(t), dir)
	check(t, err)
	for _, c := range cluster.Controllers {
		c.Flags = flags
	}
	check(t, cluster.Form(t.Context(), "lab", ""))
	for seed := range uint64(3) {
		tar := filepath.Join(dir, "rootfs.tar")
		check(t, swarmlab.WriteRootfs(tar, 1<<20, seed))
		_, err := cluster.Controllers[0].Run(t.Context(), "image", "import", tar, "lab", "--stage")
		check(t, err)
	}
	return cluster
}

// TestIPXEWaitsForItsTurn has a host keep the only slot of a controller until a machine in QEMU was sent away twice.
func TestIPXEWaitsForItsTurn(t *testing.T) {
	cluster := newCluster(t, 1, "--max-booting", "1")
	c := cluster.Controllers[0]
	first, err := c.Host.Network.AddHost(2)
	check(t, err)
	_, err = c.Run(t.Context(), "node", "add", "first", "--mac", first.MAC, "--ip", first.Address.String(), "--image", "lab")
	check(t, err)
	_, err = first.RequestLease(t.Context(), dhcpv4.WithUserClass("iPXE", false))
	check(t, err)
	keepSlot := func() {
		_, err := first.Output(t.Context(), "curl", "--fail", "--noproxy", "*", fmt.Sprintf("http://%s:%d/boot/%s", c.Host.Address, fleet.DefaultPorts.Boot, first.MAC))
		check(t, err)
	}
	keepSlot()

	m := lab.Machine{Name: "second", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 31}, Firmware: lab.BIOS}
	check(t, c.AddNode(t.Context(), m, lab.NodeAddress(11), "lab"))
	vm, err := c.Host.Network.Boot(m, lab.TCG(), filepath.Dir(c.Dir))
	check(t, err)
	shows := func(text string, times int, meanwhile func()) {
		t.Helper()
		check(t, lab.PollEvery(t.Context(), time.Second, func(context.Context) (bool, string) {
			meanwhile()
			screen := vm.Console.Tail(100)
			return strings.Count(screen, text) >= times, screen
		}))
	}
	shows("number 1 in the queue", 2, keepSlot)
	if timeline, err := c.Run(t.Context(), "node", "timeline", m.Name); !strings.Contains(timeline, "queued at head1") {
		t.Errorf("the timeline does not say why the machine waits: %v\n%s", err, timeline)
	}
	shows("Samara: node second, image lab:1", 1, func() {})
}

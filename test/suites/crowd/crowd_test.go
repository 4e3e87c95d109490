//go:build system

package crowd_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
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
	const prefix = "samara-crowd"
	check(t, lab.Sweep(prefix))
	dir, err := os.MkdirTemp("", prefix) // short enough for sockets
	check(t, err)
	network, err := lab.NewNetwork(lab.TestNetworkName(prefix), false)
	check(t, err)
	t.Cleanup(func() {
		check(t, network.Close())
		if t.Failed() {
			t.Logf("the logs are in %s", dir)
			return
		}
		check(t, os.RemoveAll(dir))
	})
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

// waitForRollout returns the latest rollout once it is as wanted, or runs no more.
func waitForRollout(t *testing.T, c *lab.Controller, wanted func(api.RolloutView) bool) (v api.RolloutView) {
	t.Helper()
	client := c.Client()
	defer client.Close()
	check(t, lab.PollProgress(t.Context(), time.Second/2, func(ctx context.Context) (bool, int, string) {
		all, err := client.Rollouts(ctx)
		if err != nil {
			return false, 0, err.Error()
		}
		v = all[0]
		ready := 0
		for _, n := range v.Ready {
			ready += n
		}
		return v.State != fleet.RolloutRunning || wanted(v), ready, fmt.Sprint(v.Wave(), v.Ready)
	}))
	return v
}

func never(api.RolloutView) bool { return false }

// TestRolloutOverThousandsOfNodes switches 5,000 nodes on at once. One in a hundred fails with version 2 of the image, and one in five with version 3.
func TestRolloutOverThousandsOfNodes(t *testing.T) {
	const nodes, largest = 5000, 500
	cluster := newCluster(t, 3)
	c, err := crowd.Open(t.Context(), cluster, crowd.Config{Nodes: nodes, Image: "lab", Health: func(node int, image fleet.ImageRef) string {
		if image.Version == 2 && node%100 == 99 || image.Version == 3 && node%5 == 4 {
			return "7 GPUs instead of 8"
		}
		return ""
	}})
	check(t, err)
	var running sync.WaitGroup
	running.Go(func() { c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	began := time.Now()
	for _, one := range cluster.Controllers {
		check(t, lab.PollProgress(t.Context(), 2*time.Second, func(ctx context.Context) (bool, int, string) {
			var status api.Status
			err := one.Ask(ctx, &status, "status")
			ready := status.Nodes[api.StateReady]
			return ready == nodes, ready, fmt.Sprint(status.Nodes, err)
		}))
	}
	t.Logf("all nodes are ready after %.0f s", time.Since(began).Seconds())

	asked := cluster.Controllers[0]
	plan, err := asked.Run(t.Context(), "rollout", "start", "lab:2", "@all", "--wave", fmt.Sprint(largest), "--group-by", "rack", "--yes")
	check(t, err)
	t.Log(plan)
	waitForRollout(t, asked, func(v api.RolloutView) bool {
		rebooting, _ := c.Rebooting()
		return v.Wave() >= 5 && rebooting > 0
	})
	var leader *lab.Controller
	check(t, lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
		leader, err = cluster.Leader(ctx)
		return err == nil, fmt.Sprint(err)
	}))
	leader.Kill()
	asked = cluster.Controllers[slices.IndexFunc(cluster.Controllers, func(c *lab.Controller) bool { return c != leader })]
	v := waitForRollout(t, asked, never)
	if v.State != fleet.RolloutDone || len(v.Failed) != nodes/100 {
		t.Fatalf("the rollout is %s with %d failed nodes, want done with %d: %s %v", v.State, len(v.Failed), nodes/100, v.Reason, v.Failed)
	}
	for _, n := range c.Nodes {
		if s := n.Status(); s.Boots != 2 || s.Image.Version != 2 {
			t.Fatalf("%s: %+v, want one reboot, into version 2", n.Name, s)
		}
	}
	_, most := c.Rebooting()
	t.Logf("the rollout took %.0f s, and at most %d nodes rebooted at once", v.Ended.Sub(v.Started).Seconds(), most)
	if most > largest {
		t.Errorf("%d nodes rebooted at once, want at most %d", most, largest)
	}

	_, err = asked.Run(t.Context(), "rollout", "start", "lab:3", "@all", "--max-failures", "0.2%", "--yes")
	check(t, err)
	v = waitForRollout(t, asked, never)
	moved := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *crowd.Node) bool { return n.Status().Image.Version != 3 })
	if v.State != fleet.RolloutPaused || len(v.Failed) <= 10 || len(moved) > 1+4+20+100 {
		t.Errorf("with a bad image the rollout is %s after %d of %d nodes failed, want a pause in the wave of the 11th", v.State, len(v.Failed), len(moved))
	}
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

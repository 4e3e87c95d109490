//go:build system

package netboot_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/bootagent"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/explain"
	"github.com/samara-hpc/samara/seeder"
	netlab "github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// attend does what a node's agent does, with a kernel's command line, and says when it has the image.
func attend(line string) error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(interfaces, func(i net.Interface) bool {
		return len(i.HardwareAddr) == 6 && strings.Contains(line, "BOOTIF=01-"+strings.ReplaceAll(i.HardwareAddr.String(), ":", "-"))
	})
	if i < 0 {
		return fmt.Errorf("no interface is the BOOTIF of %q", line)
	}
	return bootagent.RunPeer(context.Background(), slog.New(slog.NewTextHandler(os.Stderr, nil)), bootagent.PeerConfig{
		CommandLine: line, Interface: interfaces[i].Name, Dir: os.Getenv("SAMARA_TEST_DIR"),
		OnComplete: func(p seeder.Progress) { fmt.Fprintf(os.Stderr, "the image is whole: %+v\n", p) },
	})
}

// A site is two controllers, at 10.77.0.1 and 10.77.0.2, on a second network, too: br0 on the first controller's host, which
// the second's eth1 is plugged into, and the nodes of bench.plug. They have no address there at first.
type site struct {
	*bench
	*netlab.Cluster
	network *netlab.Network
}

func newSite(t *testing.T) *site {
	t.Helper()
	dir := t.TempDir() // first, so that it is removed after the controllers that write to it have ended
	network, err := netlab.NewNetwork(netlab.TestNetworkName("samara-nb2"), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	cluster, err := network.AddCluster(2, netlab.Binary(t), dir)
	if err != nil {
		t.Fatal(err)
	}
	first, second := cluster.Controllers[0], cluster.Controllers[1]
	first.Flags, second.Flags = []string{"--interface", "br0"}, []string{"--interface", "eth1"}
	s := &site{&bench{t: t, name: first.Host.Name}, cluster, network}
	s.ip(s.name, "link add br0 type bridge stp_state 0 forward_delay 0")
	s.ip(s.name, "link set br0 up")
	s.ip(s.name, "link add head2 type veth peer name eth1 netns %s", second.Host.Name)
	s.ip(s.name, "link set head2 master br0 up")
	s.ip(second.Host.Name, "link set eth1 up")
	if err := cluster.Form(t.Context(), "networks", ""); err != nil {
		t.Fatal(err)
	}
	return s
}

// samara runs the command line against the first controller.
func (s *site) samara(args ...string) {
	s.t.Helper()
	if _, err := s.Controllers[0].Run(s.t.Context(), args...); err != nil {
		s.t.Fatal(err)
	}
}

// awaitProblem waits until the first controller's status has a problem with that text, or none.
func (s *site) awaitProblem(text string, want bool) {
	s.t.Helper()
	if err := s.Controllers[0].WaitStatus(s.t.Context(), func(status api.Status) bool { return strings.Contains(fmt.Sprint(status.Problems), text) == want }); err != nil {
		s.t.Fatal(err)
	}
}

// explain returns what the first controller says of a node.
func (s *site) explain(node string) (e explain.Explanation) {
	s.t.Helper()
	if err := s.Controllers[0].Ask(s.t.Context(), &e, "explain", node); err != nil {
		s.t.Fatal(err)
	}
	return e
}

// agentOf returns the command that acts as the agent of the node that a script boots.
func agentOf(t *testing.T, script string) []string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	_, line, _ := strings.Cut(script, "imgargs vmlinuz ")
	line, _, _ = strings.Cut(line, " || ")
	return []string{"env", agentMode + "=" + line, "SAMARA_TEST_DIR=" + t.TempDir(), self}
}

// seed has a node on the controllers' own network fetch the image, and seed it until the test ends.
func (s *site) seed(name string) {
	s.t.Helper()
	h, err := s.network.AddHost(9)
	if err != nil {
		s.t.Fatal(err)
	}
	s.samara("node", "add", name, "--mac", h.MAC, "--ip", h.Address.String(), "--image", "lab")
	script, err := h.Output(s.t.Context(), "curl", "-sSf", fmt.Sprintf("http://%s:%d/boot/%s", serverAddress, bootPort, h.MAC))
	if err != nil {
		s.t.Fatal(err)
	}
	agent := agentOf(s.t, script)
	cmd := h.Command(agent[0], agent[1:]...)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	complete := func(b fleet.Boot) bool { return b.Swarm.Complete }
	if _, err := s.Controllers[0].WaitAgent(s.t.Context(), name, complete); err != nil {
		s.t.Fatal(err)
	}
}

// TestNodesReachControllersOnTheirNetwork gives two controllers an address in 10.78.0.0/24 while they run. A node there has no
// way to other networks, and gets all that it boots with from those addresses.
func TestNodesReachControllersOnTheirNetwork(t *testing.T) {
	need(t, "busybox", "busybox-static")
	need(t, "tftp", "tftp-hpa")
	need(t, "curl", "curl")
	const address, cutOff = "10.78.0.11", "nodes on network gpu (10.78.0.0/24) reach no controller"
	s := newSite(t)
	tar := filepath.Join(t.TempDir(), "rootfs.tar")
	if err := swarmlab.WriteRootfs(tar, 4<<20, 1); err != nil {
		t.Fatal(err)
	}
	s.samara("image", "import", tar, "lab")
	s.seed("n1")
	s.samara("network", "add", "gpu", "--subnet", "10.78.0.0/24")
	s.samara("node", "add", "g1", "--mac", diskless.String(), "--ip", address, "--image", "lab")
	s.awaitProblem(cutOff, true)
	if e := s.explain("g1"); e.Boots || !strings.Contains(fmt.Sprint(e.Obstacles), "give a controller an address in 10.78.0.0/24, or name the network's router: samara network set gpu --gateway ADDRESS") {
		t.Errorf("without a controller on the network: boots %t, obstacles %q", e.Boots, e.Obstacles)
	}

	s.ip(s.name, "address add 10.78.0.1/24 dev br0")
	s.ip(s.Controllers[1].Host.Name, "address add 10.78.0.2/24 dev eth1")
	near := []string{"10.78.0.1", "10.78.0.2"}
	for _, c := range s.Controllers { // any of them may write the node's boot script
		if err := c.WaitStatus(s.t.Context(), func(status api.Status) bool {
			return !slices.ContainsFunc(status.Controllers, func(v api.ControllerView) bool { return !v.Addresses["gpu"].IsValid() })
		}); err != nil {
			t.Fatal(err)
		}
	}
	s.awaitProblem(cutOff, false)
	if e := s.explain("g1"); !e.Boots || len(e.Interfaces[0].Scripts) != 2 || strings.Contains(fmt.Sprint(e.Interfaces), "10.77.") {
		t.Errorf("with both: boots %t, obstacles %q, interfaces %+v", e.Boots, e.Obstacles, e.Interfaces)
	}

	h := s.plug(diskless)
	h.run("busybox", "udhcpc", "-f", "-q", "-n", "-i", "eth0", "-t", "5", "-T", "2", "-O", "tftp", "-O", "bootfile", "-V", "PXEClient:Arch:00000:UNDI:002001",
		"-x", "0x5d:0000", "-s", h.recorder("env"))
	_, server, _ := strings.Cut(h.read("env"), "siaddr=")
	server, _, _ = strings.Cut(server, "\n")
	if !slices.Contains(near, server) {
		t.Fatalf("the node is to boot from %q, want one of %q", server, near)
	}
	wants(t, h.read("env"), "event=bound", "ip="+address, "serverid="+server, "boot_file=undionly.kpxe", "tftp="+server, "bootfile=undionly.kpxe")
	s.ip(h.name, "address add %s/24 dev eth0", address)
	h.run("tftp", "-m", "binary", server, "-c", "get", "undionly.kpxe", h.path("undionly.kpxe"))
	if want, err := os.ReadFile(loaderDir + "undionly.kpxe"); err != nil || h.read("undionly.kpxe") != string(want) {
		t.Errorf("tftp: the loader differs from the package's, %v", err)
	}
	script := h.run("curl", "-sSf", fmt.Sprintf("http://%s:%d/boot/%s", server, bootPort, diskless))
	for _, want := range []string{"http://10.78.0.1:7601/blob/", "http://10.78.0.2:7601/blob/", "10.78.0.1:7600", "10.78.0.2:7600"} {
		if !strings.Contains(script, want) {
			t.Errorf("the script does not name %s", want)
		}
	}
	if strings.Contains(script, "10.77.") {
		t.Errorf("the script names an address that the node does not reach:\n%s", script)
	}
	_, kernel, _ := strings.Cut(script, "--name vmlinuz ")
	kernel, _, _ = strings.Cut(kernel, " ")
	h.run("curl", "-sSf", "-o", h.path("vmlinuz"), kernel)

	agent := agentOf(t, script)
	out := h.until("the image is whole", agent[0], agent[1:]...)
	t.Log(out)
	if !strings.Contains(out, "FromHTTPS:0") {
		t.Errorf("the image did not come from the swarm:\n%s", out)
	}

	s.ip(s.name, "address del 10.78.0.1/24 dev br0")
	s.ip(s.Controllers[1].Host.Name, "address del 10.78.0.2/24 dev eth1")
	s.awaitProblem(cutOff, true)
}

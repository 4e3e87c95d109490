//go:build system && long

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/test/lab"
)

// image is what all nodes boot.
const image = "small"

// binary returns the release's samara, with the agent for amd64. All tests share this one build.
func (r release) binary(t *testing.T) string {
	t.Helper()
	binary, err := lab.BuildRelease(t.Context(), r.commit, t.Logf)
	must(t, err)
	return binary
}

// eachRelease runs a test for each release.
func eachRelease(t *testing.T, test func(*testing.T, release)) {
	for _, r := range releases {
		t.Run(r.commit, func(t *testing.T) { test(t, r) })
	}
}

// build returns the bin/samara that a shell command makes in a copy of a commit. It is kept for the next run.
func build(t *testing.T, commit, command string) string {
	t.Helper()
	return buildAs(t, "samara", commit, command)
}

// buildAs is build for a commit of which several programs are kept, each under its own name.
func buildAs(t *testing.T, name, commit, command string) string {
	t.Helper()
	binary, err := lab.BuildCommit(t.Context(), name, commit, command, t.Logf)
	must(t, err)
	return binary
}

// A scene is a cluster that has imported the image.
type scene struct {
	*lab.Cluster
	dir     string // of logs and sockets; it stays if the test fails
	network *lab.Network
	accel   *lab.Accelerator
}

func newScene(t *testing.T, name string, controllers int, binary string) *scene {
	t.Helper()
	must(t, lab.Need())
	ctx := t.Context()
	tar, err := lab.Rootfs(ctx, lab.CacheDir(), t.Logf)
	must(t, err)
	root, err := lab.SmallRootfs(ctx, tar)
	must(t, err)
	s := &scene{}
	s.accel, err = lab.ProbeAccelerator(ctx, root.Kernel, t.Logf)
	must(t, err)
	s.network, s.dir = newNetwork(t, name)
	s.Cluster, err = s.network.AddCluster(controllers, binary, s.dir)
	must(t, err)
	must(t, s.Form(ctx, name, ""))
	run(t, s.Controllers[0], "image", "import", root.Dir, image)
	return s
}

// newNetwork returns a network, and a directory for the files of its hosts, which stays if the test fails.
func newNetwork(t *testing.T, name string) (*lab.Network, string) {
	t.Helper()
	prefix := "samara-" + name
	dir, err := os.MkdirTemp("", prefix+"-")
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs are in %s: head*.log of controllers, *.console of machines", dir)
			return
		}
		must(t, os.RemoveAll(dir))
	})
	must(t, lab.Sweep(prefix))
	network, err := lab.NewNetwork(lab.TestNetworkName(prefix), false)
	must(t, err)
	t.Cleanup(func() { must(t, network.Close()) })
	return network, dir
}

// run runs a controller's own samara against it, and returns its output.
func run(t *testing.T, c *lab.Controller, args ...string) string {
	t.Helper()
	out, err := c.Run(t.Context(), args...)
	must(t, err)
	return out
}

// addNode adds the node of that number, and returns its machine.
func (s *scene) addNode(t *testing.T, number int) lab.Machine {
	t.Helper()
	mac, err := fleet.ParseMAC(lab.NodeMAC(number))
	must(t, err)
	m := lab.Machine{Name: fmt.Sprint("n", number), MAC: mac, Firmware: lab.NoFirmware}
	must(t, s.Controllers[0].AddNode(t.Context(), m, lab.NodeAddress(number), image))
	return m
}

// load gives a machine the kernel and the initramfs that a controller has for it now.
func load(t *testing.T, c *lab.Controller, m lab.Machine) lab.Machine {
	t.Helper()
	var err error
	m.Kernel, err = c.FetchKernel(t.Context(), m.MAC)
	must(t, err)
	return m
}

func (s *scene) switchOn(t *testing.T, m lab.Machine) *lab.VM {
	t.Helper()
	vm, err := s.network.Boot(m, s.accel, s.dir)
	must(t, err)
	return vm
}

// waitReady returns the boot of a machine once it is ready.
func (s *scene) waitReady(t *testing.T, vm *lab.VM) fleet.Boot {
	t.Helper()
	ctx, cancel := s.WhileBooting(t.Context(), vm)
	defer cancel()
	boot, err := s.Controllers[0].WaitBoot(ctx, vm.Name, lab.Ready)
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	return boot
}

// eventually waits until check returns nil.
func eventually(t *testing.T, check func(context.Context) error) {
	t.Helper()
	must(t, lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
		err := check(ctx)
		return err == nil, fmt.Sprint(err)
	}))
}

// waitForNewAgent waits until a controller holds an initramfs of the image with the agent of this version.
func waitForNewAgent(t *testing.T, c *lab.Controller) {
	t.Helper()
	agent, err := os.ReadFile(lab.RepositoryPath("bin/samara-agent-amd64"))
	must(t, err)
	want := initramfs.Programs{Agent: agent}.Digest()
	eventually(t, func(ctx context.Context) error {
		v, err := c.Image(ctx, image)
		if err != nil || v.Agent != want {
			return errors.Join(err, fmt.Errorf("the image has agent %s, want %s", v.Agent.Short(), want.Short()))
		}
		_, err = os.Stat(c.BlobPath(v.Initramfs))
		return err
	})
}

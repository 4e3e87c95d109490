//go:build system

// Package e2e boots real firmware, a real kernel and a real Debian from a real controller, and looks at them from
// outside. It needs root, and what test/prepare installs.
package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// The images that machines boot. Only what systemd does needs debian; small boots in seconds.
const (
	debian = "debian"
	small  = "small"
)

// A scene is a cluster with imported images, and the machines that have been switched on.
type scene struct {
	accel      *lab.Accelerator
	dir        string
	sources    map[string]string // what images are imported from, by name
	network    *lab.Network
	ssh        *lab.SSH
	cluster    *lab.Cluster
	controller *lab.Controller // the one that is asked: the first
	images     map[string]fleet.ImageVersion
	vms        map[string]*lab.VM
}

// A guest is a machine that is a node, its address, and the image that it boots.
type guest struct {
	lab.Machine
	ip    netip.Addr
	image string
}

// newGuest returns a guest by its number in the network. Without firmware it starts its kernel directly.
func newGuest(name string, number byte, f lab.Firmware, image string) guest {
	return guest{lab.Machine{Name: name, MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, number}, Firmware: f}, netip.AddrFrom4([4]byte{10, 77, 0, number}), image}
}

// newScene brings up everything but the machines, with that many controllers and these images. Scenes that run at once have
// different names.
func newScene(t *testing.T, name string, controllers int, images ...string) *scene {
	t.Helper()
	return newSceneOn(t, lab.IPv4, name, controllers, images...)
}

// newSceneOn is newScene on a network of either family.
func newSceneOn(t *testing.T, family lab.Family, name string, controllers int, images ...string) *scene {
	t.Helper()
	if err := lab.Need(); err != nil {
		t.Fatalf("%v (test/prepare test does it)", err)
	}
	s := &scene{images: map[string]fleet.ImageVersion{}, vms: map[string]*lab.VM{}}
	prefix := "samara-" + name
	s.makeDir(t, prefix)
	samara := lab.Binary(t)
	ctx := t.Context()
	tar, err := lab.Rootfs(ctx, lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	root, err := lab.SmallRootfs(ctx, tar)
	if err != nil {
		t.Fatal(err)
	}
	s.sources = map[string]string{debian: tar, small: root.Dir}
	if s.accel, err = lab.ProbeAccelerator(ctx, root.Kernel, t.Logf); err != nil {
		t.Fatal(err)
	}
	if err := lab.Sweep(prefix); err != nil {
		t.Fatal(err)
	}
	if s.network, err = family.NewNetwork(lab.TestNetworkName(prefix), false); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.network.Close(); err != nil {
			t.Error(err)
		}
	})
	if s.ssh, err = lab.NewSSH(s.network, s.dir); err != nil {
		t.Fatal(err)
	}
	if s.cluster, err = s.network.AddCluster(controllers, samara, s.dir); err != nil {
		t.Fatal(err)
	}
	s.controller = s.cluster.Controllers[0]
	if err := s.cluster.Form(ctx, name, s.ssh.PublicKey()); err != nil {
		t.Fatal(err)
	}
	for _, image := range images {
		s.importImage(t, image)
		t.Logf("image %s has %d bytes", image, s.images[image].Root.Size)
	}
	return s
}

// makeDir makes the directory of logs. It stays if the test fails. Its path is short, for it holds Unix sockets.
func (s *scene) makeDir(t *testing.T, prefix string) {
	t.Helper()
	dir, err := os.MkdirTemp("", prefix+"-")
	if err != nil {
		t.Fatal(err)
	}
	s.dir = dir
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs are in %s: head*.log of controllers, *.console of the machines", dir)
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
}

func (s *scene) importImage(t *testing.T, name string) {
	t.Helper()
	if _, err := s.controller.Run(t.Context(), "image", "import", s.sources[name], name, "--plain-http"); err != nil {
		t.Fatal(err)
	}
	var err error
	if s.images[name], err = s.controller.Image(t.Context(), name); err != nil {
		t.Fatal(err)
	}
}

// switchOn adds a node, with further settings as flags of samara node set, and boots its machine.
func (s *scene) switchOn(t *testing.T, g guest, settings ...string) *lab.VM {
	t.Helper()
	s.add(t, g, settings...)
	return s.power(t, g.Machine)
}

func (s *scene) add(t *testing.T, g guest, settings ...string) {
	t.Helper()
	if err := s.controller.AddNode(t.Context(), g.Machine, g.ip, g.image); err != nil {
		t.Fatal(err)
	}
	if len(settings) > 0 {
		s.mustRun(t, append([]string{"node", "set", g.Name}, settings...)...)
	}
}

// power boots a machine, whoever it is.
func (s *scene) power(t *testing.T, m lab.Machine) *lab.VM {
	t.Helper()
	if m.Firmware == lab.NoFirmware {
		var err error
		if m.Kernel, err = s.controller.FetchKernel(t.Context(), m.MAC); err != nil {
			t.Fatal(err)
		}
	}
	vm, err := s.network.Boot(m, s.accel, s.dir)
	if err != nil {
		t.Fatal(err)
	}
	s.vms[m.Name] = vm
	return vm
}

// off switches machines off.
func (s *scene) off(t *testing.T, vms ...*lab.VM) {
	t.Helper()
	for _, vm := range vms {
		if err := vm.Off(); err != nil {
			t.Fatal(err)
		}
	}
}

// up waits until a machine has come up, and returns its boot.
func (s *scene) up(ctx context.Context, g guest, vm *lab.VM) (fleet.Boot, error) {
	ctx, cancel := s.cluster.WhileBooting(ctx, vm)
	defer cancel()
	b, err := s.controller.WaitBoot(ctx, g.Name, lab.Ready)
	if err == nil {
		_, err = lab.WaitLogin(ctx, vm)
	}
	if err != nil {
		return b, fmt.Errorf("%s (%s): %w; the last lines of its console:\n%s", g.Name, g.Firmware, err, vm.Console.Tail(30))
	}
	return b, nil
}

// mustUp is up for one machine, with its boot logged.
func (s *scene) mustUp(t *testing.T, g guest, vm *lab.VM) fleet.Boot {
	t.Helper()
	b, err := s.up(t.Context(), g, vm)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s", lab.Timeline(vm, b))
	return b
}

// in runs a command in a node and returns what it wrote, without blanks around it.
func (s *scene) in(t *testing.T, g guest, command string) string {
	t.Helper()
	out, err := s.ssh.Run(t.Context(), g.ip, command)
	if err != nil {
		t.Fatalf("%s: %v (it wrote %q)", g.Name, err, out)
	}
	return strings.TrimSpace(out)
}

// eventually waits until ok returns true. What it waits for is a sentence.
func eventually(t *testing.T, what string, ok func(ctx context.Context) (bool, string)) {
	t.Helper()
	if err := lab.Poll(t.Context(), ok); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

func (s *scene) mustRun(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.controller.Run(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// shown returns how often the console of a machine has shown a text.
func shown(t *testing.T, vm *lab.VM, text string) int {
	t.Helper()
	console, err := os.ReadFile(vm.Console.Path)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Count(console, []byte(text))
}

// writeOverlay imports an overlay with these files.
func (s *scene) writeOverlay(t *testing.T, name string, files map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for file, text := range files {
		path := filepath.Join(dir, file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	s.mustRun(t, "overlay", "import", dir, name)
}

//go:build system && long

package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// The images with the programs that set up disks: Debian, and the same without its systemd, which boots in seconds.
const (
	storage      = "storage"
	quickStorage = "quick"
)

// importStorage imports one of these images.
func (s *scene) importStorage(t *testing.T, image string) {
	t.Helper()
	tar, err := lab.StorageRootfs(t.Context(), lab.CacheDir(), t.Logf)
	if s.sources[image] = tar; err == nil && image == quickStorage {
		s.sources[image] = filepath.Join(s.dir, image)
		err = lab.WithoutSystemd(t.Context(), tar, s.sources[image])
	}
	if err != nil {
		t.Fatal(err)
	}
	s.importImage(t, image)
}

// newDrives returns blank NVMe drives.
func (s *scene) newDrives(t *testing.T, mib int64, serials ...string) (drives []lab.Drive) {
	t.Helper()
	for _, serial := range serials {
		d, err := lab.NewDrive(s.dir, serial, mib<<20)
		if err != nil {
			t.Fatal(err)
		}
		drives = append(drives, d)
	}
	return drives
}

// onDrive runs a script on the host, with the file of a drive as $1.
func onDrive(t *testing.T, d lab.Drive, script string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", script, "sh", d.File).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// contentOf returns a hash of all that drives hold.
func contentOf(t *testing.T, drives ...lab.Drive) string {
	t.Helper()
	sum := sha256.New()
	for _, d := range drives {
		f, err := os.Open(d.File)
		if err == nil {
			_, err = io.Copy(sum, f)
			_ = f.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// offsetOf returns where a drive first has some bytes, or -1.
func offsetOf(t *testing.T, d lab.Drive, wanted []byte) int64 {
	t.Helper()
	content, err := os.ReadFile(d.File)
	if err != nil {
		t.Fatal(err)
	}
	return int64(bytes.Index(content, wanted))
}

// restart cuts the power of a machine if it is on, and boots it with the drives that it has now.
func (s *scene) restart(t *testing.T, g guest) *lab.VM {
	t.Helper()
	s.cutPower(t, g)
	return s.power(t, g.Machine)
}

func (s *scene) cutPower(t *testing.T, g guest) {
	t.Helper()
	if vm := s.vms[g.Name]; vm != nil {
		s.off(t, vm)
		delete(s.vms, g.Name)
	}
}

// reboot is restart. It returns the new boot once that is ready or has failed its health checks.
func (s *scene) reboot(t *testing.T, g guest) fleet.Boot {
	t.Helper()
	return s.rebootUntil(t, g, func(b fleet.Boot) bool { return lab.Ready(b) || b.Health.Failure != "" })
}

// rebootUntil is restart. It returns the new boot once that is as wanted.
func (s *scene) rebootUntil(t *testing.T, g guest, wanted func(fleet.Boot) bool) fleet.Boot {
	t.Helper()
	before, _, _ := s.controller.Boot(t.Context(), g.Name) // there may be none
	vm := s.restart(t, g)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	b, err := s.controller.WaitBoot(ctx, g.Name, func(b fleet.Boot) bool {
		return b.ID != "" && b.ID != before.ID && wanted(b)
	})
	if err == nil && lab.Reached(b, fleet.PhaseSwitched) {
		err = s.ssh.Wait(ctx, g.ip)
	}
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	t.Logf("%s%+v %s", lab.Timeline(vm, b), b.Disks, b.Health.Failure)
	return b
}

// mustReboot is reboot for a node that must become ready.
func (s *scene) mustReboot(t *testing.T, g guest) fleet.Boot {
	t.Helper()
	b := s.reboot(t, g)
	if !lab.Ready(b) {
		t.Fatalf("%s is not ready: %s\n%s", g.Name, b.Health.Failure, s.vms[g.Name].Console.Tail(30))
	}
	return b
}

// wantRefusal reboots a node that must come up and not be ready, for a reason with that word, and change no drive.
func (s *scene) wantRefusal(t *testing.T, g guest, word string) {
	t.Helper()
	s.cutPower(t, g)
	before := contentOf(t, g.Drives...)
	if b := s.reboot(t, g); lab.Ready(b) || !strings.Contains(b.Health.Failure, word) {
		t.Errorf("got the failure %q in phase %s, want one about %s", b.Health.Failure, b.Progress().Phase, word)
	}
	if contentOf(t, g.Drives...) != before {
		t.Error("a drive has changed")
	}
}

// wantOutput runs a command in a node, and compares its words.
func (s *scene) wantOutput(t *testing.T, g guest, command, want string) {
	t.Helper()
	if got := strings.Join(strings.Fields(s.in(t, g, command)), " "); got != want {
		t.Errorf("%s: got %q, want %q", command, got, want)
	}
}

// waitDisks waits until samara node disks shows a text, and returns its output.
func (s *scene) waitDisks(t *testing.T, g guest, text string) (out string) {
	t.Helper()
	eventually(t, "node disks shows "+text, func(context.Context) (bool, string) {
		all, _ := s.controller.Command("node", "disks", g.Name).CombinedOutput() // it fails for a refused layout
		out = string(all)
		return strings.Contains(out, text), out
	})
	t.Log(out)
	return out
}

func (s *scene) node(t *testing.T, g guest) (n fleet.Node) {
	t.Helper()
	if err := s.controller.Ask(t.Context(), &n, "node", "show", g.Name); err != nil {
		t.Fatal(err)
	}
	return n
}

// runStages runs subtests that build on each other.
func runStages(t *testing.T, stages ...stage) {
	t.Helper()
	for _, one := range stages {
		if !t.Run(one.name, one.run) {
			t.FailNow()
		}
	}
}

type stage struct {
	name string
	run  func(*testing.T)
}

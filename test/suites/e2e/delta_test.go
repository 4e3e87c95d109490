//go:build system && long

package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// A patchScene has one running node, whose image gets one small change after another.
type patchScene struct {
	*scene
	g       guest
	version int // the latest
}

// TestPatchedImages moves a node with Debian 13 to patched versions of its image, and counts the bytes on its link.
func TestPatchedImages(t *testing.T) {
	t.Parallel()
	s := &patchScene{scene: newScene(t, "patch", 3), g: newGuest("n1", 31, lab.BIOS, storage), version: 1}
	s.importStorage(t, storage)
	s.g.Drives = s.newDrives(t, 2048, "CACHE")
	s.add(t, s.g, "--add-kernel-arg", "systemd.mask=systemd-binfmt.service") // no such module
	s.mustReboot(t, s.g)
	runStages(t,
		stage{"a soft reboot fetches the difference", s.movesByTheDifference},
		stage{"so does a prefetch into RAM", func(t *testing.T) {
			s.mustRun(t, "node", "set", s.g.Name, "--prefetch-ram")
			s.movesByTheDifference(t)
		}},
		stage{"a node whose agent is killed in a soft reboot boots", s.survivesItsAgent},
		stage{"a prefetch into the cache fetches the difference", func(t *testing.T) {
			s.mustRun(t, "node", "set", s.g.Name, "--root", "disk", "--cache", "serial=CACHE", "--cache-size", "512MiB")
			s.mustReboot(t, s.g)
			s.movesByTheDifference(t)
		}},
		stage{"after a power cut in each step, a boot fetches at most the difference", s.survivesPowerCuts},
	)
}

// startPatch stages a version with another MiB in the middle of its files, and starts a rollout of it. It returns the
// bytes that the plan says the node will fetch.
func (s *patchScene) startPatch(t *testing.T, flags ...string) (planned int64) {
	t.Helper()
	from := fleet.ImageRef{Name: s.g.image, Version: s.version}
	s.version++
	s.mustRun(t, "image", "exec", from.String(), "--stage", "--", "sh", "-c",
		fmt.Sprintf("head -c 1M /dev/urandom >/usr/bin/patch%d", s.version))
	return s.startSoftRollout(t, s.g, s.version, flags...)
}

// startSoftRollout starts a rollout whose plan must have a soft reboot. It returns the size of the node's download.
func (s *scene) startSoftRollout(t *testing.T, g guest, version int, flags ...string) (planned int64) {
	t.Helper()
	var plan api.RolloutView
	args := []string{"rollout", "start", fmt.Sprint(g.image, ":", version), g.Name, "--yes"}
	if err := s.controller.Ask(t.Context(), &plan, append(args, flags...)...); err != nil {
		t.Fatal(err)
	}
	if plan.Method != fleet.MethodSoftReboot || len(plan.Downloads) != 1 {
		t.Fatalf("got the method %s and %+v, want a soft reboot and one download", plan.Method, plan.Downloads)
	}
	return plan.Downloads[0].Bytes
}

// wantSmall checks that a planned download is a small part of the node's image.
func (s *scene) wantSmall(t *testing.T, g guest, planned int64) {
	t.Helper()
	if size := s.images[g.image].Root.Size; planned > size/10 {
		t.Fatalf("the plan has a download of %d bytes, want a small part of %d", planned, size)
	}
}

// linkBytes returns the id of the kernel's boot, and what the node has received since then.
func (s *scene) linkBytes(t *testing.T, g guest) (bootID string, received int64) {
	t.Helper()
	out := s.in(t, g, "cat /proc/sys/kernel/random/boot_id /sys/class/net/e*/statistics/rx_bytes")
	bootID, count, _ := strings.Cut(out, "\n")
	received, err := strconv.ParseInt(count, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return bootID, received
}

// movesWithinThePlan calls start, which begins a rollout, and waits until the node runs its version. The node must keep
// its kernel, and its link must carry about the planned bytes.
func (s *scene) movesWithinThePlan(t *testing.T, g guest, start func() (version int, planned int64)) {
	t.Helper()
	const otherTraffic = 1 << 20 // the manifest, the node's files, reports and SSH
	kernel, before := s.linkBytes(t, g)
	version, planned := start()
	s.wantSmall(t, g, planned)
	s.awaitVersion(t, g, s.vms[g.Name], version)
	sameKernel, after := s.linkBytes(t, g)
	t.Logf("the link carried %d bytes; the plan said %d of %d", after-before, planned, s.images[g.image].Root.Size)
	if got := after - before; sameKernel != kernel || got < planned || got > planned*11/10+otherTraffic {
		t.Errorf("got %d bytes, and the boot %s after %s; want about %d in one boot", got, sameKernel, kernel, planned)
	}
}

func (s *patchScene) movesByTheDifference(t *testing.T) {
	s.movesWithinThePlan(t, s.g, func() (int, int64) {
		planned := s.startPatch(t)
		return s.version, planned
	})
	s.wantOutput(t, s.g, fmt.Sprintf("wc -c </usr/bin/patch%d; ls /sys/block/loop*/loop/backing_file | wc -l", s.version),
		"1048576 1")
	// The agent has closed the image before, which would otherwise stay in RAM.
	s.wantOutput(t, s.g, "ls -l /proc/$(pgrep -f ^@samara-agent)/fd | grep -c 'squashfs\\|samara-next-image' | "+
		"awk '{print $1 <= 1}'", "1")
}

// untilSoftRebootHas starts a rollout over slow links, and returns once its soft reboot has reached a phase.
func (s *patchScene) untilSoftRebootHas(t *testing.T, phase fleet.Phase) (planned int64) {
	t.Helper()
	s.mustRun(t, "cluster", "set", "--origin-upload", "100kB")
	defer s.mustRun(t, "cluster", "set", "--origin-upload", "0")
	planned = s.startPatch(t, "--no-prefetch")
	ctx, cancel := s.cluster.WhileBooting(t.Context(), s.vms[s.g.Name])
	defer cancel()
	_, err := s.controller.WaitBoot(ctx, s.g.Name, func(b fleet.Boot) bool {
		return b.Image.Version == s.version && lab.Reached(b, phase)
	})
	if err != nil {
		t.Fatal(err)
	}
	return planned
}

func (s *patchScene) survivesItsAgent(t *testing.T) {
	s.untilSoftRebootHas(t, fleet.PhaseManifest)
	s.in(t, s.g, "pkill -KILL -f ^@samara-agent; systemd-run --on-active=1 systemctl reboot")
	s.awaitVersion(t, s.g, s.vms[s.g.Name], s.version)
}

func (s *patchScene) survivesPowerCuts(t *testing.T) {
	for _, phase := range []fleet.Phase{fleet.PhaseManifest, fleet.PhaseFirstByte, fleet.PhaseMounted} {
		planned := s.untilSoftRebootHas(t, phase)
		s.wantSmall(t, s.g, planned)
		b := s.mustReboot(t, s.g)
		t.Logf("after the phase %s: %d of %d bytes", phase, lab.Fetched(b), planned)
		if b.Image.Version != s.version || b.Disks.Root != fleet.RootDisk || lab.Fetched(b) > planned {
			t.Fatalf("after the phase %s: got %s with %+v, want at most %d bytes", phase, b.Image, b.Swarm, planned)
		}
		s.mustRun(t, "rollout", "watch")
	}
}

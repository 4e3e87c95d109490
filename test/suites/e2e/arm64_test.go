//go:build system && long

package e2e

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// TestARMMachineBootsByUEFIAndByKexec has one image with both architectures, and nodes without the setting arch.
func TestARMMachineBootsByUEFIAndByKexec(t *testing.T) {
	s := newScene(t, "arm", 1, small)
	root, err := lab.SignedRootfs(t.Context(), lab.CacheDir(), "trixie", "arm64")
	if err != nil {
		t.Fatal(err)
	}
	s.controller.Kill()
	s.controller.Flags = []string{"--loader-dir", root.Loaders}
	if err := s.controller.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "image", "import", withKernel(t, root, gzipped), small)
	x86, arm := newGuest("x86", 11, lab.NoFirmware, small), newGuest("grace", 12, lab.UEFIPXE, small)
	arm.ARM = true
	other, vm := s.switchOn(t, x86), s.switchOn(t, arm, "--kexec=true")
	if b := s.mustUp(t, x86, other); b.Image.Version != 1 {
		t.Errorf("%s runs %s, want version 1", x86.Name, b.Image)
	}
	s.off(t, other)
	if b := s.mustUp(t, arm, vm); b.Image.Version != 2 {
		t.Errorf("%s runs %s, want version 2", arm.Name, b.Image)
	}
	if got := s.mustRun(t, "node", "list", "&outdated=false,&arch=arm64", "-o", "name"); got != arm.Name+"\n" {
		t.Errorf("got the up-to-date arm64 nodes %q, want %s", got, arm.Name)
	}

	s.mustRun(t, "image", "import", withKernel(t, root, zboot), small, "--stage")
	_, err = s.controller.Run(t.Context(), "rollout", "start", small+":3", "@all", "--yes")
	if err == nil || !strings.Contains(err.Error(), "select '@all,&arch=arm64'") {
		t.Fatalf("a rollout of an arm64 version to all nodes: got %v, want a refusal with the cure", err)
	}
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	s.mustRun(t, "rollout", "start", small+":3", "@all,&arch=arm64", "--yes")
	if _, err := s.controller.Run(ctx, "rollout", "watch"); err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	if b := s.mustUp(t, arm, vm); b.Image.Version != 3 {
		t.Errorf("%s runs %s, want version 3", arm.Name, b.Image)
	}

	// The second kexec begins with the device tree that the first one made.
	before, _, _ := s.controller.Boot(ctx, arm.Name)
	s.mustRun(t, "reboot", arm.Name, "--yes")
	_, err = s.controller.WaitBoot(ctx, arm.Name, func(b fleet.Boot) bool { return b.ID != before.ID && lab.Ready(b) })
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	if loads, kernels := shown(t, vm, "Samara: starting the kernel"), shown(t, vm, "Booting Linux on"); loads != 1 ||
		kernels != 3 {
		t.Errorf("iPXE started %d of %d kernels, want 1 of 3:\n%s", loads, kernels, vm.Console.Tail(30))
	}
	s.off(t, vm)
}

// withKernel returns a copy of a root filesystem whose kernel is packed.
func withKernel(t *testing.T, root lab.SignedRoot, pack func(*testing.T, []byte) []byte) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "root")
	if out, err := exec.Command("cp", "-a", root.Dir, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	plain, err := os.ReadFile(root.Kernel)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "boot", filepath.Base(root.Kernel)), pack(t, plain), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func gzipped(t *testing.T, kernel []byte) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed) // the level is valid
	_, err := w.Write(kernel)
	if err = errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// zboot returns a kernel with the header of drivers/firmware/efi/libstub/zboot-header.S. It lacks the decompressor, so
// it boots only if it is unpacked.
func zboot(t *testing.T, kernel []byte) []byte {
	const pe, payloadAt = 0x40, 0x1000
	payload, head := gzipped(t, kernel), make([]byte, payloadAt)
	copy(head, "MZ\x00\x00zimg")
	binary.LittleEndian.PutUint32(head[8:], payloadAt)
	binary.LittleEndian.PutUint32(head[12:], uint32(len(payload)))
	copy(head[24:], "gzip")
	copy(head[0x38:], "\xcd\x23\x82\x81")
	binary.LittleEndian.PutUint32(head[0x3c:], pe)
	copy(head[pe:], "PE\x00\x00\x64\xaa")
	return append(head, payload...)
}
